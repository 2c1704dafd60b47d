"""Markers for missing values."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from dataclasses import dataclass
from string import ascii_letters

import pyarrow as pa
import pyarrow.compute as pc

from .options import Marker
from .strings import find, hide, to_mask

# Not "-", which accountants write for zero.
DEFAULT = frozenset(
    {"NA", "N/A", "n/a", "#N/A", "#NV", "#N/D", "<NA>", "NaN", "nan", "NULL", "null", "#NULL!", "\\N", "?", "."}
    | {f".{letter}" for letter in f"{ascii_letters}_"}  # SAS and Stata
)
# Python's marker is also an ordinary category, as of complications.
NONE = "None"
IN_NUMBERS = DEFAULT | {NONE}

_PLAIN_NUMBER = re.compile(r"[-+]?\d+(?:\.\d+)?", re.ASCII)


@dataclass(frozen=True)
class Markers:
    """What stands for a missing value in one column. numbers: match by value, so -999 covers -999.0 and -999,00."""

    words: frozenset[str]
    numbers: tuple[float, ...]

    def hide_words(self, text: pa.ChunkedArray) -> pa.ChunkedArray:
        """Return the cells, with null in place of empty cells and markers."""
        return hide(text, find(text, [*self.words, ""]))

    def hide_in_text(self, text: pa.ChunkedArray) -> pa.ChunkedArray:
        """Return the cells of a text column, with null in place of empty cells and of all markers."""
        text = self.hide_words(text)
        for number in self.numbers:
            whole, _, decimals = f"{number:f}".rstrip("0").partition(".")
            fraction = f"[.,]{decimals}0*" if decimals else "(?:[.,]0+)?"
            text = hide(text, to_mask(pc.match_substring_regex(text, f"^{whole}{fraction}$")))
        return text


def collect(markers: Iterable[Marker]) -> Markers:
    """Return the markers of a column. One that is written as a number also matches by value."""
    words: set[str] = set()
    numbers: list[float] = []
    for marker in markers:
        if isinstance(marker, str):
            word = marker.strip()
            words.add(word)
            if _PLAIN_NUMBER.fullmatch(word):
                numbers.append(float(word))
        elif math.isfinite(marker):
            numbers.append(float(marker))
    return Markers(frozenset(words), tuple(numbers))
