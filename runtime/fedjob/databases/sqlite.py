"""SQLite, through Python's own driver. Implements `Dialect`."""

from __future__ import annotations

import sqlite3
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ..api.snapshot_orders import Fault
from .dialect import CONNECT_SECONDS, Kind, Result, fetch_chunks
from .subtracted_dates import find_operands, reject_dates

if TYPE_CHECKING:
    from sqlalchemy import URL

DRIVER: Final = "sqlite+pysqlite"

_READING: Final = (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE)
_PASSING: Final = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_NOTADB)
_COLUMNS: Final = """
    SELECT own.name, field.name FROM sqlite_master own, pragma_table_info(own.name) field WHERE own.type = 'table'
"""
_STEPS_PER_CHECK: Final = 100_000
_PRIMARY_CODE: Final = 0xFF


def configure(url: URL, timeout_seconds: int) -> tuple[URL, dict[str, Any]]:  # noqa: ARG001
    """See `Dialect.configure`. In this mode, SQLite neither changes the file nor creates a missing one."""
    file = Path(url.database or "").expanduser().absolute()
    return url.set(database=file.as_uri(), query={"mode": "ro", "uri": "true"}), {"timeout": CONNECT_SECONDS}


def find_excess_rights(connection: Any) -> str:  # noqa: ARG001
    """See `Dialect.find_excess_rights`. SQLite has no accounts."""
    return ""


def run(connection: Any, query: str, timeout_seconds: int) -> Result:
    """See `Dialect.run`. The driver rejects a second statement."""
    deadline = time.monotonic() + timeout_seconds
    connection.set_progress_handler(lambda: time.monotonic() > deadline, _STEPS_PER_CHECK)
    reject_dates(_select_dates(connection, find_operands(query)), "julianday(a) - julianday(b)")
    # The file's mode alone would let ATTACH read other files, and VACUUM INTO write one.
    connection.set_authorizer(lambda action, *_: sqlite3.SQLITE_OK if action in _READING else sqlite3.SQLITE_DENY)
    cursor = connection.execute(query)
    columns = [(name, Kind.UNTYPED) for name, *_ in cursor.description or ()]
    return Result(columns, fetch_chunks(cursor), cursor.close)  # an open cursor locks the file against writers


def _select_dates(connection: Any, names: set[str]) -> set[str]:
    """Return the names whose columns have dates as text in every table. A declared type does not tell that."""
    if not names:
        return set()
    has_dates: dict[str, bool] = {}
    for table, column in connection.execute(_COLUMNS).fetchall():
        if (name := column.lower()) in names:
            quoted_table = table.replace('"', '""')
            first = f'SELECT "{column}" GLOB ? FROM "{quoted_table}" WHERE "{column}" <> \'\' LIMIT 1'
            for (is_date,) in connection.execute(first, ["????-??-??*"]).fetchall():
                has_dates[name] = has_dates.get(name, True) and bool(is_date)
    return {name for name, is_date in has_dates.items() if is_date}


def classify(error: Exception) -> Fault:
    """See `Dialect.classify`."""
    code = getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE
    if code == sqlite3.SQLITE_INTERRUPT:
        return Fault.TIMED_OUT
    return Fault.UNAVAILABLE if code in _PASSING else Fault.REJECTED
