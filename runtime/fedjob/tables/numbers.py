"""Numbers as text, with a decimal point or comma and with thousands separators."""

from __future__ import annotations

import math
import re

MARKS = frozenset(".,")
# Not "-", which accountants write for zero.
MISSING = frozenset({"", "NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N", "?", "."})
LARGEST_WHOLE = 2**53  # float64 rounds larger whole numbers, such as those of accounts

_TRUTH = {"true": 1.0, "false": 0.0}
_SPACERS = " \u00a0\u2009\u202f'’"


def _pattern(decimal: str, thousands: str) -> re.Pattern[str]:
    grouped = rf"[1-9]\d{{0,2}}(?P<by>[{thousands}{_SPACERS}])(?:\d{{3}}(?P=by))*\d{{3}}"
    lakhs = rf"[1-9]\d?(?:[{thousands}]\d\d)+[{thousands}]\d{{3}}" if thousands == "," else "(?!)"
    plain = rf"(?:\d+(?:[{decimal}]\d*)?|[{decimal}]\d+)(?:[eE][-+]?\d+)?"
    return re.compile(rf"[-+−]?(?:{plain}|(?:{grouped}|{lakhs})(?:[{decimal}]\d+)?)", re.ASCII)


_PATTERNS = {".": _pattern(".", ","), ",": _pattern(",", ".")}
_TO_PYTHON = {
    ".": str.maketrans("−", "-", "," + _SPACERS),
    ",": str.maketrans("−,", "-.", "." + _SPACERS),
}


def number(cell: str, decimal: str) -> float:
    """Return the value of a cell if `decimal` is the decimal mark, and NaN if it then is no number."""
    if not _PATTERNS[decimal].fullmatch(cell):
        return _TRUTH.get(cell.lower(), math.nan)
    plain = cell.translate(_TO_PYTHON[decimal])
    value = float(plain)
    rounded = abs(value) >= LARGEST_WHOLE and plain.lstrip("+-").isdigit()
    return math.nan if rounded or math.isinf(value) else value


def is_number(cell: str) -> bool:
    """Return whether a cell is written as a number, with either decimal mark."""
    return any(pattern.fullmatch(cell) for pattern in _PATTERNS.values())


def settled(shown: set[str], separator: str, written: str) -> str | None:
    """Return the decimal mark for a column whose numbers all look like 1,234 or 1.234; None if it stays ambiguous.

    shown: the decimal marks of the file's other columns. written: the mark in this column's numbers.
    """
    if separator == "," and written == ".":  # the standard form, unless other columns contradict it
        return None if "," in shown else "."
    if separator == ";" and written == "," and "." in shown:  # semicolons suggest decimal commas
        return None
    return next(iter(shown)) if len(shown) == 1 else None
