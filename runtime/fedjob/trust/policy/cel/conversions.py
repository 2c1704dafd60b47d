"""`int`, `double` and `string`. Python's own accept more, such as '1_000' and ' 1', and print differently.  PURE"""

from __future__ import annotations

import math
import re
from decimal import Decimal

from celpy.celtypes import BoolType

from fedjob.trust.policy.cel import ExpressionError

_INTEGER = re.compile(r"([-+]?)0*([0-9]{1,19})")
_DECIMAL = re.compile(r"[-+]?(?:[0-9]++\.?+[0-9]*+|\.[0-9]++)(?:[eE][-+]?[0-9]++)?")
_NOT_FINITE = re.compile(r"[-+]?inf(?:inity)?|nan", re.IGNORECASE | re.ASCII)
_INT_BOUND = 2**63
_PLAIN_EXPONENTS = range(-4, 6)  # of Go's %g, with which Kubernetes prints a double


def to_int(value: float | str) -> int:
    """Return an integer of 64 bits; a double is rounded towards zero. Raises ExpressionError."""
    if isinstance(value, str):
        if not (found := _INTEGER.fullmatch(value)):
            raise ExpressionError("int: expected at most 19 decimal digits, such as '42'")
        number = int(found[1] + found[2])
    elif isinstance(value, float) and not abs(float(value)) < _INT_BOUND:  # also NaN
        raise ExpressionError("int: overflow")
    else:
        number = int(value)
    if not -_INT_BOUND <= number < _INT_BOUND:
        raise ExpressionError("int: overflow")
    return number


def to_double(value: float | str) -> float:
    """Return a double. Raises ExpressionError."""
    if not isinstance(value, str) or _NOT_FINITE.fullmatch(value):
        return float(value)
    if not _DECIMAL.fullmatch(value):
        raise ExpressionError("double: expected a decimal number, such as '1.5' or '1e-3'")
    if math.isinf(number := float(value)):
        raise ExpressionError("double: overflow")
    return number


def to_string(value: float | str | bytes) -> str:
    """Return a value as text. Raises ExpressionError."""
    if isinstance(value, bool | BoolType):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(int(value))
    if isinstance(value, float):
        return _format_double(float(value))
    if isinstance(value, str):
        return value
    try:
        return value.decode()
    except UnicodeError:
        raise ExpressionError("string: the bytes are not valid UTF-8") from None


def _format_double(number: float) -> str:
    """Return the fewest digits that identify a double."""
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "+Inf" if number > 0 else "-Inf"
    shortest = Decimal(repr(number)).normalize()
    exponent = shortest.adjusted()
    if exponent in _PLAIN_EXPONENTS:
        return f"{shortest:f}"
    return f"{shortest.scaleb(-exponent):f}e{exponent:+03d}"
