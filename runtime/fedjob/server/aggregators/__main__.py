"""An aggregator's process: `python -m fedjob.server.aggregators CONFIG SERVER NUMBER`.

CONFIG is that of a server, SERVER its host:port. The process runs until it is stopped.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import shutil
import signal
import sys
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path

if __name__ == "__main__":
    gc.disable()  # during the imports, see `imports`

from ...algorithms import WORKFLOWS
from ...api.config import ServerConfig, read_server, tune_malloc
from ...base import open_files
from ...base.files import make_folder
from ...model.task_kinds import OFFER
from ...telemetry import logs
from ...transport.objects.disk_space import DELTAS_FOLDER
from ...transport.wire import server
from ...transport.wire.calls import OpenCalls
from ...trust.security.cert_watcher import CertWatcher
from ...trust.security.handshake_log import log_refusals
from ...trust.security.spiffe import Identity, spiffe
from .. import EXIT_INTERRUPTED, EXIT_SOFTWARE
from . import sums
from .relayed_base import relay_bundles
from .service import AggregatorService
from .spool import Spool
from .uplink import Uplink

log = logging.getLogger("fedjob.server")


def main() -> None:
    """Run the aggregator that the command line describes."""
    gc.freeze()
    gc.enable()
    log_refusals(log)
    tune_malloc()
    open_files.raise_limit()
    logs.as_text(logging.INFO, "%(asctime)s %(levelname)s %(message)s")
    threading.excepthook = _crash
    path, address, number = sys.argv[1:]
    asyncio.run(_run(read_server(Path(path)), address, int(number)))


def _crash(failure: threading.ExceptHookArgs) -> None:
    """End the process with a thread: the server would wait for its work in vain."""
    log.error("the aggregator crashed; it may be restarted", exc_info=failure.exc_value)
    os._exit(EXIT_SOFTWARE)


def _stop(state: Path) -> None:
    """End the process at once: it has nothing to save, and no later process can use its deltas."""
    shutil.rmtree(state / DELTAS_FOLDER, ignore_errors=True)
    os._exit(EXIT_INTERRUPTED)


async def _run(config: ServerConfig, address: str, number: int) -> None:
    spec, job = config.job.spec, config.job.metadata
    if config.log == "json":
        logs.as_json(logging.getLogger(), lambda: {"job": job.name, "namespace": job.namespace, "aggregator": number})
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, _stop, config.state)
    make_folder(config.state)
    watcher = CertWatcher(config.tls, Identity(config.trust_domain, config.uid, None))
    uplink = Uplink(address, number, watcher.current)
    sites = [site for site, at in spec.aggregator_of.items() if at == number]
    spool = Spool(config.state, sites, {OFFER.name: OFFER, **WORKFLOWS[spec.workflow.type].task_kinds}, uplink)
    service = AggregatorService(spool, uplink, config.uid, config.trust_domain, relay_bundles(config, uplink))
    calls, loop = OpenCalls(), asyncio.get_running_loop()

    def revoke(revoked: Sequence[str]) -> None:
        peers = [spiffe(Identity(config.trust_domain, config.uid, site)) for site in revoked]
        loop.call_soon_threadsafe(calls.revoke, peers)

    grpc_server, port = await server.serve(service, config.listen, watcher.current(), watcher.current, calls=calls)
    log.info("aggregator %d of job %s, for %s to %s: listening on port %d", number, job.name, sites[0], sites[-1], port)
    threading.Thread(target=uplink.run, args=(partial(sums.fill, spool), revoke), name="uplink", daemon=True).start()
    await grpc_server.wait_for_termination()


if __name__ == "__main__":
    main()
