"""Which jobs may have aggregators, and a server that loses one for good."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob import api
from fedjob.algorithms import WORKFLOWS
from fedjob.api.limits import SMALL_MESSAGE_BYTES
from fedjob.api.v1alpha1.workflow_lists import AVERAGING
from fedjob.errors import JobFailed
from fedjob.jobfile import JobFileError, validate
from fedjob.model.header import Header, read_header
from fedjob.server.aggregators.batches import EVENT_BYTES
from fedjob.server.aggregators.root_coordinator import RootCoordinator
from fedjob.server.aggregators.root_events import RootEvents
from fedjob.server.aggregators.spool import _bare
from fedjob.server.aggregators.sums import unrounded
from fedjob.server.rounds.clock import Clock
from fedjob.server.rounds.limits import Limits
from fedjob.tensors.tree import in_memory
from fedjob.transport.objects.tensor_file import read_values, write
from fedjob.transport.wire import wire_pb2 as wire


def spec(sites: str, aggregators: int, **workflow: Any) -> api.JobSpec:
    body = {
        "workflow": {"rounds": 1, **workflow},
        "trainer": {"command": ["true"]},
        "sites": [{"name": name} for name in sites],
        "server": {"aggregators": aggregators},
    }
    return validate({"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "j"}, "spec": body}).spec


def test_sites_are_divided_evenly_in_name_order() -> None:
    assert spec("ecadb", 3).aggregator_of == {"a": 0, "b": 0, "c": 1, "d": 1, "e": 2}


@pytest.mark.parametrize(
    ("count", "workflow", "why"),
    [
        (3, {}, "at most 2, the number of sites"),
        (1, {"type": "Swarm"}, "0 for Swarm"),
        (1, {"type": "FedOpt", "options": {"drift": True}}, "0 with workflow.options.drift"),
    ],
)
def test_a_job_that_aggregators_cannot_serve_is_refused(count: int, workflow: dict[str, Any], why: str) -> None:
    with pytest.raises(JobFileError, match=rf"spec\.server\.aggregators.*{why}"):
        spec("ab", count, **workflow)


def test_a_huge_announcement_reaches_the_server_short_and_still_invalid() -> None:
    bare = _bare(wire.Announce(header=Header().to_json().ljust(SMALL_MESSAGE_BYTES.value - 9)))
    assert bare.ByteSize() < EVENT_BYTES
    assert not isinstance(read_header(bare.header), Header)


class _Hurried(Clock):
    """Time that passes at once."""

    seconds = 0.0

    def now(self) -> float:
        return self.seconds

    def wait(self, _: Any, seconds: float) -> None:
        self.seconds += seconds


def one_round(kind: str, required: str, folder: Path) -> tuple[RootCoordinator, Any]:
    """Return the server and its model after a round from 0. The sum of a's aggregator is 1; that of b never comes."""
    given, module, limits = spec("ab", 2, type=kind), WORKFLOWS[kind], Limits(600, 0, 15, 60, 900)
    job = RootCoordinator(given, "ab", frozenset(required), limits, folder, kinds=module.task_kinds, clock=_Hurried())
    total, events = write(folder / "sum", unrounded(in_memory({"w": np.ones(2)}))), RootEvents(job)
    job.attach(0, lambda order: job.settle(order.id, total))

    def answer(site: str, event: wire.Downward) -> None:
        header = Header(meta={"local_steps": 1}).to_json()
        announce = wire.Announce(key=event.task.key, attempt=1, upload="0" * 32, parts=event.task.parts, header=header)
        stored = wire.Stored(announce=announce, shapes=["same"])
        assert events.answer(wire.Item(site=site, stored=stored)).verdict.accepted
        events.disconnect(site, streams[site])

    streams = {site: partial(answer, site) for site in "ab"}
    for site, stream in streams.items():
        events.connect(site, 1, stream)
    state = next(module.server(job, module.start(in_memory({"w": np.zeros(2)})), given.workflow))
    return job, read_values(write(folder / "model", state.model).path)["w"]


@pytest.mark.parametrize("kind", AVERAGING)
def test_each_allowed_workflow_steps_with_the_sums_alone_and_without_a_lost_aggregator(
    kind: str, tmp_path: Path
) -> None:
    job, model = one_round(kind, "a", tmp_path)
    assert (job.details.weights, job.now()) == ({"a": 1.0}, 15)
    assert (model > 0).all()


def test_a_round_fails_without_the_aggregator_of_a_required_site(tmp_path: Path) -> None:
    with pytest.raises(JobFailed, match=r"b required.*not connected for 15 s"):
        one_round("FedAvg", "b", tmp_path)
