"""A Frictionless Table Schema (datapackage.org, versions 1 and 2).

Whatever would restrict or change the data, but is not supported, is an error: a rule must never be ignored silently.
"""

from __future__ import annotations

import datetime
import difflib
import json
import re
from collections import Counter
from typing import Annotated, Any, Literal, Self

import pandas as pd
import pyarrow as pa
import pyarrow.compute as pc
import pydantic
import yaml
from pydantic import BaseModel, BeforeValidator, ConfigDict, StrictBool, model_validator
from pydantic.alias_generators import to_camel

from ...base.text.sanitize import one_line
from .dates import parse_dates
from .names import name_of, quoted

NUMERIC_TYPES = ("number", "integer", "year")
DATE_TYPES = ("date", "datetime")
TEXT_TYPES = ("string", "any")
_BOUNDS = ("minimum", "maximum", "exclusive_minimum", "exclusive_maximum")


def _drop_labels(entries: object) -> object:
    """Return the values of a list whose entries may be {"value": …, "label": …}."""
    if not isinstance(entries, list):
        return entries
    return [entry.get("value", entry) if isinstance(entry, dict) else entry for entry in entries]


def _wrap_name(names: object) -> object:
    return [names] if isinstance(names, str) else names


Values = Annotated[list[Any], BeforeValidator(_drop_labels), pydantic.Field(min_length=1)]
MissingValues = Annotated[
    list[pydantic.StrictStr | pydantic.StrictInt | pydantic.StrictFloat], BeforeValidator(_drop_labels)
]
Key = Annotated[list[str], BeforeValidator(_wrap_name)]


class _Descriptor(BaseModel):
    """The standard allows custom properties, so only those that look like a mistake are rejected."""

    model_config = ConfigDict(alias_generator=to_camel, extra="allow")

    @model_validator(mode="after")
    def _reject_misplaced(self) -> Self:
        own = [to_camel(name) for name in type(self).model_fields]
        for key in self.model_extra or ():
            if key in map(to_camel, Constraints.model_fields):
                raise ValueError(f'"{key}" belongs in the "constraints" of a field')
            if close := difflib.get_close_matches(key[:1].lower() + key[1:], own, n=1, cutoff=0.8):
                raise ValueError(f'unknown property {quoted(key)}; did you mean "{close[0]}"?')
        return self


class Constraints(BaseModel):
    """The rules for a field's values."""

    model_config = ConfigDict(alias_generator=to_camel, extra="forbid")

    required: StrictBool = False
    unique: StrictBool = False
    minimum: Any = None
    maximum: Any = None
    exclusive_minimum: Any = None
    exclusive_maximum: Any = None
    enum: Values | None = None
    min_length: pydantic.NonNegativeInt | None = None
    max_length: pydantic.NonNegativeInt | None = None
    pattern: str | None = None


class Field(_Descriptor):
    """A column. After validation, its bounds and allowed values have the column's type."""

    name: Annotated[str, pydantic.Field(min_length=1)]
    type: Literal["string", "number", "integer", "boolean", "date", "datetime", "year", "any"] = "string"
    format: str = "default"
    constraints: Constraints = pydantic.Field(default_factory=Constraints)
    categories: Values | None = None
    categories_ordered: StrictBool = False
    missing_values: MissingValues | None = None
    true_values: list[str] | None = None
    false_values: list[str] | None = None
    decimal_char: Literal[".", ","] | None = None
    group_char: Literal[".", ",", " ", "'", ""] | None = None
    bare_number: Literal[True] = True
    rdf_type: str | None = None

    @property
    def levels(self) -> list[Any] | None:
        """The categories in the order of their codes, if the column is categorical."""
        if self.categories is None and self.type in TEXT_TYPES:
            return self.constraints.enum
        return self.categories

    @property
    def decimal(self) -> str | None:
        """The decimal mark that the field states or implies."""
        return self.decimal_char or {".": ",", ",": "."}.get(self.group_char or "")

    @model_validator(mode="after")
    def _check_rules(self) -> Self:
        rules = self.constraints
        self._check_format()
        for name in _BOUNDS:
            if (bound := getattr(rules, name)) is not None:
                self._require_type(to_camel(name), NUMERIC_TYPES + DATE_TYPES)
                setattr(rules, name, self._cast(bound, to_camel(name)))
        if rules.minimum is not None and rules.maximum is not None and rules.minimum > rules.maximum:
            raise ValueError("the minimum is above the maximum")
        for name in ("min_length", "max_length", "pattern"):
            if getattr(rules, name) is not None:
                self._require_type(to_camel(name), TEXT_TYPES)
        if rules.pattern is not None:
            _check_pattern(rules.pattern)
        if rules.enum is not None:
            rules.enum = self._cast_all(rules.enum, "enum")
        if self.categories is not None:
            self._require_type("categories", ("string", "integer"))
            self.categories = self._cast_all(self.categories, "categories")
        if both := {*map(str.lower, self.true_values or ())} & {*map(str.lower, self.false_values or ())}:
            raise ValueError(f"{quoted(min(both))} is among both trueValues and falseValues")
        return self

    def _check_format(self) -> None:
        if self.format == "default":
            return
        if self.type not in DATE_TYPES:
            raise ValueError(f"the format {quoted(self.format)} is not supported; remove it, or use a pattern")
        self.format = self.format.removeprefix("fmt:")
        if "%" not in self.format:  # "any" would have to guess whether 01/02 is in January
            raise ValueError(f'the format {quoted(self.format)} is not supported; state one such as "%d.%m.%Y"')
        try:
            parse_dates(pd.Index(["0"]), self.type, self.format)
        except ValueError, re.error:
            raise ValueError(f"the format {quoted(self.format)} has an unknown or repeated directive") from None

    def _require_type(self, rule: str, types: tuple[str, ...]) -> None:
        if self.type not in types:
            raise ValueError(
                f'"{rule}" does not apply to the type {self.type}; set "type" to one of {", ".join(types)}'
            )

    def _cast_all(self, values: list[Any], rule: str) -> list[Any]:
        cast = [self._cast(value, rule) for value in values]
        if len(set(cast)) < len(cast):
            raise ValueError(f'"{rule}" lists a value twice')
        return cast

    def _cast(self, value: object, rule: str) -> Any:
        cast = _cast_value(value, self.type, self.format)
        if cast is None:
            hint = "; put it in quotation marks" if self.type in TEXT_TYPES else ""
            raise ValueError(f'"{rule}" has {one_line(repr(value), 60)}, which is not of the type {self.type}{hint}')
        return cast


class Schema(_Descriptor):
    """The columns that every site's table must have. Other columns are ignored."""

    fields: Annotated[list[Field], pydantic.Field(min_length=1)]
    missing_values: MissingValues | None = None
    primary_key: Key = pydantic.Field(default_factory=list)
    unique_keys: list[Key] = pydantic.Field(default_factory=list)
    foreign_keys: list[Any] = pydantic.Field(default_factory=list)

    @property
    def names(self) -> list[str]:
        """The names of the fields, in their order."""
        return [field.name for field in self.fields]

    def list_keys(self) -> list[tuple[str, tuple[str, ...]]]:
        """Return the rule and the columns of everything that identifies a row, beginning with the primary key."""
        keys = {tuple(self.primary_key): "primaryKey"}
        for key in self.unique_keys:
            keys.setdefault(tuple(key), "uniqueKeys")
        for field in self.fields:
            if field.constraints.unique:
                keys.setdefault((field.name,), "unique")
        return [(rule, key) for key, rule in keys.items() if key]

    @model_validator(mode="after")
    def _check_names(self) -> Self:
        if self.foreign_keys:
            raise ValueError('"foreignKeys" is not supported; remove it, or list the allowed values in an "enum"')
        [(name, count)] = Counter(map(name_of, self.names)).most_common(1)
        if count > 1:
            raise ValueError(f"two fields are named {quoted(name)}")
        for rule, key in self.list_keys():
            if unknown := [name for name in key if name not in self.names]:
                raise ValueError(f'"{rule}" names {quoted(unknown[0])}, which is not a field')
        return self


def parse_schema(content: bytes, *, is_yaml: bool) -> Schema:
    """Return the schema in a JSON or YAML file. Raises ValueError."""
    try:
        descriptor = yaml.safe_load(content) if is_yaml else json.loads(content, object_pairs_hook=_reject_repeats)
    except json.JSONDecodeError as e:
        raise ValueError(f"line {e.lineno}, column {e.colno}: not valid JSON: {e.msg}") from None
    except UnicodeError:
        raise ValueError("the file is not text in UTF-8; save it in that encoding") from None
    except yaml.YAMLError as e:
        mark = getattr(e, "problem_mark", None)  # its message would quote the file, which may be data
        raise ValueError(f"{f'line {mark.line + 1}: ' if mark else ''}not valid YAML") from None
    return build_schema(descriptor)


def build_schema(descriptor: object) -> Schema:
    """Return the schema that a JSON object describes. Raises ValueError."""
    if not isinstance(descriptor, dict) or "fields" not in descriptor:
        raise ValueError('not a Table Schema, which is an object with "fields"; draft one with `fedjob data schema`')
    try:
        return Schema.model_validate(descriptor)
    except pydantic.ValidationError as e:
        raise ValueError("; ".join(_explain(error, descriptor) for error in e.errors()[:3])) from None


def _explain(error: Any, descriptor: dict[str, Any]) -> str:
    path = [str(step) for step in error["loc"]]
    message = error["msg"].removeprefix("Value error, ")
    if error["type"] == "extra_forbidden":
        message = f"not supported; use {', '.join(map(to_camel, Constraints.model_fields))}"
    place = []
    if len(path) > 1 and path[0] == "fields":
        field = descriptor["fields"][error["loc"][1]]
        name = field.get("name") if isinstance(field, dict) else None
        place.append(f"field {quoted(name) if isinstance(name, str) else error['loc'][1] + 1}")
        path = path[2:]
    if path:
        place.append(one_line(".".join(path), 60))
    return ": ".join([*place, message])


def _reject_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    for key, count in Counter(key for key, _ in pairs).items():
        if count > 1:
            raise ValueError(f"an object has the property {quoted(key)} twice; merge the two")
    return dict(pairs)


def _check_pattern(pattern: str) -> None:
    try:
        pc.match_substring_regex(pa.array([""]), pattern)
    except pa.ArrowInvalid as e:
        raise ValueError(f'"pattern": {one_line(str(e), 100)}') from None


def _cast_value(value: object, kind: str, date_format: str) -> Any:
    """Return a value of the schema as the reader returns such a cell, or None if it is not of this type."""
    if kind in TEXT_TYPES:
        return value if isinstance(value, str) else None
    if kind in DATE_TYPES:
        if not isinstance(value, str | datetime.date):
            return None
        [date] = parse_dates(pd.Index([str(value)]), kind, date_format, or_iso=True)
        return None if pd.isna(date) else date
    if kind == "boolean":
        return int(value) if isinstance(value, bool) else None
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return None
    try:
        number = float(value)
    except ValueError, OverflowError:
        return None
    if number.is_integer():
        return int(number)
    return number if kind == "number" and not pd.isna(number) else None
