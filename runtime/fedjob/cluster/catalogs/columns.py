"""The fields of a published schema as a table, for the terminal and the console.  PURE"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from ...base.text.sanitize import one_line
from ...trust.policy.publication import list_tables

HEADINGS: Final = ("Column", "Type", "Values", "Description")
_CELL_BYTES = 200


def describe_columns(schema: Mapping[str, Any]) -> list[list[str]]:
    """Return a row for each field, in a database as TABLE.FIELD. Apart from names, a property may have any type."""
    tables = {f"{name}.": table for name, table in list_tables(schema).items()} or {"": schema}
    rows = []
    for prefix, table in tables.items():
        for field in table["fields"]:
            values = "; ".join(_describe_values(field, table.get("primaryKey")))
            description = field.get("description") or field.get("title") or ""
            cells = prefix + field["name"], field.get("type", "string"), values, description
            rows.append([one_line(_write(cell), _CELL_BYTES) for cell in cells])
    return rows


def _describe_values(field: Mapping[str, Any], key: object) -> Iterator[str]:
    rules = dict(field["constraints"]) if isinstance(field.get("constraints"), dict) else {}
    if field["name"] in (key if isinstance(key, list) else [key]):
        yield "primary key"
    if "minimum" in rules and "maximum" in rules:
        yield f"{_write(rules.pop('minimum'))} to {_write(rules.pop('maximum'))}"
    if listed := rules.pop("enum", None) or field.get("categories"):
        yield _write(listed)
    for name, value in rules.items():
        if value is not False:
            yield name if value is True else f"{name} {_write(value)}"


def _write(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(map(_write, value))
    if isinstance(value, dict) and "value" in value:
        return _write(value["value"]) + (f" ({_write(value['label'])})" if "label" in value else "")
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
