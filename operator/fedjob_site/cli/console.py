"""The web console of a site on one machine. `python -m fedjob_site.cli.console HOME` serves it to the site's team."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

from fedjob.cluster.errors import ClusterError
from fedjob.errors import ConfigError, FedJobError
from fedjob.jobfile import JobFileError
from fedjob.telemetry.logs import as_json
from fedjob_console import inbox
from fedjob_console.login import LinkLogin, Login
from fedjob_console.problems import Problem
from fedjob_console.server import ConsoleServer
from fedjob_console.serving import create_tls, serve_on_loopback, serve_team
from fedjob_console.sessions import Person
from fedjob_console.settings import SiteConsole
from fedjob_console.site_pages import SitePages
from fedjob_console.team_login import create_login
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError

from ..home import Home
from ..store.database import Database
from .approvals import MachineSite, write_command
from .status_report import find_site_name

log = logging.getLogger("fedjob_site.console")


@dataclass
class _MachineSource:
    """Implements `SiteSource`."""

    site: MachineSite
    _entries: dict[str, inbox.Entry] = field(default_factory=dict)  # by UID
    _version: int = 0

    async def list_entries(self) -> Collection[inbox.Entry]:
        database, kind = self.site.database, names.SITE_JOB.name
        version = database.version()
        changed = database.changed_since(self._version, kind)
        self._entries |= {raw["metadata"]["uid"]: inbox.create_entry(raw) for raw in changed}
        self._entries = {uid: self._entries[uid] for uid in database.list_uids(kind) if uid in self._entries}
        self._version = version
        return self._entries.values()


def _create_console(home: Home, database: Database, login: Login) -> ConsoleServer:
    pages = SitePages(_MachineSource(MachineSite(home, database)))
    return ConsoleServer(login, find_site_name(database), pages.list_routes(), _explain)


async def _explain(error: Exception) -> Problem | None:
    if not isinstance(error, ApiError | ClusterError | FedJobError | JobFileError | OSError):
        return None
    advice = "Try again in a minute. If this lasts, send the details below to the site's administrator."
    return Problem(503, "The site's files cannot be used", advice, str(error))


async def serve_account(home: Home, port: int) -> None:
    """Serve on loopback, with the rights of the site's account. Raises ConfigError and StateError."""
    with contextlib.closing(home.open_database()) as database:
        person = Person(await MachineSite(home, database).look_up_user())
        login = LinkLogin(person, write_command(home, "console"))
        await serve_on_loopback(_create_console(home, database, login), login, port)


def check_files(settings: SiteConsole) -> None:
    """Raise ConfigError if a file that the settings name cannot be used."""
    create_login(settings)
    create_tls(settings)


async def _serve_team(home: Home) -> None:
    settings = home.read_config().file.console
    if settings is None:
        raise ConfigError("site.yaml has no section console")
    with contextlib.closing(home.open_database()) as database:
        serving = asyncio.create_task(serve_team(_create_console(home, database, create_login(settings)), settings))
        asyncio.get_running_loop().add_reader(sys.stdin, serving.cancel)  # the service has ended
        with contextlib.suppress(asyncio.CancelledError):
            await serving


def main(home: Home) -> int:
    """Serve until the standard input closes, and return the exit code."""
    as_json(logging.getLogger())
    try:
        asyncio.run(_serve_team(home))
    except (FedJobError, JobFileError, ApiError, OSError) as e:
        log.error("cannot run the console: %s", e)
        return 1
    except KeyboardInterrupt:
        pass
    return 0


if __name__ == "__main__":
    sys.exit(main(Home(Path(sys.argv[1]))))
