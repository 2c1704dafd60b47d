"""The console of a team in a pod: `python -m fedjob_console hub|site SETTINGS`, with the settings as JSON."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys

from pydantic import ValidationError

from fedjob.cluster.client import Where, connected
from fedjob.cluster.errors import ClusterError
from fedjob.errors import ConfigError
from fedjob.telemetry.logs import as_json

from .cluster import create_console
from .serving import serve_team
from .settings import HubConsole, SiteConsole
from .team_login import create_login

log = logging.getLogger("fedjob_console")

_SETTINGS: dict[str, type[HubConsole | SiteConsole]] = {"hub": HubConsole, "site": SiteConsole}
_EXIT_USAGE = 2


def main() -> int:
    """Serve until a signal, and return the exit code."""
    as_json(logging.getLogger())
    if len(sys.argv) != 3 or sys.argv[1] not in _SETTINGS:
        log.error("usage: python -m fedjob_console hub|site SETTINGS")
        return _EXIT_USAGE
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # as PID 1, the process would ignore it
    try:
        asyncio.run(_serve(_SETTINGS[sys.argv[1]].model_validate_json(sys.argv[2])))
    except ValidationError as e:
        first = e.errors()[0]
        log.error("%s: %s", ".".join(map(str, ("console", *first["loc"]))), first["msg"])
    except (ConfigError, ClusterError) as e:
        log.error("%s", e)
    except KeyboardInterrupt:
        return 0
    return _EXIT_USAGE


async def _serve(settings: HubConsole | SiteConsole) -> None:
    login = create_login(settings)
    is_site = isinstance(settings, SiteConsole)
    async with connected(Where()) as cluster:
        title = cluster.namespace if is_site else "Hub"
        console = create_console(cluster, login, title, shows_site=is_site, shows_hub=not is_site)
        await serve_team(console, settings)


if __name__ == "__main__":
    sys.exit(main())
