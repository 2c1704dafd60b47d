"""Which chunks of an upload are sent as deltas when they are repeated."""

from types import SimpleNamespace

import numpy as np

from fedjob.client.link.site_deltas import UploadDeltas
from fedjob.client.link.upload import Outgoing
from fedjob.telemetry.counters import ClientCounters
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.chunks import CHUNK_BYTES, Range
from fedjob.transport.objects.delta_coder import DeltaCoder
from fedjob.transport.objects.payoff import Payoff
from fedjob.transport.objects.time_saving import TimeSaving
from fedjob.transport.wire import wire_pb2 as wire


def test_a_late_chunk_is_coded_again_and_one_that_the_server_wants_again_is_plain():
    update = flatten({"w": np.zeros(CHUNK_BYTES, np.float32)})
    result = Outgoing(wire.Announce(parts=[wire.Part(name="params")]), [update], ClientCounters())
    link = SimpleNamespace(round_trip=60, server_backlog_seconds=0)
    deltas = UploadDeltas(DeltaCoder(), None, Payoff(), link, TimeSaving())
    first, second = Range(0, 0, CHUNK_BYTES), Range(0, CHUNK_BYTES, 2 * CHUNK_BYTES)

    read = result.make_delta_reader(deltas)
    assert [read(first).result().is_delta for _ in range(2)] == [True, True]

    read = result.make_delta_reader(deltas)
    assert not read(first).is_delta
    assert read(second).result().is_delta
