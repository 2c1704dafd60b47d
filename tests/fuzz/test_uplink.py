"""With a hostile server, calls of a site return or raise a documented error, and write no stray files."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fedjob.api.config import SiteConfig
from fedjob.client import messages
from fedjob.client.connection import ServerConnection
from fedjob.errors import FedJobError
from fedjob.model import FLModel
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.chunks import Chunk, ChunkTable, digest
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.trust.security import certificates, spiffe
from harness.fuzz.messages import altered, made_up
from unit.conftest import listening

EXAMPLES = int(os.environ.get("FUZZ_EXAMPLES", "15"))
UID, PATIENCE_SECONDS, LOST_SECONDS, MOST_CHARACTERS = "c0ffee", 30.0, 0.3, 3000
CALLS = 3  # number of calls before the server ends the job
TASK_SECONDS = 0.2  # timeout for a task from the server
MODEL = {"w": np.ones(100, np.float32)}
FILE = bytes(flatten(MODEL).read(0, 1 << 20))
PIECE = Chunk(0, 0, digest(FILE), FILE)
OBJECT = ChunkTable(len(FILE), PIECE.digest).object_digest()
KEY = wire.Key(kind="Train", round=1, ask=0)
PART = wire.Part(name="params", size=len(FILE), digest=OBJECT)
TASK = wire.Downward(task=wire.Task(key=KEY, attempt=1, parts=[PART]))
END = wire.Downward(end=wire.End(state="Complete"))
NAMING = st.lists(st.one_of(st.just(PART), altered(PART)), min_size=1, max_size=3).map(
    lambda parts: wire.Downward(task=wire.Task(key=KEY, attempt=1, parts=parts))
)
LINES = st.lists(st.one_of(st.just(TASK), altered(TASK), NAMING, made_up(wire.Downward.DESCRIPTOR)), max_size=4)
CHUNK = wire.Chunk(offset=0, digest=PIECE.digest, data=FILE)
CHUNKS = st.lists(st.one_of(st.just(CHUNK), altered(CHUNK), made_up(wire.Chunk.DESCRIPTOR)), max_size=3)
WANT = wire.Reply(want=wire.Want(ranges=[wire.Range(part=0, start=0, stop=len(FILE))]))
REPLIES = st.lists(
    st.one_of(
        st.just(WANT), altered(WANT), altered(wire.Reply(ack=wire.Ack(chunks=1))), made_up(wire.Reply.DESCRIPTOR)
    ),
    max_size=4,
)
ACCEPTED = wire.Reply(verdict=wire.Verdict(accepted=True))


class Liar:
    """A server that sends what the test provides, and ends the job after `CALLS` calls."""

    granted_connections = 1

    def __init__(self) -> None:
        self.say((), (), ())

    def say(self, line: Sequence[wire.Downward], pieces: Sequence[wire.Chunk], replies: Sequence[wire.Reply]) -> None:
        """Set the responses."""
        self._line, self._pieces, self._replies = line, pieces, replies
        self._patience, self._over = CALLS, asyncio.Event()

    async def attend(self, _peer: str | None, events: AsyncIterator[wire.Upward]) -> AsyncIterator[wire.Downward]:
        """Send the given events. A result on this stream ends the job, as its site would wait for a receipt."""
        over = self._over

        async def listen() -> None:
            async for event in events:
                if event.HasField("result"):
                    over.set()

        listening_for_results = asyncio.create_task(listen())
        try:
            for event in self._line:
                yield event
            await over.wait()
        finally:
            listening_for_results.cancel()
        yield END

    def reserve(self, _peer: str | None, _demand: wire.Demand) -> wire.Grant:
        """Grant the least that a download needs."""
        return wire.Grant(window=4, connections=self.granted_connections)

    async def fetch_ranges(self, _peer: str | None, requests: AsyncIterator[wire.Wanted]) -> AsyncIterator[bytes]:
        """Send the given chunks for any request, and end the stream."""
        await anext(requests, None)
        self._called()
        for c in self._pieces:
            yield c.SerializeToString()

    fetch = submit_ranges = NotImplemented  # a client does not call them for a small model

    async def submit(self, _peer: str | None, _frames: AsyncIterator[Any]) -> AsyncIterator[wire.Reply]:
        """Send the given replies for any upload."""
        self._called()
        for reply in self._replies:
            yield reply

    def _called(self) -> None:
        self._patience -= 1
        if self._patience == 0:
            self._over.set()


@pytest.fixture(scope="module")
def liar() -> Iterator[tuple[Liar, Callable[[], ServerConnection]]]:
    """The server, and a function that connects to it."""
    now, life = datetime.now(UTC), timedelta(hours=1)
    authority = certificates.create_authority(UID, now=now, lifetime=life)
    site = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)
    service = Liar()
    with listening(service, authority) as address:
        yield service, lambda: ServerConnection(address, "localhost", site, 1, LOST_SECONDS)


def configuration(folder: Path, params: str) -> SiteConfig:
    return SiteConfig(job="j", uid=UID, attempt=1, trust_domain=spiffe.TRUST_DOMAIN, site="a", sites=("a",), workflow={"type": "FedAvg"},
                      params_type=params, server="", server_name="localhost", tls=folder, work=folder / "work" / "a",
                      server_lost_seconds=LOST_SECONDS)  # fmt: skip


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore:Do not use the `random` module")  # a reconnecting thread uses it concurrently
@settings(max_examples=EXAMPLES)
@given(LINES, CHUNKS, REPLIES, st.sampled_from(["FULL", "DIFF"]))
def test_calls_to_a_hostile_server_return_or_raise_a_documented_error(
    liar: tuple[Liar, Callable[[], ServerConnection]],
    line: list[wire.Downward],
    pieces: list[wire.Chunk],
    replies: list[wire.Reply],
    params: str,
) -> None:
    service, connect = liar
    service.say(line, pieces, replies)
    with tempfile.TemporaryDirectory() as top:
        config, connection = configuration(Path(top), params), connect()
        try:
            while (task := connection.next_task(TASK_SECONDS)) is not None:
                if trees := messages.download(connection, task, {}, config):
                    back = FLModel(**trees, metrics={"m": 1.0})
                    verdict = connection.submit(*messages.announcement(task, back, {}, config))
                    assert len(verdict.message) <= MOST_CHARACTERS
                connection.done(task.key)
        except FedJobError as e:
            assert len(str(e)) <= MOST_CHARACTERS  # noqa: PT017 - the error is optional
        finally:
            connection.close()
        assert [p for p in Path(top).rglob("*") if p.is_file() and not p.is_relative_to(config.work)] == []
