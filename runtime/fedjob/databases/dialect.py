"""What differs between databases, and the result of a query as each of them delivers it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, Protocol

from ..api.snapshot_orders import Fault
from ..errors import ConfigError

if TYPE_CHECKING:
    from sqlalchemy import URL

CHUNK_ROWS: Final = 500  # few enough that rows with long texts fit in memory
CONNECT_SECONDS: Final = 20


class SnapshotError(ConfigError):
    """A snapshot cannot be taken. The message may quote values of the database, so it stays at the site."""

    def __init__(self, fault: Fault, message: str) -> None:
        super().__init__(message)
        self.fault = fault


class Kind(Enum):
    """The type of a column. Drivers deliver its values as text, except for the last two kinds."""

    TEXT = auto()
    INTEGER = auto()
    UNSIGNED = auto()
    FLOAT = auto()
    DECIMAL = auto()
    BOOLEAN = auto()
    DATE = auto()
    TIMESTAMP = auto()
    INSTANT = auto()  # a timestamp with its offset from UTC
    BITS = auto()  # an integer, as bytes
    UNTYPED = auto()  # Python's objects, whose type may differ from row to row


@dataclass(frozen=True)
class Result:
    """A query that runs. columns: their names and kinds. chunks: of at most `CHUNK_ROWS` rows.

    close: releases what would outlast the connection if the rows are abandoned.
    """

    columns: Sequence[tuple[str, Kind]]
    chunks: Iterable[Sequence[Sequence[Any]]]
    close: Callable[[], None] = lambda: None


class Dialect(Protocol):
    """The module of one database. connection: that of its driver, whose errors the functions raise."""

    @property
    def DRIVER(self) -> str:  # noqa: N802 - a module's constant
        """SQLAlchemy's name of the dialect and its driver."""

    def configure(self, url: URL, timeout_seconds: int) -> tuple[URL, dict[str, Any]]:
        """Return the URL to connect to, and further arguments of the driver."""

    def find_excess_rights(self, connection: Any) -> str:
        """Return how the account could change the database despite `run`, with the remedy; "" if it cannot."""

    def run(self, connection: Any, query: str, timeout_seconds: int) -> Result:
        """Start a query, which the database holds to one statement that only reads, and to the time limit."""

    def classify(self, error: Exception) -> Fault:
        """Return the fault behind an error that the driver has raised during a query."""


def fetch_chunks(cursor: Any) -> Iterator[Sequence[Sequence[Any]]]:
    """Yield the remaining rows of a driver's cursor."""
    while chunk := cursor.fetchmany(CHUNK_ROWS):
        yield chunk
