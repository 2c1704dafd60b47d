"""Random cells for one field of a schema, uniform within its constraints."""

from __future__ import annotations

import math
from collections.abc import Callable
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

from numpy.random import Generator

from . import markers
from .mock_text import MOST_CHARACTERS, TextSampler
from .schema import DATE_TYPES, NUMERIC_TYPES, TEXT_TYPES, Constraints, Field

_TRIES = 500
_LARGEST = 10**15 - 1  # of the integers that the reader takes
_KEY_SPAN = 10**12  # so that tables of different seeds share no key
_FIRST_DAY = datetime.fromisoformat("2015-01-01")
_ISO = {"date": "%Y-%m-%d", "datetime": "%Y-%m-%dT%H:%M:%S"}
_NO_VALUE = "found no value that meets all its constraints; loosen them"

Draw = Callable[[], str]


def prepare_draw(field: Field, missing: markers.Markers, random: Generator, *, is_key: bool) -> Draw:
    """Return a function that draws a cell, which is never a marker for missing values. Both raise ValueError."""
    if (listed := _list_values(field)) is not None:
        propose = _choose_among([_write(field, value) for value in listed], random)
    elif field.type in NUMERIC_TYPES:
        propose = _prepare_numbers(field, random, is_key=is_key)
    elif field.type in DATE_TYPES:
        propose = _prepare_dates(field, random)
    else:
        propose = _prepare_text(field.constraints, random, is_key=is_key)

    def draw() -> str:
        for _ in range(_TRIES):
            cell = propose()
            if _is_usable(cell, field, missing):
                return cell
        raise ValueError(_NO_VALUE)

    return draw


def _list_values(field: Field) -> list[Any] | None:
    """Return all values that a field allows, None if it does not list them."""
    rules = field.constraints
    listed = rules.enum or field.categories or ([0, 1] if field.type == "boolean" else None)
    if listed is None:
        return None
    categories = set(field.categories or listed)
    return [value for value in listed if value in categories and _is_within_bounds(value, rules)]


def _is_within_bounds(value: Any, rules: Constraints) -> bool:
    return (
        (rules.minimum is None or value >= rules.minimum)
        and (rules.maximum is None or value <= rules.maximum)
        and (rules.exclusive_minimum is None or value > rules.exclusive_minimum)
        and (rules.exclusive_maximum is None or value < rules.exclusive_maximum)
    )


def _choose_among(cells: list[str], random: Generator) -> Draw:
    if not cells:
        raise ValueError(_NO_VALUE)
    return lambda: cells[int(random.random() * len(cells))]


def _prepare_numbers(field: Field, random: Generator, *, is_key: bool) -> Draw:
    places = _count_places(field.constraints, is_key=is_key) if field.type == "number" else 0
    span = _KEY_SPAN if is_key else 100 * 10**places
    usual = range(2000, 2025) if field.type == "year" else range(span)
    steps = _find_steps(field.constraints, lambda bound: Decimal(str(bound)).scaleb(places), usual)
    return lambda: _write(field, Decimal(int(random.integers(steps.start, steps.stop))).scaleb(-places))


def _count_places(rules: Constraints, *, is_key: bool) -> int:
    """Return enough decimal places for a hundred values within the bounds, or a million of a key."""
    given = rules.minimum, rules.maximum, rules.exclusive_minimum, rules.exclusive_maximum
    bounds = [Decimal(str(bound)) for bound in given if bound is not None and math.isfinite(bound)]
    places = 2
    if len(bounds) > 1:
        width = max(bounds) - min(bounds)
        places = max(places, (6 if is_key else 2) - width.adjusted())
    return 4 if places == 3 else places  # 1.234 could be more than a thousand


def _prepare_dates(field: Field, random: Generator) -> Draw:
    unit = timedelta(days=1) if field.type == "date" else timedelta(seconds=1)
    usual = range(timedelta(days=3650) // unit)
    steps = _find_steps(field.constraints, lambda bound: Decimal((bound.to_pydatetime() - _FIRST_DAY) / unit), usual)

    def draw() -> str:
        cell = _write(field, _FIRST_DAY + unit * int(random.integers(steps.start, steps.stop)))
        # A format without days or centuries changes the value.
        as_read = datetime.strptime(cell, _get_date_format(field)).replace(tzinfo=None)  # noqa: DTZ007 - as the bounds
        return cell if _is_within_bounds(as_read, field.constraints) else ""

    return draw


def _find_steps(rules: Constraints, to_steps: Callable[[Any], Decimal], usual: range) -> range:
    """Return the whole steps within the bounds. usual: those without bounds; one bound keeps their number."""

    def convert(bound: Any) -> list[Decimal]:
        return [] if bound is None or to_steps(bound).is_infinite() else [to_steps(bound)]

    lows = [math.ceil(each) for each in convert(rules.minimum)]
    lows += [math.floor(each) + 1 for each in convert(rules.exclusive_minimum)]
    highs = [math.floor(each) for each in convert(rules.maximum)]
    highs += [math.ceil(each) - 1 for each in convert(rules.exclusive_maximum)]
    if not lows:
        is_usual_too_high = bool(highs) and min(highs) <= usual.start
        lows = [min(highs) - len(usual) if is_usual_too_high else usual.start]
    if not highs:
        highs = [max(lows) + len(usual)]
    steps = range(max(*lows, -_LARGEST), min(*highs, _LARGEST) + 1)
    if not steps:
        raise ValueError(_NO_VALUE)
    return steps


def _prepare_text(rules: Constraints, random: Generator, *, is_key: bool) -> Draw:
    least = rules.min_length or 0
    if least > MOST_CHARACTERS:
        raise ValueError(f'"minLength" is {least}, expected at most {MOST_CHARACTERS} for mock rows')
    if rules.pattern is not None:
        return TextSampler(rules.pattern, min(least + 8, rules.max_length or MOST_CHARACTERS), random).draw
    length = min(max(least, 10), rules.max_length or MOST_CHARACTERS)
    first, last = (
        ("1", "9") if is_key and length >= 10 else ("a", "z")
    )  # IDs are often digits, which scripts read as numbers
    return lambda: random.integers(ord(first), ord(last) + 1, length, dtype="uint8").tobytes().decode()


def _write(field: Field, value: Any) -> str:
    if field.type == "boolean":
        return (field.true_values or ["true"])[0] if value else (field.false_values or ["false"])[0]
    if field.type in DATE_TYPES:
        return str(value.strftime(_get_date_format(field).replace("%z", "+0000").replace("%Z", "UTC")))
    if field.type in NUMERIC_TYPES:
        return f"{Decimal(str(value)):f}".replace(".", field.decimal or ".")
    return str(value)


def _get_date_format(field: Field) -> str:
    return _ISO[field.type] if field.format == "default" else field.format


def _is_usable(cell: str, field: Field, missing: markers.Markers) -> bool:
    rules = field.constraints
    if not cell or cell != cell.strip() or cell in missing.words:
        return False
    if field.type in NUMERIC_TYPES:
        return float(cell.replace(",", ".")) not in missing.numbers
    if field.type in TEXT_TYPES and field.levels is None and (cell in markers.IN_NUMBERS or not cell.isprintable()):
        return False
    return (rules.min_length or 0) <= len(cell) <= min(rules.max_length or MOST_CHARACTERS, MOST_CHARACTERS)
