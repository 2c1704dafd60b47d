"""Answers to requests that travel on the control stream: their bounds, and what a restarted server has of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pytest

from fedjob.api.limits import INLINE_SUM_BYTES, INLINE_SUMS_BYTES, SMALL_MESSAGE_BYTES
from fedjob.client.link.enclosing import fits_one_message, in_pieces, with_data
from fedjob.errors import TransportError
from fedjob.model.header import Header
from fedjob.model.receipt import Receipt
from fedjob.privacy.secure_aggregation import secure_sum
from fedjob.server.held_receipt import HeldReceipt
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.tabular.boosted_trees.tasks import HISTOGRAM, TASK_KINDS
from fedjob.tensors.safetensors import Encoder, flatten
from fedjob.tensors.tree import to_encoder
from fedjob.transport.objects.enclosed import Pieces, largest_sum
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.workflows.encodings import opaque
from fedjob.workflows.peers import Message
from fedjob.workflows.requests import ANSWER, REQUEST

SMALL, LARGE = 10_000, 150_000  # integers: within one message, and in three


def announced(size: int, header: Header = Header()) -> wire.Announce:
    parts = [wire.Part(name=ANSWER, size=size)]
    return wire.Announce(
        key=wire.Key(kind=HISTOGRAM.name), attempt=1, upload="1" * 32, parts=parts, header=header.to_json()
    )


def pieces_of(encoder: Encoder) -> tuple[wire.Announce, list[bytes]]:
    *earlier, last = messages = in_pieces(announced(encoder.layout.size), [encoder], 1 << 30)
    assert max(message.ByteSize() for message in messages) <= SMALL_MESSAGE_BYTES.value
    return last.result, [*(message.piece for message in earlier), last.result.parts[-1].data]


def numbers(count: int, value: int = 1) -> Encoder:
    return to_encoder(secure_sum.part_of(np.arange(count) * value))


class Server:
    """A server's process that has asked sites a and b for so many integers. asked: the tasks that it has sent."""

    def __init__(self, folder: Path, count: int, part: str = REQUEST) -> None:
        self.count = count
        self.coordinator = Coordinator("ab", frozenset(), Limits(60, 60, 60, 60, 60), folder, kinds=TASK_KINDS)
        self.sites = SiteEvents(self.coordinator)
        self._told: dict[str, list[wire.Downward]] = {"a": [], "b": []}
        for site, told in self._told.items():
            self.sites.connect(site, 1, told.append)
        task = Message(HISTOGRAM.name, 0, {part: opaque(b"{}")}, encodings={ANSWER: secure_sum.encoding(count)})
        self.answers = self.coordinator.ask_all(["a", "b"], task, quorum=2)
        self.asked = {site: told[0].task for site, told in self._told.items() if told}

    def answer(self, site: str, value: int) -> Receipt:
        """Send the multiples of a value as a site does."""
        encoder = numbers(self.count, value)
        if fits_one_message(announce := announced(encoder.layout.size), [encoder]):
            return self.sites.deliver(site, with_data(announce, [encoder]))
        return self.sites.deliver_sum(site, *pieces_of(encoder))

    def total(self) -> list[int]:
        """Return the sum of both answers."""
        found = secure_sum.total([result.parts[ANSWER] for result in self.answers.all()])
        assert found is not None
        return list(found)


Start = Callable[..., Server]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """A function that starts a server on the files of the earlier ones."""
    servers: list[Server] = []

    def start(count: int, part: str = REQUEST) -> Server:
        servers.append(Server(tmp_path, count, part))
        return servers[-1]

    yield start
    for server in servers:
        server.coordinator.interrupt()
        server.coordinator.dispatcher.folders.close()


@pytest.mark.parametrize("count", [SMALL, LARGE])
def test_a_restarted_server_asks_only_for_the_answers_that_it_lacks(start: Start, count: int) -> None:
    assert start(count).answer("a", 1)
    second = start(count)
    assert list(second.asked) == ["b"]
    assert second.answer("b", 2)
    third = start(count)
    assert not third.asked
    assert second.total() == third.total() == list(range(0, 3 * count, 3))


@pytest.mark.parametrize("count", [SMALL, LARGE])
@pytest.mark.parametrize("damage", ["changed", "truncated", "deleted"])
def test_a_damaged_answer_is_asked_for_again(start: Start, tmp_path: Path, count: int, damage: str) -> None:
    assert start(count).answer("a", 1)
    file = tmp_path / "round-000000" / "enclosed"
    file.write_bytes(file.read_bytes()[:-1] + (b"x" if damage == "changed" else b""))
    if damage == "deleted":
        file.unlink()
    second = start(count)
    assert list(second.asked) == ["a", "b"]
    assert second.answer("a", 1)
    assert second.answer("b", 2)
    assert start(count).total() == list(range(0, 3 * count, 3))


def test_pieces_that_are_not_the_announced_ones_leave_the_task_open(start: Start) -> None:
    server = start(LARGE)
    announce, (first, second, third) = pieces_of(numbers(LARGE))
    for pieces in (
        [first, third],
        [second, first, third],
        [first, second, third[:-1] + b"x"],
        [first, first, second, third],
    ):
        with pytest.raises(TransportError, match="are not those of a part"):
            server.sites.deliver_sum("a", announce, pieces)
    assert server.answer("a", 1)


def test_an_answer_in_pieces_is_validated_like_an_upload(start: Start) -> None:
    server = start(LARGE)
    assert server.sites.deliver_sum("a", *pieces_of(flatten({"x": np.zeros(LARGE - 1)}))).reason == "Malformed"
    assert server.sites.deliver_sum("b", *pieces_of(numbers(LARGE + 1))).reason == "TooLarge"


@pytest.mark.parametrize(("count", "part"), [(INLINE_SUM_BYTES.value // 8, REQUEST), (LARGE, "other")])
def test_beyond_its_grant_a_site_must_upload(start: Start, count: int, part: str) -> None:
    server = start(count, part)
    encoder = numbers(count)
    assert not in_pieces(announced(encoder.layout.size), [encoder], server.asked["a"].inline_bytes)
    with pytest.raises(TransportError, match="expected an upload"):
        server.answer("a", 1)


def test_a_result_whose_header_leaves_no_room_is_uploaded() -> None:
    small, large = numbers(SMALL), numbers(LARGE)
    header = Header(meta={"text": "x" * (SMALL_MESSAGE_BYTES.value - small.layout.size)})
    assert not fits_one_message(announced(small.layout.size, header), [small])
    assert not in_pieces(announced(large.layout.size, header), [large], 1 << 30)


@pytest.mark.parametrize("sites", [1, 17, 256])
@pytest.mark.parametrize("piece", [b"", bytes(100_000)], ids=["empty", "large"])
def test_the_pieces_of_all_sites_take_bounded_memory(sites: int, piece: bytes) -> None:
    pieces = Pieces(largest_sum(sites))
    for _ in range(100_000):
        pieces.add(piece)
    assert sites * sum(100 + len(each) for each in pieces.take()) <= INLINE_SUMS_BYTES.value
    pieces.add(b"next")
    assert pieces.take() == [b"next"]


def test_a_held_receipt_leaves_once_with_the_next_message_or_else_alone() -> None:
    async def hold() -> None:
        outbox = asyncio.Queue[wire.Downward]()
        held, shared = HeldReceipt(outbox.put_nowait), wire.Downward(task=wire.Task(attempt=1))
        held.hold(wire.Receipt(upload="1"))
        joined = held.attach(shared)
        assert (joined.held_receipt.upload, joined.task) == ("1", shared.task)
        assert not held.attach(shared).HasField("held_receipt")
        held.hold(wire.Receipt(upload="2"))
        held.hold(wire.Receipt(upload="3"))
        assert [(await outbox.get()).receipt.upload for _ in range(2)] == ["2", "3"]

    asyncio.run(hold())
