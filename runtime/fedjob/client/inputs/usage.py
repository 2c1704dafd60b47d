"""The record of how a script turns its tables and texts into the input of a model.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

Names = tuple[str, ...]

MOST_RECORDS = 64  # of each kind; a script that makes more, as in a search over features, has no fixed input
SORTS = "<sorts>"  # among the texts of code that reads a header, if that code also sorts


@dataclass
class Usage:
    """What a script has done so far.

    read: the columns of its files. indicators: the one-hot columns that it has made.
    arrays: the columns of each array, in the order of conversion, with up to two that it has since taken by name.
    headers: the columns of each table whose header it has read, with the texts that the reading code contains.
    header_readers: those columns with each piece of code that has read them.
    last_header: the index of the columns that it has read last, and the code.
    encoders: its tokenizers and text vectorizers, by `id`.
    """

    read: set[object] = field(default_factory=set)
    indicators: set[str] = field(default_factory=set)
    arrays: dict[Names, set[str]] = field(default_factory=dict)
    headers: dict[Names, set[str]] = field(default_factory=dict)
    header_readers: set[tuple[Names, object]] = field(default_factory=set)
    last_header: tuple[object, object] = (None, None)
    encoders: dict[int, Any] = field(default_factory=dict)

    def has_array(self, names: Names) -> bool:
        """Return whether a further array of these columns would add nothing."""
        return names in self.arrays or len(self.arrays) > MOST_RECORDS

    def note_array(self, names: Names) -> None:
        """Record that a table has become an array, whose columns have only positions."""
        if not self.has_array(names):
            self.arrays[names] = set()

    def note_column(self, name: str) -> None:
        """Record that the script has taken a single column by its name."""
        for names, picked in self.arrays.copy().items():  # another thread may add one
            if len(picked) < 2 and name in names:
                picked.add(name)

    def note_encoder(self, encoder: Any) -> None:
        """Keep a tokenizer or vectorizer, which the script may change or release before it trains."""
        if len(self.encoders) <= MOST_RECORDS:
            self.encoders[id(encoder)] = encoder
