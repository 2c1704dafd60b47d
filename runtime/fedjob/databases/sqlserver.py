"""SQL Server, through pymssql. Implements `Dialect`.

It has no read-only transactions, and runs any number of statements as one batch. So the account must lack every
right to write, which the site checks before each query.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from ..api.snapshot_orders import Fault
from ..base.text.formatting import names_text
from .dialect import CONNECT_SECONDS, Kind, Result, SnapshotError, fetch_chunks

if TYPE_CHECKING:
    from sqlalchemy import URL

DRIVER: Final = "mssql+pymssql"

_TIMEOUT: Final = 20003
# A deadlock, a shutdown, a database of Azure that is starting, and a lost connection.
_PASSING: Final = (1205, 6005, 40613, 20004, 20006, 20009, 20017, 20047)
# The account's effective rights on the server, the database, and its schemas, objects, columns and principals.
_RIGHTS: Final = """
SELECT permission_name FROM fn_my_permissions(NULL, 'SERVER')
UNION SELECT permission_name FROM fn_my_permissions(NULL, 'DATABASE')
UNION SELECT permission_name FROM sys.schemas CROSS APPLY fn_my_permissions(QUOTENAME(name), 'SCHEMA')
UNION SELECT permission_name FROM sys.objects
    CROSS APPLY fn_my_permissions(QUOTENAME(SCHEMA_NAME(schema_id)) + '.' + QUOTENAME(name), 'OBJECT')
    WHERE is_ms_shipped = 0 AND NOT (permission_name = 'EXECUTE' AND type = 'FN')
UNION SELECT 'IMPERSONATE' FROM sys.database_principals
    WHERE name <> USER_NAME() AND HAS_PERMS_BY_NAME(QUOTENAME(name), 'USER', 'IMPERSONATE') = 1
UNION SELECT 'IMPERSONATE' FROM sys.server_principals
    WHERE name <> SUSER_NAME() AND HAS_PERMS_BY_NAME(QUOTENAME(name), 'LOGIN', 'IMPERSONATE') = 1"""
_READING_RIGHTS: Final = ("SELECT", "CONNECT", "VIEW ", "SHOWPLAN", "UNMASK")


def configure(url: URL, timeout_seconds: int) -> tuple[URL, dict[str, Any]]:
    """See `Dialect.configure`."""
    return url, {"login_timeout": CONNECT_SECONDS, "timeout": timeout_seconds, "appname": "fedjob"}


def find_excess_rights(connection: Any) -> str:
    """See `Dialect.find_excess_rights`."""
    cursor = connection.cursor()
    cursor.execute(_RIGHTS)
    return explain_rights([right for (right,) in cursor.fetchall()])


def explain_rights(rights: Sequence[str]) -> str:
    """Return which of an account's rights go beyond reading, with the remedy; "" if none does."""
    excess = sorted(right for right in rights if not right.startswith(_READING_RIGHTS))
    if not excess:
        return ""
    return (
        f"the account has {names_text(excess)}, and SQL Server has no read-only transactions; use an account that only "
        "has SELECT"
    )


def run(connection: Any, query: str, timeout_seconds: int) -> Result:  # noqa: ARG001
    """See `Dialect.run`. The driver cancels the query at the time limit, and the transaction is never committed."""
    cursor = connection.cursor()
    cursor.execute(query)
    return Result([(name, Kind.UNTYPED) for name, *_ in cursor.description or ()], _read_only_result(cursor))


def _read_only_result(cursor: Any) -> Iterator[Sequence[Sequence[Any]]]:
    yield from fetch_chunks(cursor)
    if cursor.nextset():
        raise SnapshotError(Fault.REJECTED, "the query has several results, but must be one SELECT")


def classify(error: Exception) -> Fault:
    """See `Dialect.classify`."""
    details = error.args[0] if error.args and isinstance(error.args[0], tuple) else error.args
    code = details[0] if details else None
    if code == _TIMEOUT:
        return Fault.TIMED_OUT
    return Fault.UNAVAILABLE if code in _PASSING else Fault.REJECTED
