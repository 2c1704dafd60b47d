"""Which of the arrays that a script has made of its tables are the input of the global model.  PURE

A difference between sites fails the job, so an array counts only if the weights fit its width, and nothing suggests
that the script takes its features by name instead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Set

from ...model.inputs import MOST_TABLES, MOST_UNUSED, Columns, describe_columns
from .usage import MOST_RECORDS, SORTS, Names, Usage

Shape = tuple[int, ...]

_INDICATOR = "<one-hot>"


def find_tables(
    usage: Usage, exchanged: Collection[Shape], personal: Collection[Shape], has_selection: Callable[[Names], bool]
) -> tuple[Columns, ...]:
    """Return the arrays that are the input of the exchanged tensors.

    personal: the tensors that stay at the site. has_selection: whether the script has another list of these columns.
    """
    made = list(usage.arrays)
    if len(made) > MOST_RECORDS:
        return ()
    lengths = {length for shape in exchanged for length in shape if length > 1}
    own_lengths = {length for shape in personal if len(shape) > 1 for length in shape}
    arrays = [names for names in made if len(usage.arrays[names]) < 2 and not _is_superseded(names, made, lengths)]
    arrays = [names for names in arrays if len(names) not in own_lengths]  # a personal layer may read these
    arrays = [names for names in arrays if not _is_early_stage(usage, names, arrays, lengths)]
    arrays = [names for names in arrays if not _is_excerpt(names, made, lengths)]
    are_joined = _fits(sum(map(len, arrays)), lengths)  # as numbers and one-hot columns often are

    inputs = []
    for names in arrays:
        used = len(names) if are_joined else _count_used(len(names), lengths)
        if used and not _may_be_indexed(usage, names, has_selection):
            sources = [_find_source(usage, name) for name in names]
            inputs.append(describe_columns(names, used, sources))
    return tuple(inputs[:MOST_TABLES])


def _is_superseded(names: Names, arrays: list[Names], lengths: Set[int]) -> bool:
    """Return whether the script also selects from these columns, so that the array may serve another purpose."""
    position = arrays.index(names)
    earlier, later = arrays[:position], arrays[position + 1 :]
    selections = [other for other in earlier if _fits(len(other), lengths)] + later
    narrower = any(set(other) < set(names) for other in selections)
    reordered = any(set(other) == set(names) for other in earlier + later)
    return narrower or reordered


def _is_early_stage(usage: Usage, names: Names, arrays: list[Names], lengths: Set[int]) -> bool:
    """Return whether a later array fits the weights and has most of these columns, as after a first look at a table."""
    sources = {_find_source(usage, name) or name for name in names}
    for later in arrays[arrays.index(names) + 1 :]:
        is_other_split = sources == {_find_source(usage, name) or name for name in later}  # such as a test set
        if _has_most(later, names) and not is_other_split and _fits(len(later), lengths):
            return True
    return False


def _is_excerpt(names: Names, arrays: list[Names], lengths: Set[int]) -> bool:
    """Return whether a much wider array also fits the weights, and has most of these columns.

    A site's own top features, converted for a plot, may be as many as the units of a hidden layer.
    """
    wider = (other for other in arrays if len(other) > len(names) + MOST_UNUSED and _fits(len(other), lengths))
    return any(_has_most(other, names) for other in wider)


def _has_most(array: Names, names: Names) -> bool:
    return 2 * len(set(names).intersection(array)) > len(names)


def _may_be_indexed(usage: Usage, names: Names, has_selection: Callable[[Names], bool]) -> bool:
    """Return whether the script has read an array's header, and has names of its own to look up in it."""
    texts = usage.headers.get(names)
    if texts is None:
        return False
    return SORTS in texts or len(texts.intersection(names)) > 1 or has_selection(names)


def _find_source(usage: Usage, name: str) -> str:
    """Return the column of a file that a column is, or has its prefix from. Other names may quote the data."""
    if name in usage.read:
        return name
    prefix = name
    while prefix := prefix.rpartition("_")[0]:
        if prefix in usage.read:
            return prefix
    return _INDICATOR if name in usage.indicators else ""


def _fits(width: int, lengths: Set[int]) -> bool:
    """Return whether weights have an axis for so many features, perhaps with an intercept."""
    return width in lengths or width + 1 in lengths


def _count_used(width: int, lengths: Set[int]) -> int:
    """Return how many columns of an array the weights read; 0 if they do not fit it."""
    if _fits(width, lengths):
        return width
    return max((length for length in lengths if width - MOST_UNUSED <= length < width), default=0)
