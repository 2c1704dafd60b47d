"""MySQL and MariaDB, through PyMySQL. Implements `Dialect`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from pymysql import cursors, err
from pymysql.constants import FIELD_TYPE, FLAG

from ..api.snapshot_orders import Fault
from .dialect import CONNECT_SECONDS, Kind, Result, SnapshotError, fetch_chunks
from .subtracted_dates import find_operands, reject_dates

if TYPE_CHECKING:
    from sqlalchemy import URL

DRIVER: Final = "mysql+pymysql"

_KINDS: Final = {
    **dict.fromkeys((FIELD_TYPE.TINY, FIELD_TYPE.SHORT, FIELD_TYPE.INT24, FIELD_TYPE.LONG), Kind.INTEGER),
    **dict.fromkeys((FIELD_TYPE.LONGLONG, FIELD_TYPE.YEAR), Kind.INTEGER),
    **dict.fromkeys((FIELD_TYPE.FLOAT, FIELD_TYPE.DOUBLE), Kind.FLOAT),
    **dict.fromkeys((FIELD_TYPE.DECIMAL, FIELD_TYPE.NEWDECIMAL), Kind.DECIMAL),
    **dict.fromkeys((FIELD_TYPE.DATETIME, FIELD_TYPE.TIMESTAMP), Kind.TIMESTAMP),
    FIELD_TYPE.DATE: Kind.DATE,
    FIELD_TYPE.BIT: Kind.BITS,
}
_TIMEOUTS: Final = (1969, 3024)  # of MariaDB, and of MySQL
# Too many connections, a shutdown, a lock, a deadlock, a killed session, and a lost connection.
_PASSING: Final = (1040, 1053, 1205, 1213, 1927, 2006, 2013)
_INCOMPLETE: Final = (1260, 1301, 1931)  # the server only warns when it cuts a text or a result short
_TERMINATOR: Final = re.compile(r";(?:\s|(?:--\s|#)[^\n]*+|/\*(?:[^*]|\*(?!/))*+\*/)*+\Z")
_GRANTS_FILES: Final = re.compile(r"GRANT .*\b(FILE|ALL PRIVILEGES)\b.* ON \*\.\* TO ")
_DATE_COLUMNS: Final = """
    SELECT LOWER(column_name) FROM information_schema.columns WHERE table_schema = DATABASE()
    GROUP BY 1 HAVING MIN(data_type IN ('date', 'datetime', 'timestamp'))
"""
_MOST: Final = 2**32 - 1


def configure(url: URL, timeout_seconds: int) -> tuple[URL, dict[str, Any]]:
    """See `Dialect.configure`."""
    return url, {
        "connect_timeout": CONNECT_SECONDS,
        "read_timeout": timeout_seconds + CONNECT_SECONDS,
        "password": (url.password or "").encode(errors="surrogateescape"),  # PyMySQL would encode text as Latin-1
        "charset": "utf8mb4",
        "local_infile": False,
    }


def find_excess_rights(connection: Any) -> str:
    """See `Dialect.find_excess_rights`. A read-only transaction does not protect the server's files."""
    with connection.cursor() as cursor:
        cursor.execute("SHOW GRANTS")
        if not any(_GRANTS_FILES.match(grant) for (grant,) in cursor.fetchall()):
            return ""
    return "the account may read and write the server's files; use an account that only has SELECT"


def run(connection: Any, query: str, timeout_seconds: int) -> Result:
    """See `Dialect.run`."""
    connection.rollback()
    with connection.cursor() as cursor:
        # By default, the server would end a recursion after 1000 steps, and MySQL a GROUP_CONCAT after 1 KiB.
        cursor.execute(f"SET sql_select_limit = {2**64 - 1}, group_concat_max_len = {_MOST}, max_error_count = 65535")
        if "MariaDB" in connection.get_server_info():
            cursor.execute(f"SET max_statement_time = {timeout_seconds}, max_recursive_iterations = {_MOST}")
        else:
            cursor.execute(f"SET max_execution_time = {timeout_seconds * 1000}, cte_max_recursion_depth = {_MOST}")
        cursor.execute("SET SESSION TRANSACTION READ ONLY")
        cursor.execute("START TRANSACTION READ ONLY")
        statement = _require_select(cursor, query)
        if operands := find_operands(query):
            cursor.execute(_DATE_COLUMNS)
            dates = operands & {name for (name,) in cursor.fetchall()}
            reject_dates(dates, "DATEDIFF(a, b) or a - INTERVAL 30 DAY")

    connection.decoders = {}
    connection.use_unicode = False
    cursor = connection.cursor(_Stream)
    cursor.execute(statement)
    columns = [(field.name, _choose_kind(field)) for field in cursor.fields]
    return Result(columns, _read_all(connection, cursor))


class _Stream(cursors.SSCursor):  # type: ignore[misc]
    """A cursor that can be abandoned. PyMySQL's would read all remaining rows when it is closed."""

    @property
    def fields(self) -> Sequence[Any]:
        """The columns. Unlike `description`, they tell which integers are unsigned."""
        return list(self._result.fields)

    def __del__(self) -> None:
        if self._result is not None:
            self._result.unbuffered_active = False


def _require_select(cursor: Any, query: str) -> str:
    """Return the query without its semicolon, once the server has accepted it as a subquery.

    Other statements could leave the transaction, as BEGIN NOT ATOMIC and CALL can, or write a file.
    """
    statement = _TERMINATOR.sub("", query)
    try:
        cursor.execute(f"SELECT * FROM ({statement}\n) AS cohort LIMIT 0")
    except err.ProgrammingError:
        if statement == query:
            raise
        statement = query  # the semicolon may be part of a string
        cursor.execute(f"SELECT * FROM ({statement}\n) AS cohort LIMIT 0")
    return statement


def _choose_kind(field: Any) -> Kind:
    if field.type_code == FIELD_TYPE.LONGLONG and field.flags & FLAG.UNSIGNED:
        return Kind.UNSIGNED
    if field.type_code == FIELD_TYPE.BIT and field.flags & FLAG.BINARY:  # as bytes or as digits, and nothing says which
        why = (
            f'column "{field.name}" is a computed BIT, which the database sends ambiguously; add + 0 to it in the query'
        )
        raise SnapshotError(Fault.UNFIT_COLUMN, why)
    return _KINDS.get(field.type_code, Kind.TEXT)


def _read_all(connection: Any, cursor: Any) -> Iterator[Sequence[Sequence[Any]]]:
    yield from fetch_chunks(cursor)
    for _, code, message in connection.show_warnings():
        if int(code) in _INCOMPLETE:
            why = message.decode(errors="replace")
            raise SnapshotError(Fault.REJECTED, f"the database has cut the result short: {why}")


def classify(error: Exception) -> Fault:
    """See `Dialect.classify`."""
    code = error.args[0] if error.args else None
    if code in _TIMEOUTS:
        return Fault.TIMED_OUT
    return Fault.UNAVAILABLE if code in _PASSING else Fault.REJECTED
