"""Tasks that outlive their round: what is on disk, and what a restarted server makes of it."""

from __future__ import annotations

import threading
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path

import numpy as np
import pytest

from fedjob import JobFailed
from fedjob.errors import TransportError
from fedjob.local.simulation.site import uploaded
from fedjob.model.header import Header
from fedjob.server.rounds.clock import Clock
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.round_folders import round_number
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.tensors.safetensors import flatten
from fedjob.tensors.tree import in_memory
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.workflows.peers import Buffering, Train

MODEL = {"w": np.zeros(300_000, np.float32)}  # large enough to be recycled


class _Server(Clock):
    """A server process that starts before a round. Sites act, as scripted, while it waits."""

    def __init__(
        self, folder: Path, number: int = 0, in_flight: Mapping[str, int] = {}, sites: str = "abcd", wait: float = 0.0
    ) -> None:
        self.seconds, self.number, self.in_flight = 0.0, number, in_flight
        self.script: list[Callable[[], object]] = []
        self.tasks: dict[str, wire.Key] = {}
        self.job = Coordinator("abcd", frozenset(), Limits(100.0, wait, 5.0, 600.0, 6000.0), folder, clock=self)
        self.job.resume_from(number)
        for site in sites:
            self.connect(site)

    def now(self) -> float:
        return self.seconds

    def wait(self, _: threading.Condition, seconds: float) -> None:
        if self.script:
            self.script.pop(0)()
        self.seconds += seconds

    def connect(self, site: str) -> None:
        def told(event: wire.Downward) -> None:
            if event.HasField("task"):
                self.tasks[site] = event.task.key

        SiteEvents(self.job).connect(site, 1, told)

    def answer(self, sites: str) -> None:
        for site in sites:
            tensors = flatten(MODEL)
            parts = [wire.Part(name="params", size=tensors.layout.size)]
            result = wire.Announce(key=self.tasks[site], parts=parts, header=Header().to_json(), attempt=1)
            result.upload = uuid.uuid4().hex
            assert uploaded(SiteEvents(self.job), site, result, [tensors]).accepted

    def round(self, arrivals: str = "", size: int = 1, max_staleness: int = 9) -> list[tuple[str, int]]:
        """Run a round in which these sites answer at once; return the sites and rounds of the updates that it takes."""
        self.script += [lambda: self.answer(arrivals)] if arrivals else []
        task = Train(round=self.number, params=in_memory(MODEL))
        buffer = self.job.fill_buffer("abcd", task, self.in_flight, Buffering(size, 4, max_staleness))
        self.number, self.in_flight = self.number + 1, buffer.in_flight
        self.job.finish_round()
        return [(update.sender, update.round) for update in buffer.updates]

    def restarted(self) -> _Server:
        return _Server(self.job.folder, self.number, self.in_flight)


@pytest.mark.integration
def test_waiting_results_keep_their_order_of_arrival_across_rounds_and_restarts(tmp_path: Path) -> None:
    server = _Server(tmp_path)
    taken = server.round("b") + server.round("dcba")
    server = server.restarted()
    taken += server.round()
    server.answer("d")
    for _ in range(3):
        server = server.restarted()
        taken += server.round()
    assert taken == [("b", 0), ("d", 0), ("c", 0), ("b", 1), ("a", 0), ("d", 2)]


def test_a_result_of_an_earlier_round_waits_until_a_restarted_server_has_resumed_it(tmp_path: Path) -> None:
    first = _Server(tmp_path)
    first.round("a")
    second = first.restarted()
    second.tasks = first.tasks
    with pytest.raises(TransportError, match="not open yet"):
        second.answer("b")
    assert second.round("b") == [("b", 0)]


@pytest.mark.integration
def test_the_disk_holds_only_models_and_results_in_flight(tmp_path: Path) -> None:
    server = _Server(tmp_path)
    for site in "abc" * 4:
        server.round(site, max_staleness=3)
        assert {round_number(folder) for folder in tmp_path.glob("round-*")} == set(server.in_flight.values())
        assert min(server.in_flight.values()) >= server.number - 3
        assert not list(tmp_path.glob("round-*/Train.*"))
        assert len(list(tmp_path.glob("recycled/*"))) <= 4
    server.restarted().job.cancel_in_flight(server.number)
    assert not list(tmp_path.glob("round-*"))


def test_sites_whose_model_was_lost_in_a_power_cut_get_the_newest(tmp_path: Path) -> None:
    server = _Server(tmp_path)
    server.round("a")
    (tmp_path / "round-000000" / "in-flight.safetensors").write_bytes(b"")
    assert server.restarted().round("b") == [("b", 1)]


def test_a_job_that_waits_for_lost_sites_asks_them_again(tmp_path: Path) -> None:
    server = _Server(tmp_path, sites="a", wait=100.0)
    server.script = [lambda: server.answer("a"), lambda: server.connect("c")]
    assert server.round("c", size=2) == [("a", 0), ("c", 0)]
    assert (server.tasks["c"].ask, server.in_flight) == (1, {})


@pytest.mark.parametrize(("wait", "seconds"), [(0.0, 5.0), (100.0, 205.0)])
def test_too_many_lost_sites_fail_the_job(tmp_path: Path, wait: float, seconds: float) -> None:
    server = _Server(tmp_path, sites="a", wait=wait)
    with pytest.raises(JobFailed, match=r"2 results needed, 1 can arrive \(b, c, d: not connected"):
        server.round("a", size=2)
    assert server.seconds == seconds


def test_a_job_that_waits_for_lost_sites_does_not_wait_for_departed_ones(tmp_path: Path) -> None:
    server = _Server(tmp_path, sites="abc", wait=3000.0)
    server.script = [lambda: SiteEvents(server.job).gone("d", "RestartBudgetExhausted", "exit code 3")]
    with pytest.raises(JobFailed, match="QuorumUnreachable: 3 of 4 sites remain"):
        server.round("abc", size=4)
    assert server.seconds <= 100
