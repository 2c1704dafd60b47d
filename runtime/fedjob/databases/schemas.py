"""The tables of a database as a Frictionless Data Package, and a mock database from such a package."""

from __future__ import annotations

import contextlib
import csv
import io
from collections.abc import Callable, Mapping
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final

import sqlalchemy
from sqlalchemy import exc

from ..api.v1alpha1.database import QueryLimits
from ..base.text.formatting import names_text
from ..errors import ConfigError
from .connection import connect, parse_url, quote_error

_FIELD_TYPES: Final = {
    bool: "boolean", int: "integer", float: "number", Decimal: "number", date: "date", datetime: "datetime",
}  # fmt: skip
_TEXT: Final = (sqlalchemy.Unicode(255), str)
_COLUMN_TYPES: Final[Mapping[str, tuple[sqlalchemy.types.TypeEngine[Any], Callable[[str], object]]]] = {
    "boolean": (sqlalchemy.Boolean(), lambda text: text.lower() in ("1", "true")),
    "integer": (sqlalchemy.BigInteger(), int),
    "year": (sqlalchemy.Integer(), int),
    "number": (sqlalchemy.Numeric(28, 8, asdecimal=False), float),
    "date": (sqlalchemy.Date(), date.fromisoformat),
    "datetime": (sqlalchemy.DateTime(), datetime.fromisoformat),
}


def describe_tables(url: str) -> dict[str, Any]:
    """Return the tables and views that an account may read, without reading a row. Raises ConfigError."""
    resources = []
    with connect(parse_url(url), QueryLimits().timeout_seconds) as opened:
        connection = opened.engine_connection
        inspector = sqlalchemy.inspect(connection)
        for name in sorted({*inspector.get_table_names(), *inspector.get_view_names()}):
            try:
                connection.execute(
                    sqlalchemy.select(sqlalchemy.text("*"))
                    .select_from(sqlalchemy.table(name))
                    .where(sqlalchemy.false())
                )
            except exc.DBAPIError:  # PostgreSQL lists all tables to every account
                connection.rollback()
                continue
            schema: dict[str, Any] = {"fields": list(map(_describe_column, inspector.get_columns(name)))}
            if key := inspector.get_pk_constraint(name)["constrained_columns"]:
                schema["primaryKey"] = key
            resources.append({"name": name, "schema": schema})
    if not resources:
        raise ConfigError("the account may read no table of this database; grant it SELECT, or check its search path")
    return {"resources": resources}


def _describe_column(column: Mapping[str, Any]) -> dict[str, Any]:
    field = {"name": column["name"], "type": "string"}
    with contextlib.suppress(NotImplementedError):  # for a type that SQLAlchemy does not know
        field["type"] = _FIELD_TYPES.get(column["type"].python_type, "string")
    if not column["nullable"]:
        field["constraints"] = {"required": True}
    return field


def create_mock_tables(url: str, tables: Mapping[str, tuple[Mapping[str, Any], str]]) -> None:
    """Create tables in a database that has none of them. tables: a Table Schema and CSV rows by name.

    Raises ConfigError.
    """
    metadata = sqlalchemy.MetaData()
    rows_by_table = {}
    for name, (schema, text) in tables.items():
        types = {field["name"]: _COLUMN_TYPES.get(field.get("type"), _TEXT) for field in schema["fields"]}
        table = sqlalchemy.Table(name, metadata, *(sqlalchemy.Column(column, types[column][0]) for column in types))
        rows = csv.DictReader(io.StringIO(text))
        try:
            rows_by_table[table] = [
                {key: types[key][1](cell) if cell else None for key, cell in row.items()} for row in rows
            ]
        except ValueError as e:
            raise ConfigError(f"table {name}: {e}; remove format and missingValues from its schema") from None
    try:
        with sqlalchemy.create_engine(parse_url(url), poolclass=sqlalchemy.NullPool).begin() as connection:
            if present := [name for name in tables if sqlalchemy.inspect(connection).has_table(name)]:
                raise ConfigError(f"the database already has {names_text(present)}; name an empty one")
            metadata.create_all(connection)
            for table, values in rows_by_table.items():
                connection.execute(table.insert(), values)
    except exc.SQLAlchemyError as e:
        raise ConfigError(f"cannot create the tables: {quote_error(e)}") from None
