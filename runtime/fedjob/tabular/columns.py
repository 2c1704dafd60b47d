"""A column of a site's table as numbers, whichever library holds it. No error quotes a value: errors reach the server.

pandas, polars, pyarrow and torch are known by their methods, and never imported.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence, Set
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import cache
from numbers import Integral, Real
from typing import Any

import numpy as np

from ..api.v1alpha1.workflows.statistics import LARGEST
from ..tensors.tree import Block
from .categories import Value, find_positions
from .statistics.summaries import DATE, DURATION, INSTANT, NUMBER, Column

_DAY = np.timedelta64(1, "D")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_EXACT = 2**53  # float64 has every integer up to this
_CONVERT = "convert it, with NaN for missing values"
_ENCODE = ". For categories that are the same at every site, use pandas.get_dummies"
_ANSWERS: dict[Value, float] = {"no": 0, "yes": 1, "false": 0, "true": 1, None: np.nan}
_PLAIN_TYPES = {str, int, float, bool, type(None)}  # hashable, and equal ones have the same meaning
LIST_CATEGORIES = ". If it is categorical, list its categories in the job"


class _Unusable(Exception):  # noqa: N818
    """What is wrong with a column, as a predicate. Other exceptions may quote a value."""


def read(table: Any, name: str) -> Column:
    """Return the column of a feature. Raises ValueError, with its name, if it is missing or has no right meaning."""
    return drop_missing(*read_numbers(table, name))


def drop_missing(values: Block, unit: str) -> Column:
    """Return a column without its NaN, which it counts."""
    present = values[~np.isnan(values)]
    return Column(present, unit, len(values) - len(present))


def read_numbers(table: Any, name: str) -> tuple[Block, str]:
    """Return a feature as float64 [n], NaN where missing, and its unit. Raises ValueError as `read` does."""
    return _checked(lambda: _find(table, name), _name_column(name, "features"), LIST_CATEGORIES)


def read_categories(table: Any, name: str, categories: Sequence[str], field: str) -> Block:
    """Return the position of each value among the categories, NaN where missing. Raises ValueError as `read` does.

    field: the option that names the column.
    """
    what = _name_column(name, field)
    try:
        column = _find(table, name)
    except _Unusable as e:
        raise ValueError(f"{what} {e}") from None
    return encode_categories(column, categories, what)


def encode_categories(column: Any, categories: Sequence[str], what: str) -> Block:
    """Return the position of each value of a column among the categories, NaN where missing. Raises ValueError."""
    return find_positions(_plain_values(column, what), categories, what)


def _name_column(name: str, field: str) -> str:
    return f"send_statistics(): the column {name!r} of spec.workflow.options.{field}"


def by_name(table: Any, what: str) -> dict[str, Any]:
    """Return all columns of a table, unread. Raises ValueError."""
    if hasattr(type(table), "collect"):
        raise ValueError(f"{what} is a lazy frame; pass the result of its collect()")
    found = {}
    for label in _labels(table):
        if (name := _text(label)) in found:
            raise ValueError(f"{what}: the column {name!r} occurs more than once; drop or rename all but one")
        found[name] = table[label]
    return found


def plain_numbers(column: Any, what: str, advice: str = "") -> Block:
    """Return a column as float64 [n], NaN where missing. Raises ValueError, also for dates and durations.

    advice: ends the error about a column of text.
    """
    values, unit = _checked(lambda: column, what, advice)
    if unit != NUMBER:
        raise ValueError(f"{what} has dates or durations; convert them to numbers, in the same way at every site")
    return np.where(np.isnan(values), np.nan, values)  # with one pattern of bits


def read_yes_or_no(column: Any, what: str) -> Block | None:
    """Return a column of yes and no, or true and false, as 1 and 0; None if it has other values. Raises ValueError."""
    words = [value.strip().lower() if isinstance(value, str) else value for value in _plain_values(column, what)]
    return np.array([_ANSWERS[word] for word in words], np.float64) if _ANSWERS.keys() >= set(words) else None


def _plain_values(column: Any, what: str) -> list[Value]:
    """Return a column's texts as they are, its numbers as floats, and None where missing. Raises ValueError."""
    try:
        items = _array(column).tolist()
        convert = cache(_plain_value) if set(map(type, items)) <= _PLAIN_TYPES else _plain_value
        return list(map(convert, items))
    except _Unusable as e:
        raise ValueError(f"{what} {e}") from None
    except TypeError, ValueError, ArithmeticError, RuntimeError:
        raise ValueError(f"{what} has values that are neither text nor numbers") from None


def _plain_value(item: Any) -> Value:
    if isinstance(item, str):
        return item if item.strip() else None
    number, unit = _number(item)
    if unit != NUMBER:
        raise _Unusable("has dates or durations; convert them to text or numbers, in the same way at every site")
    return None if np.isnan(number) else float(number)


def _checked(column: Callable[[], Any], what: str, advice: str = "") -> tuple[Block, str]:
    found = None
    try:
        values, unit = _numbers(_array(found := column()))
    except _Unusable as e:
        raise ValueError(f"{what} {e}") from None
    except TypeError, ValueError, ArithmeticError, RuntimeError:
        # Their codes are no substitute: they mean the same only if every site has the same list of categories.
        is_categorical = hasattr(getattr(found, "dtype", None), "categories")
        advice = advice or (_ENCODE if is_categorical else "")
        raise ValueError(f"{what} is not numeric; {_CONVERT}{advice}") from None
    if (np.abs(values) > LARGEST).any():
        raise ValueError(
            f"{what} has values that are infinite or beyond ±{LARGEST:g}; scale them, or replace them with NaN"
        )
    return values, unit


def _find(table: Any, name: str) -> Any:
    """Return the one column whose label is the name, also if the label is a number or has empty lower levels."""
    labels = _labels(table)
    found = [label for label in labels if _text(label) == name]
    if len(found) > 1:
        raise _Unusable(f"occurs {len(found)} times; drop or rename all but one")
    if found:
        return table[found[0]]
    if any(isinstance(label, tuple) and name in label for label in labels):
        raise _Unusable("is one level of a MultiIndex; give the columns plain names")
    if hasattr(table, "__contains__") and not labels and not hasattr(table, "shape") and name in table:
        return table[name]
    if getattr(table, "shape", None) == (0, 0):  # a query without rows
        return []
    raise _Unusable("is missing; pass an empty list if this site does not have it")


def _labels(table: Any) -> list[Any]:
    if isinstance(table, np.ndarray | list | tuple):
        if names := getattr(getattr(table, "dtype", None), "names", None):
            return list(names)
        raise _Unusable(f"is missing, as a {type(table).__name__} has no names; pass a data frame or a dict of columns")
    if hasattr(type(table), "collect"):
        raise _Unusable("is in a lazy frame; pass the result of its collect()")
    if hasattr(table, "keys"):
        return list(table.keys())
    return list(table.column_names if hasattr(table, "column_names") else getattr(table, "columns", ()))


def _text(label: Any) -> str:
    return str(label[0] if isinstance(label, tuple) and all(part == "" for part in label[1:]) else label)


def _array(column: Any) -> Block:
    """Return a column as an array [n], masked or not: of objects unless numpy has its very dtype."""
    if hasattr(column, "detach"):  # torch: it may have a gradient, another device or a dtype that numpy lacks
        column = column.detach().cpu()
        column = (column.double() if column.is_floating_point() else column).numpy()
    if getattr(column, "ndim", 1) != 1:
        raise _Unusable(f"has {column.ndim} dimensions, expected one value for each person")
    if isinstance(column, np.ndarray):
        return column
    if isinstance(getattr(column, "dtype", None), np.dtype):
        return np.asarray(column)
    if isinstance(column, str | bytes | Mapping | Set):
        raise _Unusable(f"is a {type(column).__name__}, expected one value for each person")
    # Their conversions to numpy drop time zones, and round integers if one is missing.
    listed = next((getattr(column, to) for to in ("to_pylist", "to_list") if hasattr(column, to)), None)
    return np.fromiter(listed() if listed else column, object)


def _numbers(array: Block) -> tuple[Block, str]:
    """Return float64 [n] with NaN for missing values, and its unit."""
    if np.ma.isMaskedArray(array):
        values = np.full(len(array), np.nan)
        values[~np.ma.getmaskarray(array)], unit = _numbers(np.ma.compressed(array))
        return values, unit
    kind = array.dtype.kind
    if kind in "mM":
        return _days(array), DATE if kind == "M" else DURATION
    if kind == "c":
        raise _Unusable("has complex numbers; pass their real parts or magnitudes")
    if kind in "OUST":
        return _of_objects(array.tolist())
    values = array.astype(np.float64)
    if kind in "iu":
        _check_digits(values)
    return values, NUMBER


def _days(array: Any) -> Any:
    tick, _ = np.datetime_data(array.dtype)
    if array.dtype.kind == "M":
        return (array - np.datetime64(0, "D")) / _DAY
    if tick in ("Y", "M", "generic") and not np.isnat(array).all():
        raise _Unusable("has durations in months, years or no unit; convert them to days")
    return array.astype("m8[D]") / _DAY if tick in ("Y", "M") else array / _DAY


def _of_objects(items: list[Any]) -> tuple[Block, str]:
    pairs = [_number(item) for item in items]
    units = {unit for value, unit in pairs if value == value}
    if len(units) > 1:
        raise _Unusable(f"mixes {' and '.join(sorted(unit or 'numbers' for unit in units))}; convert it to one kind")
    _check_digits(np.array([value for value, _ in pairs if isinstance(value, int)], np.float64))
    return np.array([value for value, _ in pairs], np.float64), units.pop() if units else NUMBER


def _number(item: Any) -> tuple[float, str]:
    """Return one value of a column as a number, NaN if it is missing, and its unit."""
    if _is_missing(item):
        return np.nan, NUMBER
    if isinstance(item, np.datetime64 | np.timedelta64 | timedelta | date):  # first: np.timedelta64 is an Integral
        return _convert_to_days(item)
    if isinstance(item, Integral | np.bool_):
        return int(item), NUMBER
    if isinstance(item, str):
        return _parsed(item), NUMBER
    if isinstance(item, bytes):
        return _parsed(item.decode()), NUMBER
    if isinstance(item, Real | Decimal):
        return float(item), NUMBER
    return _number(_unwrap_scalar(item))


def _is_missing(item: Any) -> bool:
    if item is None or item is np.ma.masked:
        return True
    pandas = sys.modules.get("pandas")
    return pandas is not None and (item is pandas.NA or item is pandas.NaT)


def _convert_to_days(time: np.datetime64 | np.timedelta64 | timedelta | date) -> tuple[float, str]:
    """Return a duration in days, or a point in time in days since 1970, and its unit."""
    if isinstance(time, np.datetime64):
        return float(_days(time)), DATE
    if isinstance(time, np.timedelta64):
        return float(_days(time)), DURATION
    if isinstance(time, timedelta):
        return time / timedelta(days=1), DURATION
    if not isinstance(time, datetime):
        return (time - _EPOCH.date()).days, DATE
    if time.utcoffset() is None:
        return (time - _EPOCH.replace(tzinfo=None)) / timedelta(days=1), DATE
    return (time - _EPOCH) / timedelta(days=1), INSTANT


def _unwrap_scalar(item: Any) -> Any:
    """Return the value of a tensor or an array that has no dimensions. Raises _Unusable for any other object."""
    if dimensions := np.ndim(item):
        raise _Unusable(f"has {dimensions + 1} dimensions, expected one value for each person")
    if hasattr(item, "item"):
        value = item.item()
        if not isinstance(value, type(item)):  # else the conversion would never end
            return value
    raise _Unusable(f"is not numeric: it has values of type {type(item).__name__}; {_CONVERT}")


def _parsed(text: str) -> float:
    if "_" in text:  # Python reads the code "18_25" as 1825
        raise ValueError
    return float(text) if text.strip() else np.nan


def _check_digits(integers: Block) -> None:
    """Refuse integers whose differences float64 would round by more than a millionth."""
    largest = np.abs(integers).max(initial=0)
    if _EXACT < largest <= LARGEST and np.ptp(integers) < 1e6 * np.spacing(largest):
        raise _Unusable("has integers too large for their differences; subtract the same offset at every site")
