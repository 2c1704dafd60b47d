"""Sites that share one far link to the chart's gateway: their share of the link, and the memory of their server."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import ours
from far_loopback import NoLinkError, far_loopback
from figure import Figure, Settings, mib, size_text
from folders import ROOT, emptied, lightened
from high_latency import DEFAULT, GOAL_SHARE, link_text, timed, waiting_job
from marks import marks
from memory import GOAL_SERVER_BYTES
from peers import START_SECONDS
from processes import await_port, contained, start
from usage import watched

from fedjob import jobfile
from fedjob.api import config
from fedjob.local import processes
from fedjob.local.child import SERVER
from fedjob.local.run import Run
from fedjob.local.scripts import Scripts
from fedjob.trust.security import certificates

sys.path.append(str(ROOT / "tests"))  # the DNS server is that of the tests

from harness.gateway.dns import Names

_CONFIG = ROOT / "charts/fedjob/files/gateway.cfg"
_GATEWAY, _SERVER, _PORT = "127.0.0.1", "127.0.0.2", 8443  # only the gateway's address is behind the link
_SERVICE, _DOMAIN = "fj-benchmark.default", "hub.test"
_NAME = f"{_SERVICE}.jobs.{_DOMAIN}"


def measure(settings: Settings) -> Figure:
    """Return the share of the link that the sites' uploads use together."""
    found = _round(settings, settings.folder / "gateway", *settings.gateway_job)
    share = found["upload"]["share"]
    title = f"{found['sites']} uploads of {found['size']} through the gateway, {link_text(settings)}"
    remarks = [
        f"{found['buffers']} buffers; steady {found['upload']['steady_share']:g}; downloads {found['download']['share']:g}"
    ]
    return Figure(title, share, "of the link", f"≥ {GOAL_SHARE:g}", share >= GOAL_SHARE, detail=found, remarks=remarks)


def measure_memory(settings: Settings) -> Figure:
    """Return the server's peak memory in a round of many such sites."""
    found = _round(settings, settings.folder / "remote-sites", *settings.remote_job)
    peak, goal = found["server_peak_mib"], mib(GOAL_SERVER_BYTES)
    title = f"server memory, {found['sites']} remote sites, {found['size']} model"
    return Figure(title, peak, "MiB", f"≤ {goal:g} MiB", peak <= goal, detail=found)


def _round(settings: Settings, folder: Path, size: int, sites: int) -> dict[str, Any]:
    """Let all sites download together, then upload together. Raises NoLinkError or MeasureError."""
    conditions = replace(DEFAULT, round_trip_seconds=settings.round_trip_seconds)
    if settings.buffers:
        conditions = replace(conditions, send_bytes=settings.buffers, receive_bytes=settings.buffers)
    job = waiting_job(settings, size, sites)
    with far_loopback(conditions, settings.seed) as link, _running(folder, job) as run:
        download, upload = timed(run, link, "receive", 0), timed(run, link, "send", 0)
        run.until("ready", 1)  # the peak includes the mean
    lightened(folder)
    return {
        "size": size_text(size),
        "sites": sites,
        "buffers": size_text(settings.buffers) if settings.buffers else "default",
        "download": download,
        "upload": upload,
        "server_peak_mib": mib(run.usage.peak("server")),
        "usage": run.usage.summary(),
    }


@contextlib.contextmanager
def _running(folder: Path, job: ours.Job) -> Iterator[ours.Running]:
    """Start the gateway, and the processes of a job as `fedjob run` would."""
    with marks(emptied(folder)) as seen:
        run = Run(jobfile.load(ours.write(folder, job, seen)), folder / "run", folder, {})
        with (
            processes.prepared(run, Scripts(in_place=True), resume=False),
            contained(),
            _gateway(folder),
            watched(_role, 0.1) as usage,
        ):
            _readdress(run)
            began = time.monotonic()
            started = {
                name: start(p.command, folder / f"{name}.log", cwd=p.directory, env=p.environment)
                for name, p in run.processes.items()
            }
            yield ours.Running(job, started[SERVER], folder / "server.log", began, seen, usage)


def _readdress(run: Run) -> None:
    """Put the server behind the gateway. Its new name needs a new certificate, and thus a new authority."""
    now, lifetime = datetime.now(UTC), timedelta(days=1)
    authority = certificates.create_authority(run.uid, now=now, lifetime=lifetime)
    for name in run.processes:
        path = run.keys / f"{name}.json"
        if name == SERVER:
            keys = certificates.issue(authority, authority.server(), now=now, lifetime=lifetime, dns_names=[_NAME])
            changes = {"listen": f"{_SERVER}:{_PORT}"}
            config.write(path, config.read_server(path).model_copy(update=changes))
        else:
            keys = certificates.issue(authority, authority.site(name), now=now, lifetime=lifetime)
            changes = {"server": f"{_GATEWAY}:{_PORT}", "server_name": _NAME}
            config.write(path, config.read_site(path).model_copy(update=changes))
        shutil.rmtree(run.keys / name)
        processes.write_keys(keys, run.keys / name)


@contextlib.contextmanager
def _gateway(folder: Path) -> Iterator[None]:
    """Start HAProxy as the chart does, but with a DNS server of its own, inside a `contained` block."""
    if not (haproxy := shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")):
        raise NoLinkError("needs haproxy")
    variables = {
        "LISTEN_IP": _GATEWAY,
        "TRUST_DOMAIN": _DOMAIN,
        "CLUSTER_DOMAIN": "cluster.local",
        "SERVICE_CIDRS": f"{_SERVER}/32",
        "OPERATOR": "absent.cluster.local",
    }
    file, log = folder / _CONFIG.name, folder / "gateway.log"
    with Names(_SERVER) as names:
        names.records[f"{_SERVICE}.svc.cluster.local"] = [_SERVER]
        text = _CONFIG.read_text(encoding="utf-8")
        file.write_text(text.replace("parse-resolv-conf", f"nameserver own {_SERVER}:{names.port}"), encoding="utf-8")
        await_port(_PORT, start([haproxy, "-db", "-f", file], log, cwd=folder, env=variables), log, START_SECONDS)
        yield


def _role(command: str, variables: dict[str, str]) -> str:
    return "gateway" if _CONFIG.name in command else ours.role(command, variables)
