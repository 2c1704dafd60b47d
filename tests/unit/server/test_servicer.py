"""The service of a job: what it sends, and to whom."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any, cast

import numpy as np
import pytest

from fedjob.api import JobSpec
from fedjob.api.result import JobResult
from fedjob.errors import PeerFailed
from fedjob.model.task_kinds import TRAIN, TaskKind, table
from fedjob.server import conclusion, runner
from fedjob.server.chunk_reader import read_chunk
from fedjob.server.disk_estimate import first_files
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.servicer import JobService
from fedjob.tensors.tree import in_memory
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import frames
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.server import NotThere, Refused
from fedjob.trust.security.spiffe import TRUST_DOMAIN, Identity, spiffe
from fedjob.workflows.peers import Message


def read_chunks(stored, start, stop):
    return [frames.chunk(read_chunk(stored, at)) for at in range(start, stop, 1 << 20)]


def test_a_download_ends_when_its_file_is_reused_for_another_site(tmp_path: Path) -> None:
    """Files of a closed round are overwritten by the next uploads, while a slow site may still read them."""
    stored = write_values(tmp_path / "model", {"w": np.zeros(700_000, np.float32)})
    assert len(read_chunks(stored, 0, stored.size)) == 3
    with stored.path.open("r+b") as file:
        file.seek(2 << 20)
        file.write(b"secret")
    assert len(read_chunks(stored, 0, 2 << 20)) == 2
    with pytest.raises(NotThere, match="is gone"):
        read_chunks(stored, 0, stored.size)


def test_chunks_from_the_page_cache_are_checked_too(tmp_path: Path) -> None:
    coordinator = Coordinator("a", frozenset(), Limits(*[60.0] * 5), tmp_path, kinds=table(TRAIN, TaskKind("Hint")))
    coordinator.send("a", Message("Hint", 0, {"x": in_memory({"w": np.arange(700_000, dtype=np.float32)})}))
    part = coordinator.tasks.all_files()[0].parts["x"]
    service = JobService(SiteEvents(coordinator), "uid", TRUST_DOMAIN, lambda _: None)

    async def fetched() -> list[bytes]:
        wanted = wire.Wanted(digest=part.digest, stop=part.size)
        return [piece async for piece in service.fetch(spiffe(Identity(TRUST_DOMAIN, "uid", "a")), wanted)]

    assert list(read_chunks(part, 0, part.size)) == asyncio.run(fetched())
    with part.path.open("r+b") as file:
        file.seek(2 << 20)
        file.write(b"secret")
    with pytest.raises(NotThere, match="is gone"):
        asyncio.run(fetched())


@pytest.mark.parametrize("stop", [1, (1 << 20) + 1])
def test_only_whole_chunks_are_read_since_each_is_checked(stop: int, tmp_path: Path) -> None:
    coordinator = Coordinator("a", frozenset(), Limits(*[60.0] * 5), tmp_path, kinds=table(TRAIN, TaskKind("Hint")))
    coordinator.send("a", Message("Hint", 0, {"x": in_memory({"w": np.zeros(700_000, np.float32)})}))
    part = coordinator.tasks.all_files()[0].parts["x"]
    service = JobService(SiteEvents(coordinator), "uid", TRUST_DOMAIN, lambda _: None)

    async def fetched() -> list[bytes]:
        wanted = wire.Wanted(digest=part.digest, stop=stop)
        return [piece async for piece in service.fetch(spiffe(Identity(TRUST_DOMAIN, "uid", "a")), wanted)]

    with pytest.raises(Refused, match="invalid range"):
        asyncio.run(fetched())


@pytest.mark.parametrize("key", [{"kind": "Train", "sender": {"site": "a"}}, {"kind": "", "sender": {"kind": "Train"}}])
def test_a_message_needs_a_kind_and_that_of_its_senders_task(key: dict[str, Any], tmp_path: Path) -> None:
    service = JobService(SiteEvents(Coordinator("a", frozenset(), Limits(*[60.0] * 5), tmp_path)), "u", "t", print)
    with pytest.raises(Refused, match="expected a kind of"):
        service._check_kind(wire.Announce(key=wire.Key(**key)))


def test_a_site_that_cannot_do_what_the_workflow_needs_fails_the_job(monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted server would find the same answer in its journal."""

    def drive(_: object) -> None:
        raise PeerFailed("a", "Declined", "no data")

    monkeypatch.setattr(runner, "drive", drive)
    assert conclusion._drive_to_result(cast(Any, None)) == JobResult("Failed", "Declined", "a: no data")


@pytest.mark.parametrize(
    ("fields", "mebibytes"),
    [
        ({}, [2, 2, 2, 2]),
        ({"workflow": {"rounds": 1, "clientsPerRound": 2}, "model": {"exchange": {"dtype": "BF16"}}}, [1, 1, 2]),
        ({"server": {"aggregators": 1}}, [2]),
        ({"model": {"exchange": {"params": "Int8Diff"}}}, [0.5, 0.5, 0.5, 2]),
        ({"workflow": {"rounds": 1, "type": "Swarm"}}, []),
    ],
)
def test_the_server_prepares_only_files_that_it_will_write(fields: dict[str, Any], mebibytes: list[float]) -> None:
    plain = {"workflow": {"rounds": 1}, "trainer": {"command": ["train"]}, "sites": [{"name": n} for n in "abc"]}
    spec, model = (
        JobSpec.model_validate_json(json.dumps(plain | fields)),
        in_memory({"w": np.zeros(1 << 19, np.float32)}),
    )
    assert [round(size / 2**20, 1) for size in first_files(spec, model)] == mebibytes
