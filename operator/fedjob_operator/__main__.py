"""Entry point of the operator, `python -m fedjob_operator`: the hub's program, or that of a site in another cluster."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import signal
import sys
from collections.abc import Sequence

from fedjob.base import open_files
from fedjob.base.environment import ensure_home

if __name__ == "__main__":
    gc.disable()  # during the imports, see `fedjob.base.imports`
    ensure_home()

import uvloop

from fedjob.telemetry.logs import as_json

from . import hub, site
from .ca.pki import NoAuthorityError
from .kube.backend import KubernetesBackend
from .kube.certificate_secret import UnknownFormatError
from .kube.cluster import ApiError
from .kube.lease import LeadershipLost
from .options import read
from .replica import Replica
from .settings import HUB, Ports, Settings
from .telemetry.metrics import Metrics

log = logging.getLogger("fedjob_operator")

EXIT_LOST = 3  # lost the lease: another replica may lead


def main(arguments: Sequence[str] | None = None) -> int:
    """Run until a signal or a fatal error. Return the exit code."""
    settings, ports, kubeconfig = read(sys.argv[1:] if arguments is None else arguments)
    _log_as_json()
    open_files.raise_limit()
    if kubeconfig:
        os.environ["KUBECONFIG"] = kubeconfig  # kopf reads its credentials from there
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(_run(settings, ports, kubeconfig))
    except LeadershipLost as e:
        log.error("leadership lost; exiting", extra={"why": str(e)})
        return EXIT_LOST
    except ApiError as e:
        log.error("API request failed; exiting", extra={"error": str(e)})
        return 1
    except UnknownFormatError as e:
        log.error("cannot read the site's identity; exiting", extra={"error": str(e)})
        return 1
    except NoAuthorityError as e:
        log.error("no usable certificate authority; exiting", extra={"error": str(e)})
        return 1
    return 0


async def _run(settings: Settings, ports: Ports, kubeconfig: str) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    metrics = Metrics()
    replica = Replica(settings, metrics, KubernetesBackend(settings, metrics, kubeconfig))
    if HUB in settings.controllers:
        program = hub.program(replica, ports)
    else:
        program = site.program(replica, site.link_to_hub(replica))
    await replica.run(program, stop, ports.metrics)


def _log_as_json() -> None:
    root = logging.getLogger()
    root.setLevel(logging.INFO)
    as_json(root)
    for noisy in ("kopf", "aiohttp.access"):
        logging.getLogger(noisy).setLevel(logging.WARNING)
    with contextlib.suppress(AttributeError):
        logging.getLogger("kopf.objects").propagate = False


if __name__ == "__main__":
    gc.freeze()
    gc.enable()
    sys.exit(main())
