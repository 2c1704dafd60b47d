"""A site's database, and the query by which a job selects its rows there."""

import hashlib
import re
from collections.abc import Iterator
from typing import Annotated, Final
from urllib.parse import parse_qsl, unquote, urlsplit

from pydantic import Field

from fedjob.api.limits import QUERY_CHARACTERS
from fedjob.api.v1alpha1.fields import Broken, ByteCount, DnsName, Part
from fedjob.api.v1alpha1.names import is_own

QUERY_FILE_SUFFIX: Final = ".sql"
PASSWORD_KEY: Final = "password"
PASSWORD_PARAMETER: Final = "(?i)[?&](password|passwd|pwd)="
DEFAULT_PORTS: Final = {"postgresql": 5432, "mysql": 3306, "mariadb": 3306, "mssql": 1433}

_SERVER_URL: Final = (
    rf"({'|'.join(DEFAULT_PORTS)})://([^:@/?#\s]+@)?([A-Za-z0-9_.-]*|\[[0-9a-fA-F:]+\])(:[1-9][0-9]{{0,4}})?"
    r"/[^:@/?#\s]+(\?[^#\s]*)?"
)
_FILE_URL: Final = r"sqlite:///[A-Za-z0-9_-][A-Za-z0-9_.-]*(/[A-Za-z0-9_-][A-Za-z0-9_.-]*)*"

Query = Annotated[
    str,
    Field(min_length=1, max_length=QUERY_CHARACTERS.value, pattern=r"^[^\x00]*$", title="text without NUL characters"),
]


def names_file(query: str) -> bool:
    """Return whether the value of a job's query is the name of a file."""
    return query.endswith(QUERY_FILE_SUFFIX) and "\n" not in query


def digest_query(query: str) -> str:
    """Return the SHA-256 of a query's text."""
    return hashlib.sha256(query.encode()).hexdigest()


class QueryLimits(Part):
    """Bounds of one query."""

    timeout_seconds: int = Field(
        default=1800, ge=1, le=21_600, description="Longest time for a query, until its last row has arrived."
    )
    max_rows: int = Field(default=50_000_000, ge=1, le=2**53, description="Most rows of a query's result.")
    max_bytes: ByteCount = Field(default="5Gi", description="Largest size of a query's result, before compression.")


class Database(QueryLimits):
    """A database on which the site runs the query of a job. Scripts get only its result."""

    url: str = Field(
        max_length=1024,
        pattern=f"^({_SERVER_URL}|{_FILE_URL})$",
        title="postgresql://USER@HOST[:PORT]/DATABASE without a password, the same with mysql, mariadb or mssql, or "
        "sqlite:///FILE",
        description="Address of the database, such as postgresql://fedjob@db.example.org/omop?sslmode=require. The "
        "file of sqlite:///FILE is in the entry's claim.",
    )
    password_secret: DnsName | None = Field(
        default=None,
        description=f"Secret in the policy's namespace with the password, under the key {PASSWORD_KEY}. No job may "
        "use it. Default: no password.",
    )

    @property
    def is_file(self) -> bool:
        """Whether the database is a file of SQLite."""
        return self.url.startswith("sqlite:")

    @property
    def limits(self) -> QueryLimits:
        """Only the bounds of a query."""
        return QueryLimits(**{field: getattr(self, field) for field in QueryLimits.model_fields})

    @property
    def port(self) -> int:
        """The port of the database's server."""
        parts = urlsplit(self.url)
        return parts.port or DEFAULT_PORTS[parts.scheme]

    @property
    def file(self) -> str:
        """The path of SQLite's file, below the entry's folder."""
        return self.url.removeprefix("sqlite:///")

    @property
    def address(self) -> str:
        """The server and the database's name, which are the same whatever the account."""
        parts = urlsplit(self.url)
        options = dict(parse_qsl(parts.query))
        host = options.get("host", parts.hostname or "").lower().rstrip(".")
        return f"{host}:{options.get('port', self.port)}/{options.get('dbname', unquote(parts.path[1:]))}"

    def _broken_rules(self) -> Iterator[Broken]:
        if re.search(PASSWORD_PARAMETER, self.url):
            yield Broken(("url",), None, "a URL without a password; put that into the Secret of passwordSecret")
        if self.password_secret is not None and is_own(self.password_secret):
            yield Broken(("passwordSecret",), self.password_secret, "another Secret than one of fedjob's own")
        try:
            urlsplit(self.url).port  # noqa: B018 - reading it checks it
        except ValueError:
            yield Broken(("url",), self.url, "a valid host, and a port of at most 65535")
