"""Two networks that a workflow must not tell apart: `testing.run`, and the same over real gRPC and mTLS on loopback."""

from __future__ import annotations

import asyncio
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fedjob import testing
from fedjob.api import Acceptance, Exchange, Workflow
from fedjob.api.config import SiteConfig, exchanged, write
from fedjob.api.result import JobResult
from fedjob.client.client import Client
from fedjob.cluster import events
from fedjob.cluster.printer import Printer
from fedjob.local.simulation.server import NoSync
from fedjob.model import FLModel
from fedjob.server import runner
from fedjob.server.job_run import algorithm_of, limits_of, new_run
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.servicer import JobService
from fedjob.telemetry.events import to_all, values_file
from fedjob.transport.objects.windows import Windows
from fedjob.transport.wire import server as grpc_server
from fedjob.transport.wire.server import Service
from fedjob.trust.security import certificates, spiffe

UID = "c0ffee"
Network = Callable[..., testing.Result]


@contextmanager
def serving(
    coordinator: Coordinator,
    folder: Path,
    authority: certificates.Authority,
    newest: Callable[[], certificates.Credentials] | None = None,
    windows: Windows | None = None,
) -> Iterator[str]:
    """Start a real server for a coordinator; yield its address."""
    with listening(
        JobService(SiteEvents(coordinator), UID, spiffe.TRUST_DOMAIN, values_file(folder / "metrics.jsonl"), windows),
        authority,
        newest,
    ) as at:
        yield at


@contextmanager
def listening(
    service: Service,
    authority: certificates.Authority,
    newest: Callable[[], certificates.Credentials] | None = None,
) -> Iterator[str]:
    """Serve a service with real mTLS, in a thread with its own event loop; yield its address."""
    now, life = datetime.now(UTC), timedelta(hours=1)
    credentials = certificates.issue(authority, authority.server(), now=now, lifetime=life, dns_names=["localhost"])
    loop, port = asyncio.new_event_loop(), Future[int]()
    stop = asyncio.Event()

    async def serve() -> None:
        server, bound = await grpc_server.serve(service, "127.0.0.1:0", credentials, newest)
        port.set_result(bound)
        await stop.wait()
        await server.stop(grace=1.0)

    thread = threading.Thread(target=loop.run_until_complete, args=(serve(),))
    thread.start()
    try:
        yield f"127.0.0.1:{port.result(10)}"
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join(10)


def site_loop(config: SiteConfig, client: testing.Client) -> None:
    """Run a function as a training script does: receive tasks and send results until the job ends."""
    file = config.tls / "config.json"
    write(file, config)
    with Client(config_file=str(file)) as script:
        while script.is_running():
            model = script.receive()
            if model is None:
                continue
            model.meta["task"] = script.get_task_name()
            try:
                script.send(client(model))
            except testing.Decline as e:
                script.skip(str(e))


def site_config(
    address: str,
    authority: certificates.Authority,
    site: str,
    sites: tuple[str, ...],
    top: Path,
    workflow: Workflow,
    exchange: Exchange,
) -> SiteConfig:
    """Return the configuration of a site's script, with keys in a folder of its own."""
    now, keys = datetime.now(UTC), top / f"keys-{site}"
    keys.mkdir()
    certificates.write(certificates.issue(authority, authority.site(site), now=now, lifetime=timedelta(hours=1)), keys)
    return SiteConfig(
        job="j", uid=UID, attempt=1, trust_domain=spiffe.TRUST_DOMAIN, site=site, sites=sites, server=address,
        workflow=workflow.model_dump(by_alias=True), server_name="localhost", tls=keys, work=top / f"work-{site}",
        server_lost_seconds=30.0, peer_port=0, **exchanged(exchange),
    )  # fmt: skip


def run_over_wire(
    folder: Path,
    workflow: Workflow,
    model: Any,
    clients: Mapping[str, testing.Client],
    *,
    required: Sequence[str] = (),
    exchange: Exchange = Exchange(),
) -> testing.Result:
    """`testing.run` with a socket between server and clients. Lost sites and kills are left to the process tests."""
    trained: Counter[tuple[str, int]] = Counter()

    def counted(site: str) -> testing.Client:
        def train(model: FLModel) -> FLModel:
            trained[site, model.current_round or 0] += (model.meta or {})["task"] == "train"
            return clients[site](model)

        return train

    accept = testing.run.__kwdefaults__["accept"]  # see `_idle_sites`
    policy = testing.run.__kwdefaults__["failure_policy"]
    config = testing._server_config(
        folder, workflow, model, clients, required, exchange, accept=accept, failure_policy=policy
    )
    rounds = testing._Rounds()
    limits = replace(limits_of(config.job.spec), wait_seconds=0.0, site_lost_seconds=30.0, start_seconds=30.0)
    kinds = algorithm_of(config).task_kinds
    coordinator = Coordinator(sorted(clients), frozenset(required), limits, folder, kinds=kinds)
    authority = certificates.create_authority(UID, now=datetime.now(UTC), lifetime=timedelta(hours=1))
    with serving(coordinator, folder, authority) as address:
        threads = [
            threading.Thread(
                target=site_loop,
                args=(site_config(address, authority, s, tuple(clients), folder, workflow, exchange), counted(s)),
            )
            for s in sorted(clients)
        ]
        for thread in threads:
            thread.start()
        try:
            job = new_run(config, coordinator)
            runner.drive(replace(job, emit=to_all(job.emit, partial(rounds.follow, coordinator))), NoSync)
        finally:
            coordinator.end(JobResult("Complete", "RoundsCompleted"))
            for thread in threads:
                thread.join(30)
    return testing.Result(*testing._outcome(config), 0, trained, rounds.missing, rounds.history)


@pytest.fixture(params=["memory", "wire"])
def network(request: pytest.FixtureRequest, tmp_path: Path) -> Network:
    """Run a workflow to its end. Every test that uses this runs twice: in memory, and over real connections."""
    if request.param == "memory":
        return testing.run
    return lambda *args, **kwargs: run_over_wire(Path(tempfile.mkdtemp(dir=tmp_path)), *args, **kwargs)


@pytest.fixture(name="serving")
def serving_fixture() -> Any:
    """`serving`, for tests that bring their own coordinator."""
    return serving


@pytest.fixture
def printed_events():
    """Print the events of operations on a cluster, as the command does."""
    with events.listening(Printer()):
        yield


@pytest.fixture
def _idle_sites(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `testing.run` accept a model that no site changes, for tests in which the sites need not train."""
    monkeypatch.setitem(testing.run.__kwdefaults__, "accept", (Acceptance(reason="ModelUnchanged"),))
