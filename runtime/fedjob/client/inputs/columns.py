"""Which of the arrays that a script has made of its tables are the input of the global model.  PURE

A difference between sites fails the job, so an array counts only if the weights fit its width, and nothing suggests
that the script takes its features by name instead.
"""

from __future__ import annotations

from collections.abc import Collection, Set

from ...model.inputs import MOST_TABLES, MOST_UNUSED, Columns, describe_columns

Names = tuple[str, ...]
Shape = tuple[int, ...]

_MOST_ARRAYS = 64  # a script that makes more, as in a search over features, has no fixed input


class ColumnUse:
    """The columns of the arrays that a script has made, in the order of their first conversion."""

    def __init__(self) -> None:
        self.read: set[str] = set()  # the columns that `read_table` has returned
        self._picked: dict[Names, set[str]] = {}  # the columns of each array that the script has since taken by name

    def is_known(self, names: Names) -> bool:
        """Return whether a further array of these columns would add nothing."""
        return names in self._picked or len(self._picked) > _MOST_ARRAYS

    def note_array(self, names: Names) -> None:
        """Record that a table has become an array, whose columns have only positions."""
        self._picked[names] = set()

    def note_column(self, name: str) -> None:
        """Record that the script has taken a single column by its name."""
        for names, picked in self._picked.items():
            if name in names:
                picked.add(name)

    def find_inputs(self, exchanged: Collection[Shape], personal: Collection[Shape]) -> tuple[Columns, ...]:
        """Return the arrays that are the input of the exchanged tensors. personal: tensors that stay at the site."""
        if len(self._picked) > _MOST_ARRAYS:
            return ()
        lengths = {length for shape in exchanged for length in shape if length > 1}
        own_lengths = {length for shape in personal if len(shape) > 1 for length in shape}
        arrays = [names for names in self._picked if not self._is_superseded(names, lengths)]
        arrays = [names for names in arrays if len(names) not in own_lengths]  # a personal layer may read these
        are_joined = _fits(sum(map(len, arrays)), lengths)  # as numbers and one-hot columns often are

        inputs = []
        for names in arrays:
            used = len(names) if are_joined else _count_used(len(names), lengths)
            if used:
                inputs.append(describe_columns(names, used))
        return tuple(inputs[:MOST_TABLES])

    def _is_superseded(self, names: Names, lengths: Set[int]) -> bool:
        """Return whether the script also selects from these columns, so that the array may serve another purpose."""
        if len(self._picked[names]) > 1:
            return True
        arrays = list(self._picked)
        position = arrays.index(names)
        selections = [other for other in arrays[:position] if _fits(len(other), lengths)] + arrays[position + 1 :]
        narrower = any(set(other) < set(names) for other in selections)
        reordered = any(set(other) == set(names) for other in arrays[position + 1 :])
        return narrower or reordered


def _fits(width: int, lengths: Set[int]) -> bool:
    """Return whether weights have an axis for so many features, perhaps with an intercept."""
    return width in lengths or width + 1 in lengths


def _count_used(width: int, lengths: Set[int]) -> int:
    """Return how many columns of an array the weights read; 0 if they do not fit it."""
    if _fits(width, lengths):
        return width
    return max((length for length in lengths if width - MOST_UNUSED <= length < width), default=0)
