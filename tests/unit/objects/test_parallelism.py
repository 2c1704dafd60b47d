"""The number of connections that a transfer settles on, and the chunks that each carries."""

import heapq
import random
from collections import Counter

import pytest

from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range
from fedjob.transport.objects.parallelism import Parallelism
from fedjob.transport.objects.schedule import Schedule
from fedjob.transport.objects.windows import Windows


def usual(parallelism, link, each, begin=0.0):
    """Return the number in use for most of a long transfer. link, each: chunks per second of all, and of one connection."""
    now, seconds = begin, Counter()
    while now < begin + min(1200, 20_000 / link):
        step = 1 / min(link, each * parallelism.connections)
        seconds[parallelism.connections] += step
        parallelism.arrived(now := now + step)
    return seconds.most_common(1)[0][0]


@pytest.mark.parametrize(
    ("round_trip", "link", "each", "expected"),
    [(0.2, 115, 7, 32), (0.2, 2.3, 7, 1), (0.2, 115, 0.3, 32), (0.2, 2.3, 0.3, 8), (0.03, 400, 50, 8)],
    ids=["fast", "slow", "fast and lossy", "slow and lossy", "faster than guessed"],
)
def test_connections_stay_while_they_add_throughput(round_trip, link, each, expected):
    assert usual(Parallelism(round_trip), link, each) == expected


def test_connections_return_when_the_link_recovers():
    parallelism = Parallelism(0.2)
    assert (usual(parallelism, 1, 7), usual(parallelism, 200, 7, 1200)) == (1, 32)


def test_a_link_that_starves_its_connections_ends_with_one_of_them():
    parallelism = Parallelism(0.2)
    parallelism.failed(3, 0.0, 1.0)  # a reset
    assert not parallelism.overshot(3.0)
    assert parallelism.connections == 32
    assert parallelism.overshot(5.0)
    windows = []
    for now in (20.0, 20.1, 40.0, 60.0):
        parallelism.failed(0, now - 10, now)
        windows.append((parallelism.connections, parallelism.window))
    assert windows == [(2, 4), (2, 4), (1, 4), (1, 4)]


@pytest.mark.parametrize("seed", range(5))
def test_each_chunk_arrives_once_although_connections_fail_or_hang(seed):
    chosen, size = random.Random(seed), 100 * CHUNK_BYTES + 5
    schedule = Schedule([Range(0, 3 * CHUNK_BYTES, size), Range(1, 0, 9)])
    due, arrived, now = [], [], 0.0
    while not schedule.done:
        now += 0.05
        assert now < 20
        while request := schedule.next(8, 16 * CHUNK_BYTES, now, chosen.randint(1, 4), CHUNK_BYTES // (1 + seed)):
            seconds = 1e6 if request.connection == 5 else chosen.uniform(0.3, 0.5)
            heapq.heappush(due, (now + seconds, id(request), request))
        assert sum(each.window_bytes for each in schedule.open) <= 16 * CHUNK_BYTES
        while due and due[0][0] <= now:
            if (request := heapq.heappop(due)[2]) not in schedule.open:
                continue
            if request.connection == 2 or chosen.random() < 0.05:
                schedule.failed(request, now)
            else:
                schedule.arrived(request, now)
                arrived += [(chunk.part, chunk.start, chunk.stop) for chunk in request.range.split()]
    whole = [(0, at, min(at + CHUNK_BYTES, size)) for at in range(3 * CHUNK_BYTES, size, CHUNK_BYTES)]
    assert sorted(arrived) == [*whole, (1, 0, 9)]


@pytest.mark.parametrize("chunks", [17, 20, 28, 64])
def test_no_chunk_is_requested_twice_while_a_slow_link_is_busy(chunks):
    schedule = Schedule([Range(0, 0, chunks * CHUNK_BYTES)])
    queued, ticks = [], 0
    while not schedule.done:
        while request := schedule.next(8, 16 * CHUNK_BYTES, ticks * 0.05):
            queued.append(request)
        ticks += 1
        if ticks % 5 == 0:  # the link carries four chunks a second, in order
            schedule.arrived(queued.pop(0), ticks * 0.05)
    assert (ticks, queued) == (5 * chunks, [])


def test_leases_share_the_budget_with_streams_and_lapse():
    windows = Windows(100)
    assert [windows.lease(site, 1000, 0.0) for site in "abc"] == [64, 36, 1]
    assert [windows.lease(site, 1000, 1.0) for site in "abc"] == [33, 33, 33]
    assert windows.open("stream", 2.0) == 1
    windows.arrived("stream", 7.0)
    assert windows.grant("stream") == 64


@pytest.mark.parametrize(("coded_bytes", "chunks"), [(None, 16), (CHUNK_BYTES // 4, 61), (1, 121)])
def test_a_window_counts_bytes_on_the_wire(coded_bytes, chunks):
    piece = Chunk(0, 0, b"", bytes(coded_bytes or 5), is_delta=bool(coded_bytes))
    schedule = Schedule([Range(0, 0, 1000 * CHUNK_BYTES)])
    while request := schedule.next(1, 16 * CHUNK_BYTES, 0.0):
        request.window_bytes = piece.window_bytes
    assert len(schedule.open) == chunks
