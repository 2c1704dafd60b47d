"""The connection to a database, and its errors as faults."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import sqlalchemy
from sqlalchemy import URL, exc

from ..api.snapshot_orders import Fault
from ..base.text.sanitize import one_line
from ..errors import ConfigError
from . import mysql, postgresql, sqlite, sqlserver
from .dialect import Dialect, Result, SnapshotError

_DIALECTS: Final[dict[str, Dialect]] = {
    "postgresql": postgresql,
    "postgres": postgresql,
    "mysql": mysql,
    "mariadb": mysql,
    "sqlite": sqlite,
    "mssql": sqlserver,
}
_MESSAGE_BYTES: Final = 1000


@dataclass(frozen=True)
class Connection:
    """An open connection."""

    engine_connection: sqlalchemy.Connection
    dialect: Dialect
    timeout_seconds: int

    def require_safe_account(self) -> None:
        """Raise SnapshotError if a query could change the database with the account's rights."""
        if why := self.dialect.find_excess_rights(self.engine_connection.connection.driver_connection):
            raise SnapshotError(Fault.UNAVAILABLE, why)

    def run(self, query: str) -> Result:
        """Start a query. The connection is good for nothing else afterwards."""
        return self.dialect.run(self.engine_connection.connection.driver_connection, query, self.timeout_seconds)


def parse_url(text: str, password: str | None = None) -> URL:
    """Return a URL with the driver that fedjob uses for its database. Raises ConfigError, which does not quote it."""
    try:
        url = sqlalchemy.make_url(text)
    except exc.ArgumentError, ValueError:
        example = "postgresql://USER:PASSWORD@HOST/DATABASE"
        raise ConfigError(f"not a valid URL; expected {example}, with special characters as %XX") from None
    after_password = text.partition("://")[2].partition(":")[2].partition("@")[2] if url.password is not None else ""
    if "@" in after_password:  # or the rest of the password would pass for the host, which an error shows
        raise ConfigError("the URL has several @; write one in a password as %40")
    if url.get_backend_name() not in _DIALECTS:
        raise ConfigError(f"unknown database {url.get_backend_name()}; expected one of {', '.join(_DIALECTS)}")
    return url.set(drivername=_find_dialect(url).DRIVER, password=password)


@contextlib.contextmanager
def connect(url: URL, timeout_seconds: int) -> Iterator[Connection]:
    """Open a connection. Raises SnapshotError, also for each error of the driver in the block."""
    dialect = _find_dialect(url)
    configured, arguments = dialect.configure(url, timeout_seconds)
    try:
        engine = sqlalchemy.create_engine(configured, connect_args=arguments, poolclass=sqlalchemy.NullPool)
        opened = engine.connect()
    except (exc.SQLAlchemyError, TypeError, ValueError, OSError) as e:  # the others are about options in the URL
        raise SnapshotError(
            Fault.UNAVAILABLE, f"cannot connect to {url.database or 'the database'}: {quote_error(e)}"
        ) from None
    try:
        yield Connection(opened, dialect, timeout_seconds)
    except (exc.DBAPIError, engine.dialect.loaded_dbapi.Error) as e:
        raise _explain(getattr(e, "orig", e), dialect, timeout_seconds) from None
    finally:
        opened.invalidate()  # closing would first roll back, and for that read all remaining rows


def _find_dialect(url: URL) -> Dialect:
    return _DIALECTS[url.get_backend_name()]


def _explain(error: Exception, dialect: Dialect, timeout_seconds: int) -> SnapshotError:
    fault = dialect.classify(error)
    if fault == Fault.TIMED_OUT:
        return describe_timeout(timeout_seconds)
    if fault == Fault.UNAVAILABLE:
        return SnapshotError(fault, f"the database has become unavailable: {quote_error(error)}")
    return SnapshotError(fault, f"the database rejects the query: {quote_error(error)}; it must be one valid SELECT")


def describe_timeout(timeout_seconds: int) -> SnapshotError:
    """Return the error of a query that has taken too long."""
    fix = "make it faster, or raise database.timeoutSeconds in the site's policy"
    return SnapshotError(Fault.TIMED_OUT, f"the query was stopped at its time limit of {timeout_seconds} s; {fix}")


def quote_error(error: Exception) -> str:
    """Return the message of a driver's error on one line."""
    return one_line(" ".join(str(getattr(error, "orig", error)).split()), _MESSAGE_BYTES)
