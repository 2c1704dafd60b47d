"""Whether 1.234 and 1,234 have decimals or thousands.

Most columns answer this themselves: 24.2 or 1.234,5 can be read in only one way. For the others, only the file's
dialect and columns that the caller declares numeric count. Any other column may hold codes that merely look like numbers,
such as the ticked answers 1,3 or the time 8.30.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from . import numbers
from .strings import may_contain, to_mask


@dataclass(frozen=True)
class Evidence:
    """What a column's cells say about their decimal mark.

    shown: the mark of the first number that can be read in only one way.
    doubtful: without such a number, the marks that stand before exactly three digits. first: the row of the first.
    looks_grouped: those numbers mix with larger ones that have no mark, as in 3.450 and 980.
    """

    shown: str | None = None
    doubtful: frozenset[str] = frozenset()
    first: int = 0
    looks_grouped: bool = False


def examine(cells: pa.ChunkedArray) -> Evidence:
    """Return what a column shows, in which missing values are null."""
    doubtful: set[str] = set()
    first, start = None, 0
    for chunk in cells.chunks:
        if may_contain(chunk, ".") or may_contain(chunk, ","):
            by_point, by_comma = numbers.parse(chunk, "."), numbers.parse(chunk, ",")
            if (only_one := np.isnan(by_point) != np.isnan(by_comma)).any():
                return Evidence(shown="," if np.isnan(by_point[only_one.argmax()]) else ".")
            if (both := (by_point != by_comma) & ~np.isnan(by_point)).any():
                first = start + int(both.argmax()) if first is None else first
                written = chunk.filter(pa.array(both))
                doubtful.update(mark for mark in ".," if pc.any(pc.match_substring(written, mark)).as_py())
        start += len(chunk)
    if first is None:
        return Evidence()
    return Evidence(None, frozenset(doubtful), first, _looks_grouped(cells, min(doubtful)))


def show_only_commas(cells: Iterable[str]) -> bool:
    """Return whether some cells have a decimal comma, and none a point. Ascending pairs may be ticked answers."""
    found = False
    for cell in cells:
        marks = numbers.list_fitting_marks(cell)
        if marks == ["."]:
            return False
        whole, _, decimals = cell.partition(",")
        may_be_answers = whole.isdigit() and decimals.isdigit() and float(whole) < float(decimals)
        found |= marks == [","] and not may_be_answers
    return found


def decide(evidence: Evidence, separator: str | None, declared: Set[str], has_decimal_commas: bool) -> str | None:
    """Return a column's decimal mark, or None if it is ambiguous.

    declared: the marks that the schema states, and that the columns which the caller declares numeric show.
    has_decimal_commas: see `Source`. It settles 1,234, but never makes thousands of 1.234.
    """
    if evidence.shown or not evidence.doubtful:
        return evidence.shown or "."
    candidates = set(declared)
    if separator == "," and "." in evidence.doubtful:  # the standard form of CSV
        candidates.add(".")
    if (
        separator == ";" and "," in evidence.doubtful and (candidates or has_decimal_commas)
    ):  # semicolons suggest decimal commas
        candidates.add(",")
    if len(candidates) != 1 or len(evidence.doubtful) != 1:
        return None
    if evidence.looks_grouped and candidates == evidence.doubtful:
        return None
    return candidates.pop()


def _looks_grouped(cells: pa.ChunkedArray, mark: str) -> bool:
    """Return whether decimals are implausible: a program that writes 3.450 for 3.45 writes 980.000 for 980."""
    values = np.concatenate([numbers.parse(chunk, mark) for chunk in cells.chunks])
    has_mark = to_mask(pc.match_substring(cells, mark))
    is_padded = to_mask(pc.ends_with(cells, "0"))
    largest_marked = np.nanmax(values[has_mark])
    return bool((has_mark & is_padded).any() and ((values > largest_marked) & (values < 1000)).any())
