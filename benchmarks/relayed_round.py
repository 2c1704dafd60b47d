"""A round of a client that has no network but the relay of a site on one machine, against a direct client's."""

from __future__ import annotations

import asyncio
import contextlib
import os
import statistics
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import ours
from far_loopback import NoLinkError, far_loopback
from figure import Figure, Settings, size_text, spread
from folders import emptied, lightened
from high_latency import DEFAULT, link_text
from marks import marks
from processes import contained, start
from usage import watched

from fedjob import jobfile
from fedjob.api import config
from fedjob.local import processes
from fedjob.local.child import SERVER, Process
from fedjob.local.run import Run
from fedjob.local.scripts import Scripts
from fedjob_site.engines.engine import Invocation
from fedjob_site.launcher import supervisor
from fedjob_site.launcher.relay import Route
from fedjob_site.launcher.supervised import Supervised

GOAL = 1.15
_PAIRS = 2
_ROUNDS = 4  # of which the first warms up, and the last has no successor to end it
_WITHOUT_NETWORK = ("unshare", "--net", "sh", "-c", 'ip link set lo up && cd "$0" && exec "$@"')


def measure(settings: Settings) -> Figure:
    """Run direct and relayed jobs in turns, over loopback and over the far link. Raises NoLinkError or MeasureError."""
    if os.geteuid() != 0:
        raise NoLinkError("needs root")
    near = _compare(settings, "loopback")
    with far_loopback(replace(DEFAULT, round_trip_seconds=settings.round_trip_seconds), settings.seed):
        far = _compare(settings, link_text(settings))
    return replace(
        near, detail={"size": size_text(settings.model), "near": near.detail, "far": far.detail}, further=[far]
    )


def _compare(settings: Settings, link: str) -> Figure:
    job = ours.large(settings.model, 1, _ROUNDS)
    job = replace(job, work=replace(job.work, seconds=10 * job.work.seconds), offered=False)
    seconds: dict[str, list[float]] = {"direct": [], "relayed": []}
    for _ in range(min(_PAIRS, settings.transfers)):
        for way, found in seconds.items():
            with running(settings.folder / "relay", job, is_relayed=way == "relayed") as run:
                run.until("received", _ROUNDS - 1)
            found += run.marks.round_seconds(1)[1:]
            lightened(settings.folder / "relay")
    ratio = round(statistics.median(seconds["relayed"]) / statistics.median(seconds["direct"]), 2)
    title = f"round through a machine's relay, {size_text(settings.model)}, {link}"
    detail = {"link": link, "ratio": ratio, **{way: spread(found) for way, found in seconds.items()}}
    return Figure(title, ratio, "× a direct one", f"≤ {GOAL:g}", ratio <= GOAL, detail=detail)


@contextlib.contextmanager
def running(folder: Path, job: ours.Job, *, is_relayed: bool) -> Iterator[ours.Running]:
    """Start the processes of a job as `fedjob run` would."""
    with marks(emptied(folder)) as seen:
        run = Run(jobfile.load(ours.write(folder, job, seen)), folder / "run", folder, {})
        with (
            processes.prepared(run, Scripts(in_place=True), resume=False),
            contained(),
            watched(ours.role, 0.5) as usage,
        ):
            began = time.monotonic()
            started = {}
            for name, process in run.processes.items():
                if is_relayed and name != SERVER:
                    _supervise(process, run.keys / f"{name}.json", folder / f"{name}.log")
                else:
                    log = folder / f"{name}.log"
                    started[name] = start(process.command, log, cwd=process.directory, env=process.environment)
            yield ours.Running(job, started[SERVER], folder / "server.log", began, seen, usage)


def _supervise(client: Process, config_file: Path, log: Path) -> None:
    """Start a client as the launcher starts a container, but in nothing else than an empty network namespace."""
    folder = config_file.with_suffix(".pod")
    socket_file, route_file = folder / supervisor.SOCKET_FILE, folder / "hub.json"
    socket_file.parent.mkdir(parents=True)
    site = config.read_site(str(config_file))
    route_file.write_bytes(Route(site.server).to_json())
    config.write(config_file, site.model_copy(update={"relay": socket_file}))
    invocation = Invocation((*_WITHOUT_NETWORK, str(client.directory), *client.command), client.environment)
    asyncio.run(Supervised(folder).start(invocation, 1, log, route_file))
