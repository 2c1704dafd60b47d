"""Numbers as text, with a decimal point or comma and with thousands separators."""

from __future__ import annotations

import re
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .source import Floats
from .strings import get_bytes, may_contain, to_mask

OTHER_MARK = {".": ",", ",": "."}
LARGEST_WHOLE = 2**53  # float64 rounds larger whole numbers, such as those of accounts
_COMMA_TO_POINT = bytes.maketrans(b",", b".")
_SPACERS = " \u00a0\u2009\u202f'’"


def _write_pattern(decimal: str) -> str:
    """Return the grammar of a number, in the syntax that both `re` and Arrow understand."""
    mark, other = f"[{decimal}]", OTHER_MARK[decimal]
    plain = rf"(?:\d+(?:{mark}\d*)?|{mark}\d+)(?:[eE][-+]?\d+)?"
    thousands = "|".join(rf"(?:[{separator}]\d{{3}})+" for separator in other + _SPACERS)
    grouped = rf"[1-9]\d{{0,2}}(?:{thousands})"
    lakhs = rf"[1-9]\d?(?:[{other}]\d\d)+[{other}]\d{{3}}"
    return rf"[-+−]?(?:{plain}|(?:{grouped}|{lakhs})(?:{mark}\d+)?)"


_PATTERNS = {decimal: _write_pattern(decimal) for decimal in OTHER_MARK}
_WITH_POINT, _WITH_COMMA = _PATTERNS.values()
_NUMBERS = {".": re.compile(_WITH_POINT, re.ASCII), ",": re.compile(_WITH_COMMA, re.ASCII)}


def list_fitting_marks(cell: str) -> list[str]:
    """Return the decimal marks with which a cell is a number."""
    return [mark for mark, number in _NUMBERS.items() if number.fullmatch(cell)]


def is_number(cell: str) -> bool:
    """Return whether a cell is written as a number, with either decimal mark."""
    return bool(list_fitting_marks(cell))


def parse(cells: pa.Array, decimal: str) -> Floats:
    """Return the value of each cell if `decimal` is the decimal mark, and NaN if it then is null or no number."""
    if not may_contain(cells, OTHER_MARK[decimal]):
        with suppress(pa.ArrowInvalid):
            return _cast(cells, decimal)
    is_valid = pc.match_substring_regex(cells, f"^{_PATTERNS[decimal]}$")
    plain = pc.if_else(is_valid, cells, pa.scalar(None, cells.type))
    plain = pc.replace_substring(plain, OTHER_MARK[decimal], "")
    if may_contain(plain, " ") or may_contain(plain, "'") or get_bytes(plain).max(initial=0) > 127:
        plain = pc.replace_substring_regex(plain, f"[{_SPACERS}]", "")
        plain = pc.replace_substring(plain, "−", "-")
    return _cast(plain, decimal)


def _cast(cells: pa.Array, decimal: str) -> Floats:
    """Convert numbers that have no thousands separators. Raises ArrowInvalid if a cell is something else."""
    if decimal == "," and may_contain(cells, ","):  # in all cells at once, as their lengths stay the same
        validity, offsets, content = cells.buffers()
        content = pa.py_buffer(content.to_pybytes().translate(_COMMA_TO_POINT))
        cells = pa.Array.from_buffers(cells.type, len(cells), [validity, offsets, content], offset=cells.offset)
    values: Floats = pc.cast(cells, pa.float64()).to_numpy(zero_copy_only=False) + 0.0  # -0 becomes 0
    if (large := abs(values) >= LARGEST_WHOLE).any():
        is_whole = to_mask(pc.match_substring_regex(cells, r"^[-+]?\d+$"))
        values[np.isinf(values) | (large & is_whole)] = np.nan
    return values
