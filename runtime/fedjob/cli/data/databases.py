"""What `fedjob data schema` and `fedjob data mock` do with a database."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...databases import require_packages
from ...tabular import table_files
from ...trust.policy.publication import list_tables, parse_published_schema


def draft_package(url: str) -> tuple[str, int]:
    """Return the Data Package of a database, with a line for each table, and their number. Raises ConfigError."""
    with require_packages():
        from ...databases.schemas import describe_tables

        resources = describe_tables(url)["resources"]
    lines = ",\n".join(f"  {json.dumps(each, ensure_ascii=False)}" for each in resources)
    return f'{{"resources": [\n{lines}\n]}}\n', len(resources)


def read_tables(source: Path | Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    """Return the schema of each table in a Data Package or its file. Raises OSError and ValueError."""
    if isinstance(source, Path):
        with table_files.open_table(source) as file:
            source = parse_published_schema(file.read(table_files.MOST_SCHEMA_BYTES).decode())
    if not (tables := list_tables(source)):
        raise ValueError("--into needs the schemas of a database's tables, but this is that of a file; leave it out")
    return tables


def create_mock_database(
    url: str, tables: Mapping[str, Mapping[str, Any]], rows: int, seed: int, missing_rate: float
) -> None:
    """Create tables with random rows. Raises ConfigError and ValueError."""
    from ...tabular.tables.mock import draw_table

    drawn = {}
    for number, (name, schema) in enumerate(tables.items()):
        try:
            agreed = table_files.load_schema(_with_small_key(schema, rows))
            drawn[name] = schema, draw_table(agreed, rows, seed * len(tables) + number, missing_rate)
        except ValueError as e:
            raise ValueError(f"table {name}: {e}") from None
    with require_packages():
        from ...databases.schemas import create_mock_tables

        create_mock_tables(url, drawn)


def _with_small_key(schema: Mapping[str, Any], rows: int) -> dict[str, Any]:
    """Return a schema whose integer key counts from 0, as the other integers do, so that joins find rows."""

    def bound(field: Mapping[str, Any]) -> Mapping[str, Any]:
        is_key = schema.get("primaryKey") in (field["name"], [field["name"]]) and field.get("type") == "integer"
        is_free = field.get("constraints") in (None, {"required": True})
        return {**field, "constraints": {"minimum": 0, "maximum": rows - 1}} if is_key and is_free else field

    return {**schema, "fields": list(map(bound, schema["fields"]))}
