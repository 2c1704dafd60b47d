"""Real servers of PostgreSQL and MariaDB from Debian's packages, and a file of SQLite, behind one interface."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import sqlalchemy

from harness.patience import wait_until

EXAMPLE = Path(__file__).parents[2] / "examples" / "omop"
READER, WRITER = "reader", "writer"
PASSWORD = "k3y@/%€word"  # that of both accounts, with characters that a URL must escape

_AS_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups") if os.geteuid() == 0 else ()
_ACCOUNTS = {
    "postgresql": (
        f"CREATE USER {READER} PASSWORD '{PASSWORD}' IN ROLE pg_read_all_data",
        f"CREATE USER {WRITER} PASSWORD '{PASSWORD}' IN ROLE pg_read_all_data, pg_write_all_data",
        f"GRANT CREATE ON SCHEMA public TO {WRITER}",
    ),
    "mariadb": (
        "DELETE FROM mysql.global_priv WHERE user = ''",
        "FLUSH PRIVILEGES",
        f"GRANT SELECT ON omop.* TO {READER} IDENTIFIED BY '{PASSWORD}'",
        f"GRANT ALL ON *.* TO {WRITER} IDENTIFIED BY '{PASSWORD}'",
    ),
}


@dataclass
class Database:
    """A database named omop. enter: the prefix of a command that runs in the server's network."""

    kind: str
    folder: Path
    host: str = "127.0.0.1"
    port: int = 0
    enter: Sequence[str] = ()
    _process: subprocess.Popen[bytes] | None = field(default=None, init=False)

    @property
    def owner_url(self) -> str:
        """SQLAlchemy's URL for the owner. A server's Unix socket works from every network."""
        return {
            "postgresql": f"postgresql+psycopg://postgres@/omop?host={self.folder}&port={self.port}",
            "mariadb": f"mariadb+pymysql://root@/omop?unix_socket={self.folder}/socket",
            "sqlite": f"sqlite:///{self.folder}/omop.db",
        }[self.kind]

    def url(self, account: str = READER, *, has_password: bool = True) -> str:
        """Return the URL that a user writes."""
        if self.kind == "sqlite":
            return self.owner_url
        password = f":{quote(PASSWORD, safe='')}" if has_password else ""
        return f"{self.kind}://{account}{password}@{self.host}:{self.port}/omop"

    def execute(self, *statements: str) -> list[tuple[Any, ...]]:
        """Run statements as the owner, and return the rows of the last."""
        return _execute(self.owner_url, statements)

    def invent_patients(self, seed: int) -> None:
        """Create the tables of the example."""
        subprocess.run([sys.executable, EXAMPLE / "create_database.py", self.owner_url, f"--seed={seed}"], check=True)

    def start(self) -> None:
        """Start the server, and wait until it answers."""
        data = self.folder / "data"
        if self.kind == "postgresql":
            places = "-D", data, "-k", self.folder, "-h", self.host, "-p", str(self.port)
            command = [_find_postgresql() / "postgres", *places, "-c", "fsync=off"]
        else:
            places = f"--socket={self.folder}/socket", f"--bind-address={self.host}", f"--port={self.port}"
            command = [_find("mariadbd"), *_mariadb_options(data), *places, "--character-set-server=utf8mb4"]
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen([*self.enter, *_AS_NOBODY, *command], cwd="/", stdout=log, stderr=log)
        wait_until(self._is_ready)

    def stop(self) -> None:
        """End all sessions and the server."""
        if self._process is not None:
            self._process.send_signal(signal.SIGINT if self.kind == "postgresql" else signal.SIGTERM)
            self._process.wait()

    def _is_ready(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, (self.folder / "log").read_text()
        with contextlib.suppress(sqlalchemy.exc.OperationalError):
            return bool(_execute(_name_system_database(self), ["SELECT 1"]))
        return False


@contextlib.contextmanager
def running(kind: str, host: str = "127.0.0.1", enter: Sequence[str] = ()) -> Iterator[Database]:
    """Yield an empty database with both accounts. Skips the test if its server is not installed."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # a socket's path must be short
        database = Database(kind, Path(name), host, _find_free_port(), enter)
        if kind == "sqlite":
            yield database
            return
        _initialize(database)
        try:
            database.start()
            _execute(_name_system_database(database), ["CREATE DATABASE omop"])
            database.execute(*_ACCOUNTS[kind])
            yield database
        finally:
            database.stop()


def _initialize(database: Database) -> None:
    data = database.folder / "data"
    if _AS_NOBODY:
        shutil.chown(database.folder, "nobody")
    if database.kind == "postgresql":
        options = "--username=postgres", "--auth-local=trust", "--encoding=UTF8", "--locale=C", "--no-sync"
        command = [_find_postgresql() / "initdb", data, *options]
    else:
        command = [_find("mariadb-install-db"), *_mariadb_options(data), "--auth-root-authentication-method=normal"]
    subprocess.run([*_AS_NOBODY, *command], cwd="/", capture_output=True, check=True)
    if database.kind == "postgresql":
        (data / "pg_hba.conf").write_text("local all all trust\nhost all all all scram-sha-256\n")


def _mariadb_options(data: Path) -> tuple[str, ...]:
    return "--no-defaults", f"--datadir={data}", "--skip-name-resolve", "--innodb-log-file-size=16M"


def _name_system_database(database: Database) -> str:
    return database.owner_url.replace("/omop?", "/postgres?" if database.kind == "postgresql" else "/mysql?")


def _execute(url: str, statements: Sequence[str]) -> list[tuple[Any, ...]]:
    engine = sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, isolation_level="AUTOCOMMIT")
    with engine.connect().execution_options(no_parameters=True) as connection:
        *_, last = [connection.exec_driver_sql(statement) for statement in statements]
        return list(map(tuple, last)) if last.returns_rows else []


def _find_postgresql() -> Path:
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return Path(found[-1] if found else _find("initdb")).parent


def _find(program: str) -> str:
    found = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        pytest.skip(f"{program} is missing; run hack/packages databases")
    return found


def _find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])
