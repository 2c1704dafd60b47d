"""PostgreSQL, through psycopg. Implements `Dialect`."""

from __future__ import annotations

import ssl
from itertools import batched
from typing import TYPE_CHECKING, Any, Final

from ..api.snapshot_orders import Fault
from .dialect import CHUNK_ROWS, CONNECT_SECONDS, Kind, Result

if TYPE_CHECKING:
    from sqlalchemy import URL

DRIVER: Final = "postgresql+psycopg"

_KINDS: Final = {
    **dict.fromkeys(("int2", "int4", "int8"), Kind.INTEGER),
    **dict.fromkeys(("float4", "float8"), Kind.FLOAT),
    "numeric": Kind.DECIMAL,
    "bool": Kind.BOOLEAN,
    "date": Kind.DATE,
    "timestamp": Kind.TIMESTAMP,
    "timestamptz": Kind.INSTANT,
}
_QUERY_CANCELED: Final = "57014"
# A lost connection, a conflict with a replica's recovery or a deadlock, too many connections, and a shutdown.
_PASSING_STATES: Final = ("08", "40", "53300", "57P")
# These can write files, or start a session that is not read-only.
_HAS_EXCESS_RIGHTS: Final = """
SELECT bool_or(rolsuper OR rolname IN ('pg_write_server_files', 'pg_execute_server_program', 'pg_signal_backend'))
FROM pg_roles WHERE pg_has_role(oid, 'MEMBER')"""


def configure(url: URL, timeout_seconds: int) -> tuple[URL, dict[str, Any]]:  # noqa: ARG001
    """See `Dialect.configure`."""
    # The OpenSSL in the driver's wheel does not know where the system keeps its certificates.
    if url.query.get("sslrootcert") == "system" and (roots := ssl.get_default_verify_paths().cafile):
        url = url.set(query={"sslmode": "verify-full", **url.query, "sslrootcert": roots})
    keepalives = {"keepalives_idle": 30, "keepalives_interval": 10, "keepalives_count": 6}
    return url, {
        "connect_timeout": CONNECT_SECONDS,
        "client_encoding": "utf8",
        "application_name": "fedjob",
        **keepalives,
    }


def find_excess_rights(connection: Any) -> str:
    """See `Dialect.find_excess_rights`."""
    (has_excess_rights,) = connection.execute(_HAS_EXCESS_RIGHTS).fetchone()
    if not has_excess_rights:
        return ""
    return (
        "the account is a superuser, or may write the server's files or end its sessions, which no read-only "
        "transaction prevents; use an account that only has SELECT"
    )


def run(connection: Any, query: str, timeout_seconds: int) -> Result:
    """See `Dialect.run`."""
    connection.rollback()
    connection.execute("SET TRANSACTION READ ONLY")
    connection.execute(f"SET LOCAL statement_timeout = {timeout_seconds * 1000}")
    connection.execute("SET LOCAL DateStyle = ISO")
    connection.execute("SET LOCAL extra_float_digits = 3")
    connection.execute("SET LOCAL synchronize_seqscans = off")  # or a large table would start at another row each time

    # The server declares a cursor only for a single SELECT. It describes the columns, and computes no row.
    with connection.cursor("cohort") as declared:
        declared.execute(query)
        described = [(column.name, column.type_code) for column in declared.description or ()]

    # A stream lets the server work while this process converts, which fetching from the cursor would not.
    cursor = connection.cursor()
    types = cursor.adapters.types
    text_loader = cursor.adapters.get_loader(types["text"].oid, cursor.format)
    for _, oid in described:
        cursor.adapters.register_loader(oid, text_loader)
    kinds = {types[name].oid: kind for name, kind in _KINDS.items()}
    columns = [(name, kinds.get(oid, Kind.TEXT)) for name, oid in described]
    return Result(columns, batched(cursor.stream(query, size=CHUNK_ROWS), CHUNK_ROWS, strict=False))


def classify(error: Exception) -> Fault:
    """See `Dialect.classify`."""
    state = getattr(error, "sqlstate", None)
    if state == _QUERY_CANCELED:
        return Fault.TIMED_OUT
    return Fault.UNAVAILABLE if state is None or state.startswith(_PASSING_STATES) else Fault.REJECTED
