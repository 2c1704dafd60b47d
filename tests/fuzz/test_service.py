"""Hostile sites get documented errors, write no stray files, and do not block other sites."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import tempfile
import threading
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from fedjob.errors import TransportError
from fedjob.model.header import Header
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.monitor import Interrupted
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.servicer import JobService
from fedjob.telemetry.events import values_file
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.chunks import Chunk, ChunkTable, digest
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.decode import read_message
from fedjob.transport.wire.frames import read_chunk, read_frame
from fedjob.transport.wire.server import NotThere, Refused
from fedjob.trust.security.spiffe import TRUST_DOMAIN, Identity, spiffe
from fedjob.workflows.peers import Message, Train
from harness.fuzz.messages import altered, made_up
from harness.patience import SCALE

EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "15"))
UID, PATIENCE_SECONDS, MOST_CHARACTERS = "c0ffee", 30.0 * SCALE, 3000
MODEL = {"w": np.ones(100, np.float32)}
FILE = bytes(flatten(MODEL).read(0, 1 << 20))
PIECE = Chunk(0, 0, digest(FILE), FILE)
SEAL = wire.Frame(seal=wire.Seal(digests=[ChunkTable(len(FILE), digest(FILE)).object_digest()]))
KEY = wire.Key(kind="Train", round=1, ask=0)
ANNOUNCE = wire.Frame(
    announce=wire.Announce(
        key=KEY, attempt=1, upload="0" * 32, parts=[wire.Part(name="params", size=len(FILE))], header=Header().to_json()
    )
)
CHUNK = wire.Frame(chunk=wire.Chunk(part=0, offset=0, digest=PIECE.digest, data=FILE))
ALLOWED = (
    "run/state/round-000001/", "run/state/recycled/", "run/state/job.json", "run/state/model", "run/metrics.jsonl",
    "run/state/warnings.json", "run/state/.warnings.json", "run/state/deltas/", "run/state/deliveries.json",
)  # fmt: skip
HELLO = wire.Upward(hello=wire.Hello(attempt=1, version="9.0"))
FRAMES = st.one_of(
    st.sampled_from([ANNOUNCE, CHUNK, SEAL]), *map(altered, [ANNOUNCE, CHUNK, SEAL]), made_up(wire.Frame.DESCRIPTOR)
)
OPENINGS = st.one_of(st.just([ANNOUNCE]), altered(ANNOUNCE).map(lambda m: [m]), st.just([]))
ANSWERS = st.builds(lambda first, rest: [*first, *rest], OPENINGS, st.lists(FRAMES, max_size=5))
LINES = st.builds(
    lambda first, rest: [*first, *rest],
    st.sampled_from([[HELLO], []]),
    st.lists(made_up(wire.Upward.DESCRIPTOR), max_size=6),
)


def peer(site: str) -> str:
    return spiffe(Identity(TRUST_DOMAIN, UID, site))


class Job:
    """A round with two sites that closes with the result of site a. top: the folder for all files of the run."""

    def __init__(self, top: Path) -> None:
        self.top, state = top, top / "run" / "state"
        state.mkdir(parents=True)
        self.model = write_values(state / "model", MODEL)
        limits = Limits(*[PATIENCE_SECONDS] * 5, max_bytes=256 << 30)
        self.coordinator = Coordinator("ab", frozenset("a"), limits, state)
        self.service = JobService(
            SiteEvents(self.coordinator), UID, TRUST_DOMAIN, values_file(top / "run" / "metrics.jsonl")
        )
        self.answers: list[Message] = []
        asked = threading.Event()
        SiteEvents(self.coordinator).connect("a", 1, lambda event: asked.set() if event.HasField("task") else None)
        self._thread = threading.Thread(target=self._round)
        self._thread.start()
        assert asked.wait(PATIENCE_SECONDS)

    def _round(self) -> None:
        with contextlib.suppress(Interrupted):
            self.answers += self.coordinator.ask_all(["a", "b"], Train(round=1, params=self.model), close="Quorum")

    def closed(self) -> list[str]:
        """Wait for the round to close and return the sites whose results count."""
        self._thread.join(PATIENCE_SECONDS)
        assert not self._thread.is_alive()
        return [answer.sender for answer in self.answers]

    def stop(self) -> None:
        """Interrupt the round if it is open."""
        self.coordinator.interrupt()
        self._thread.join(PATIENCE_SECONDS)

    def strays(self) -> list[str]:
        """Return files in unexpected places."""
        found = [str(p.relative_to(self.top)) for p in self.top.rglob("*") if p.is_file()]
        return [f for f in found if not f.startswith(ALLOWED)]


@contextlib.contextmanager
def job() -> Iterator[Job]:
    with tempfile.TemporaryDirectory() as top:
        this = Job(Path(top))
        try:
            yield this
        finally:
            this.stop()


async def said(messages: Sequence[Any]) -> AsyncIterator[Any]:
    for message in messages:
        yield message


async def replies(call: AsyncIterator[Any]) -> list[Any]:
    """Return the replies of a call until it ends or fails with an error that `wire` maps to a status."""
    heard = []
    try:
        async for reply in call:
            heard.append(reply)
    except (Refused, NotThere, TransportError) as e:
        assert len(str(e)) <= MOST_CHARACTERS  # noqa: PT017 - the error is optional
    except OSError as e:
        if e.errno != errno.ENOSPC:  # an announced size above the free disk space
            raise
    return heard


async def submitted(service: JobService, site: str, frames: Sequence[wire.Frame]) -> list[wire.Reply]:
    return await replies(service.submit(peer(site), said([read_frame(f.SerializeToString()) for f in frames])))


async def good_answer(job: Job) -> None:
    heard = await submitted(job.service, "a", [ANNOUNCE, CHUNK, SEAL])
    assert heard
    assert heard[-1].verdict.accepted


@pytest.mark.integration
@settings(max_examples=EXAMPLES)
@given(st.lists(ANSWERS, min_size=1, max_size=3))
def test_any_submission_gets_a_verdict_or_error_and_does_not_affect_other_sites(
    answers: list[list[wire.Frame]],
) -> None:
    async def all_of(job: Job) -> None:
        for frames in answers:
            for reply in await submitted(job.service, "b", frames):
                assert len(reply.verdict.message) <= MOST_CHARACTERS
        await good_answer(job)

    with job() as this:
        asyncio.run(all_of(this))
        assert "a" in this.closed()
        assert this.strays() == []


@pytest.mark.integration
@settings(max_examples=EXAMPLES)
@given(LINES)
@example([HELLO, wire.Upward(farewell=wire.Farewell(message="\0"))])
def test_any_control_stream_logs_a_short_line_and_does_not_affect_other_sites(line: list[wire.Upward]) -> None:
    async def all_of(job: Job) -> None:
        heard = [read_message(wire.Upward, message.SerializeToString()) for message in line]
        await replies(job.service.attend(peer("b"), said(heard)))
        await good_answer(job)

    with job() as this:
        asyncio.run(all_of(this))
        left = this.coordinator.dispatcher.sites.snapshot_of("b").message
        assert left.isprintable()
        assert len(left) <= MOST_CHARACTERS
        assert "a" in this.closed()
        assert this.strays() == []


@settings(max_examples=EXAMPLES)
@given(st.data())
def test_any_download_request_returns_only_bytes_of_the_model(data: st.DataObject) -> None:
    with job() as this:
        wanted = data.draw(altered(wire.Wanted(digest=this.model.digest, start=0, stop=this.model.size)))
        messages: list[bytes] = asyncio.run(replies(this.service.fetch(peer("b"), wanted)))
        got = b"".join(bytes(read_chunk(message).data) for message in messages)
        assert got in (b"", this.model.path.read_bytes()[wanted.start : wanted.stop])
        assert this.strays() == []
