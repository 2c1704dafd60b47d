"""Random bytes from a site with a valid certificate do not affect other sites."""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pytest

from fedjob.api import FedAvg
from fedjob.client import messages as exchange
from fedjob.client.connection import ServerConnection
from fedjob.model.header import Header
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.options import MAX_MESSAGE_BYTES
from fedjob.trust.security import certificates
from fedjob.workflows import fedavg
from harness.patience import SCALE
from unit.conftest import serving

PATIENCE_SECONDS = 60.0 * SCALE  # reached only on failure
MODEL = {"w": np.ones(1000, np.float32)}
VALID = [
    b"",
    wire.Upward(hello=wire.Hello(attempt=1, version="9.0")).SerializeToString(),
    wire.Frame(announce=wire.Announce(key=wire.Key(kind="Train", round=1), attempt=1)).SerializeToString(),
]
METHODS = {"Attend": "stream_stream", "Fetch": "unary_stream", "Submit": "stream_stream"}


def noise(chance: random.Random) -> list[bytes]:
    """Return a valid message followed by random ones, some above the size limit."""
    sizes = [chance.choice([0, 1, 10, 1000, MAX_MESSAGE_BYTES + 1]) for _ in range(3)]
    return [chance.choice(VALID), *(chance.randbytes(size) for size in sizes)]


def calls(channel: grpc.Channel, chance: random.Random) -> Iterator[grpc.StatusCode]:
    """Call each method with noise, and yield the server's status codes."""
    for method, kind in METHODS.items():
        for _ in range(8):
            messages = noise(chance)
            call: Any = getattr(channel, kind)(f"/fedjob.v1.Federation/{method}")
            sent = iter(messages) if kind == "stream_stream" else messages[1]
            try:
                list(call(sent, timeout=PATIENCE_SECONDS))
            except grpc.RpcError as e:
                yield e.code()
            else:
                yield grpc.StatusCode.OK


@pytest.mark.integration
def test_a_site_that_sends_noise_does_not_affect_others(tmp_path: Path) -> None:
    authority = certificates.create_authority("c0ffee", now=datetime.now(UTC), lifetime=timedelta(hours=1))
    now, life = datetime.now(UTC), timedelta(hours=1)
    good, bad = (certificates.issue(authority, authority.site(s), now=now, lifetime=life) for s in "ab")
    limits = Limits(PATIENCE_SECONDS, 0.0, PATIENCE_SECONDS, PATIENCE_SECONDS, PATIENCE_SECONDS)
    coordinator = Coordinator("ab", frozenset("a"), limits, tmp_path)
    state = fedavg.start(write_values(tmp_path / "model", MODEL))
    workflow = FedAvg(rounds=1, quorum=1, close="Quorum")
    done: list[Any] = []
    with serving(coordinator, tmp_path, authority) as address:
        rounds = threading.Thread(target=lambda: done.extend(fedavg.server(coordinator, state, workflow)))
        rounds.start()
        connection = ServerConnection(address, "localhost", good, 1, PATIENCE_SECONDS)
        tls = grpc.ssl_channel_credentials(bad.ca_pem, bad.key_pem, bad.cert_pem)
        options = [("grpc.ssl_target_name_override", "localhost"), ("grpc.max_send_message_length", -1)]
        try:
            with grpc.secure_channel(address, tls, options) as channel:
                task = connection.next_task(PATIENCE_SECONDS)
                assert task is not None
                codes = set(calls(channel, random.Random(1)))
            assert grpc.StatusCode.DEADLINE_EXCEEDED not in codes
            header = Header(base=task.parts[0].digest)
            verdict = connection.submit(*exchange.announce(task, header, {"params": flatten(MODEL)}))
            assert verdict.accepted
            rounds.join(PATIENCE_SECONDS)
            assert [s.round for s in done] == [1]
        finally:
            coordinator.interrupt()
            connection.close()
