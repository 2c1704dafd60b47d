"""The functions and operators of expressions. Each takes time linear in its arguments, or pays for more.  PURE

They replace those of the library that keep Python's meaning of an operator, such as `'a' * 1000000000` and
`'a' in 'text'`, or whose errors grow exponentially, as in the comparison of two lists.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

import re2
from celpy.celtypes import BoolType

from fedjob.api.limits import CHECK_PATTERN
from fedjob.api.quantity import number
from fedjob.trust.policy.cel import Budget, ExpressionError
from fedjob.trust.policy.cel.conversions import to_double, to_int, to_string

GLOBAL = ("size", "int", "double", "string", "quantity", "matches")
METHODS = ("size", "contains", "startsWith", "endsWith", "matches", "lowerAscii")

_KINDS: dict[str, Any] = {
    "bool": bool | BoolType, "int": int, "double": float, "string": str, "bytes": bytes, "list": list, "map": dict,
}  # fmt: skip
_NUMBERS = (("int", "int"), ("double", "double"))
_MIXED = (("int", "double"), ("double", "int"))
_TEXTS = ("string", "string")
_ORDERED = (*_NUMBERS, *_MIXED, _TEXTS, ("bytes", "bytes"), ("bool", "bool"))
_PATTERN_BYTES = 1 << 17  # of RE2's memory, which bounds the size of a program
_COMPILE_STEPS = 8  # for each character of a pattern: one class of Unicode has hundreds of ranges
_MATCHED_PER_STEP = 128  # instructions times characters
_LOWER = str.maketrans("ABCDEFGHIJKLMNOPQRSTUVWXYZ", "abcdefghijklmnopqrstuvwxyz")


def kind(value: Any) -> str:
    """Return the name of a value's type in CEL."""
    return _kind_of(value.__class__)


@lru_cache
def _kind_of(given: type) -> str:
    return next((name for name, python in _KINDS.items() if issubclass(given, python)), "null")


def table(budget: Budget) -> dict[str, Callable[..., Any]]:
    """Return the functions by their names in the library."""
    signatures: dict[str, tuple[Any, ...]] = {
        "_+_": (operator.add, *_NUMBERS, _TEXTS, ("bytes", "bytes"), ("list", "list")),
        "_-_": (operator.sub, *_NUMBERS),
        "_*_": (operator.mul, *_NUMBERS),
        "_/_": (_divide, *_NUMBERS),
        "_%_": (operator.mod, ("int", "int")),
        "_<_": (partial(_compare, operator.lt), *_ORDERED),
        "_<=_": (partial(_compare, operator.le), *_ORDERED),
        "_>_": (partial(_compare, operator.gt), *_ORDERED),
        "_>=_": (partial(_compare, operator.ge), *_ORDERED),
        "size": (len, ("string",), ("bytes",), ("list",), ("map",)),
        "int": (to_int, ("int",), ("double",), ("string",)),
        "double": (to_double, ("int",), ("double",), ("string",)),
        "string": (to_string, ("bool",), ("int",), ("double",), ("string",), ("bytes",)),
        "quantity": (_quantity, ("int",), ("double",), ("string",)),
        "contains": (str.__contains__, _TEXTS),
        "startsWith": (str.startswith, _TEXTS),
        "endsWith": (str.endswith, _TEXTS),
        "lowerAscii": (lambda text: text.translate(_LOWER), ("string",)),
        "matches": (partial(_matches, budget), _TEXTS),
    }
    typed = {name: _typed(name, *signature) for name, signature in signatures.items()}
    return {**typed, "_==_": partial(_compare, operator.eq), "_!=_": partial(_compare, operator.ne), "_in_": _within}


def _typed(name: str, function: Callable[..., Any], *allowed: tuple[str, ...]) -> Callable[..., Any]:
    def call(*arguments: Any) -> Any:
        if (given := tuple(map(kind, arguments))) not in allowed:
            raise ExpressionError(f"{name.strip('_')} does not apply to {', '.join(given) or 'nothing'}")
        return function(*arguments)

    return call


def _plain(value: Any) -> Any:
    """Return a value in a form that Python compares as CEL does: 1 equals 1.0, but not true."""
    match kind(value):
        case "bool":
            return ("bool", bool(value))
        case "int":
            return int(value)
        case "double":
            return float(value)
        case "list":
            return list(map(_plain, value))
        case "map":
            return {_plain(key): _plain(each) for key, each in value.items()}
    return value


def _compare(relation: Callable[[Any, Any], bool], left: Any, right: Any) -> bool:
    if sorted((kind(left), kind(right))) in (["double", "string"], ["int", "string"]):  # else `!=` would always hold
        raise ExpressionError("cannot compare a number with a string; convert it with int or quantity")
    if (kind(left), kind(right)) in _MIXED:  # CEL rounds the integer, where Python is exact
        return relation(float(left), float(right))
    return relation(_plain(left), _plain(right))


def _divide(dividend: Any, divisor: Any) -> Any:
    """Return a quotient; that of doubles as in IEEE 754, where the library makes any division by zero +Inf."""
    if kind(divisor) == "double" and float(divisor) == 0:
        return float(dividend) * math.copysign(math.inf, divisor)
    return dividend / divisor


def _quantity(value: str | float) -> float:
    try:
        return float(number(str(value)) if isinstance(value, str) else value)
    except ValueError:
        raise ExpressionError("quantity: expected an amount such as '500m' or '8Gi'") from None


def _within(item: Any, container: Any) -> bool:
    if not isinstance(container, list | dict):
        raise ExpressionError(f"in does not apply to {kind(container)}, expected a list or a map")
    return _plain(item) in map(_plain, container)


def look_up(entries: dict[Any, Any], key: Any) -> list[Any]:
    """Return the value for a key as a list of one or none. Equal numbers are the same key, whatever their types."""
    return [value for candidate, value in entries.items() if _plain(candidate) == _plain(key)]


def _matches(budget: Budget, text: str, pattern: str) -> bool:
    first = pattern not in budget.patterns
    budget.spend(first * _COMPILE_STEPS * len(pattern))
    try:
        compiled = program(pattern)
    except ExpressionError:
        budget.spend(_PATTERN_BYTES // 16)  # as for the largest program
        raise
    budget.patterns.add(pattern)
    budget.spend(first * compiled.programsize + compiled.programsize * len(text.encode()) // _MATCHED_PER_STEP)
    return compiled.search(text) is not None


def program(pattern: str) -> Any:
    """Return a regular expression as a program of RE2, which caches it. Raises ExpressionError."""
    if len(pattern) > CHECK_PATTERN.value:
        raise ExpressionError(f"matches: the pattern has more than {CHECK_PATTERN.value} characters")
    options = re2.Options()
    options.max_mem, options.log_errors, options.never_capture = _PATTERN_BYTES, False, True
    try:
        return re2.compile(str(pattern), options)
    except (re2.error, UnicodeError) as e:
        why = e.args[0].decode(errors="replace") if isinstance(e.args[0], bytes) else e
        raise ExpressionError(f"matches: invalid pattern: {why}") from None
