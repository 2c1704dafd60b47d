"""The model of a far link, on which the figures of `high-latency` rest."""

from __future__ import annotations

import runpy
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

BENCHMARKS = Path(__file__).parents[2] / "benchmarks"
UP, DOWN = (50000, 443), (443, 50000)
SYN, RST, ACK = 0x02, 0x04, 0x10
SEGMENT = 1460  # 1,500 bytes with its headers


def packet(ports: tuple[int, int], size: int = 0, flags: int = ACK, acknowledged: int = 0) -> bytes:
    return bytes(30) + struct.pack(">HHIIBB6x", *ports, 0, acknowledged, 5 << 4, flags) + bytes(size)


@pytest.fixture
def connected() -> Callable[..., Any]:
    """Make a link of one segment a second, with a round trip of 10 s and an open connection."""
    model = runpy.run_path(str(BENCHMARKS / "link.py"))

    def make(**given: float) -> Any:
        link = model["Link"](model["Conditions"]("cubic", 1500, 10.0, **given), seed=1)
        link.send(packet(UP, flags=SYN), 0.0)
        link.arrived(100.0)
        return link

    return make


def test_a_packet_waits_for_those_ahead_and_a_full_queue_drops_it(connected: Callable[..., Any]) -> None:
    link = connected(queue_bytes=4000)
    for ports in (UP, UP, UP, DOWN):
        link.send(packet(ports, 2 * SEGMENT), 100.0)
    assert link.next_arrival() == 107.0
    assert [len(link.arrived(now)) for now in (106.9, 107.0, 108.9, 109.0, 999.0)] == [0, 2, 0, 1, 0]


def test_loss_counts_segments(connected: Callable[..., Any]) -> None:
    link = connected(loss=0.01)
    for _ in range(1000):
        link.send(packet(UP, 10 * SEGMENT), 100.0)
    assert 870 < len(link.arrived(1e6)) < 930


def test_delivered_bytes_are_counted_once_where_sequence_numbers_wrap(connected: Callable[..., Any]) -> None:
    link = connected()
    for number in (2**32 - 10, 20, 5, 20, 25):
        link.send(packet(DOWN, acknowledged=number), 100.0)
    assert (link.up.delivered_bytes(0, 101), link.up.delivered_bytes(0, 100)) == (35, 0)


def test_a_reset_strikes_after_its_bytes(connected: Callable[..., Any]) -> None:
    link = connected()
    link.up.resets.append(15)
    for _ in range(3):
        link.send(packet(UP, 10), 100.0)
    assert link.arrived(999.0) == [packet(UP, 10), *[packet(UP, 10, ACK | RST), packet(UP, 10)] * 2]
