"""Numbers as text, with a decimal point or comma and with thousands separators."""

from __future__ import annotations

import math
import re

MARKS = frozenset(".,")
# Not "-", which accountants write for zero.
MISSING = frozenset(
    {"", "NA", "N/A", "n/a", "#N/A", "#NV", "#N/D", "<NA>", "NaN", "nan", "NULL", "null", "None", "\\N", "?", "."}
)
LARGEST_WHOLE = 2**53  # float64 rounds larger whole numbers, such as those of accounts

# Excel saves them in its user's language.
_TRUTH = dict.fromkeys(("true", "wahr", "vrai", "verdadero", "vero"), 1.0)
_TRUTH |= dict.fromkeys(("false", "falsch", "faux", "falso"), 0.0)
_SPACERS = " \u00a0\u2009\u202f'’"
_PLAIN = r"(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d+)?"
_GROUPED = rf"[1-9]\d{{0,2}}(?P<by>[,{_SPACERS}])(?:\d{{3}}(?P=by))*\d{{3}}"
_LAKHS = r"[1-9]\d?(?:,\d\d)+,\d{3}"
_NUMBER = re.compile(rf"[-+−]?(?:{_PLAIN}|(?:{_GROUPED}|{_LAKHS})(?:\.\d+)?)", re.ASCII)
_SWAP_MARKS = str.maketrans(".,", ",.")
_TO_PYTHON = str.maketrans("−", "-", "," + _SPACERS)


def number(cell: str, decimal: str) -> float:
    """Return the value of a cell if `decimal` is the decimal mark, and NaN if it then is no number."""
    if decimal == ",":
        cell = cell.translate(_SWAP_MARKS)
    if not _NUMBER.fullmatch(cell):
        return _TRUTH.get(cell.lower(), math.nan)
    plain = cell.translate(_TO_PYTHON)
    value = float(plain)
    rounded = abs(value) >= LARGEST_WHOLE and plain.lstrip("+-").isdigit()
    return math.nan if rounded or math.isinf(value) else value


def is_number(cell: str) -> bool:
    """Return whether a cell is written as a number, with either decimal mark."""
    return bool(_NUMBER.fullmatch(cell) or _NUMBER.fullmatch(cell.translate(_SWAP_MARKS)))


def settled(shown: set[str], separator: str, written: str) -> str | None:
    """Return the decimal mark for a column whose numbers all look like 1,234 or 1.234; None if it stays ambiguous.

    shown: the decimal marks of the file's other columns. written: the mark in this column's numbers.
    """
    if separator == "," and written == ".":  # the standard form, unless other columns contradict it
        return None if "," in shown else "."
    if separator == ";" and written == "," and "." in shown:  # semicolons suggest decimal commas
        return None
    return next(iter(shown)) if len(shown) == 1 else None
