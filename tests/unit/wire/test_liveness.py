"""A connection that moves bytes is alive, a silent one is closed, and an interrupted upload keeps its chunks."""

import contextlib
import logging
import socket
from types import SimpleNamespace

import grpc
import pytest

from fedjob.transport.objects.chunks import CHUNK_BYTES, FRUITLESS_ATTEMPTS, Chunk, digest
from fedjob.transport.wire import frames, sockets
from fedjob.transport.wire import wire_pb2 as wire
from harness.lined_job import LinedJob
from harness.patience import wait_until


@pytest.fixture
def job(tmp_path, serving):
    with contextlib.ExitStack() as stack:
        job = LinedJob(tmp_path, serving, stack, elements=5 * CHUNK_BYTES // 8)
        job.line.latency = 0
        job.join()
        yield job


def announcement(job):
    announce, _ = job.result
    announce.attempt = 1
    announce.upload = "0" * 32
    return wire.Frame(announce=announce).SerializeToString()


def test_the_kernel_tells_what_a_connection_has_moved():
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as site:
        server, (host, port) = listener.accept()
        with server:
            site.sendall(bytes(3000))
            server.recv(3000, socket.MSG_WAITALL)
            server.sendall(bytes(500))
            address = sockets.parse_peer(f"ipv4:{host}:{port}")
            wait_until(lambda: sockets.read_traffic()[address].delivered_bytes == 500)
            assert sockets.read_traffic()[address].received_bytes == 3000
            wait_until(lambda: sockets.read_traffic()[address].silent_seconds > 0)


@pytest.mark.integration
@pytest.mark.parametrize("direction", ["up", pytest.param("down", marks=pytest.mark.nightly)])
def test_a_transfer_outlasts_a_ping_that_waits_behind_it_in_a_proxy(job, direction):
    """The proxy takes all 2.5 MiB at once, and needs 20 s to pass them on."""
    job.line.rate = 1 << 17
    if direction == "up":
        job.send()
    else:
        job.receive()
    assert job.line.made == (1 if direction == "up" else 2)


@pytest.mark.nightly
def test_an_upload_does_not_stall_while_a_chunk_arrives(job, monkeypatch, caplog):
    """A chunk takes 8 s."""
    monkeypatch.setattr("fedjob.transport.wire.server.STALL_SECONDS", SimpleNamespace(value=7))
    job.line.rate = 1 << 17
    with caplog.at_level(logging.INFO, "fedjob"):
        job.send()
    assert "interrupted" not in caplog.text


@pytest.mark.integration
def test_the_server_closes_the_connection_of_a_site_that_has_vanished(job, monkeypatch):
    monkeypatch.setattr("fedjob.transport.wire.liveness.SILENT_SECONDS", SimpleNamespace(value=1))
    job.line.stop()
    wait_until(lambda: job.coordinator.sites()[0].state == "Lost")


@pytest.mark.nightly
def test_a_site_notices_that_its_server_has_vanished(job):
    job.line.stop()
    wait_until(lambda: not job.site.is_connected())


@pytest.mark.integration
def test_an_upload_that_ends_early_keeps_every_whole_chunk(job):
    submit = job.call("a", "Submit")
    data = [job.result[1][0].read(at, at + CHUNK_BYTES) for at in (0, CHUNK_BYTES)]
    chunks = [frames.chunk_frame(Chunk(0, i * CHUNK_BYTES, digest(each), each)) for i, each in enumerate(data)]
    with pytest.raises(grpc.RpcError, match="without a seal"):
        list(submit(iter([announcement(job), *chunks])))

    want = wire.Reply.FromString(next(submit(job.kept_open(announcement(job))))).want
    assert [each.start for each in want.ranges] == [2 * CHUNK_BYTES]


@pytest.mark.integration
def test_both_ends_warn_of_a_link_that_is_cut_within_every_chunk(job, caplog, monkeypatch):
    strike = job.line._strike
    sent = 0

    def cut_early(direction, piece):
        nonlocal sent
        sent += len(piece) if direction == "up" else 0
        is_reported = caplog.text.count(f"{FRUITLESS_ATTEMPTS} attempts in a row") >= 2
        if sent < CHUNK_BYTES // 4 or is_reported:
            return strike(direction, piece)
        sent = 0
        return b"", "RST"

    monkeypatch.setattr(job.line, "_strike", cut_early)
    monkeypatch.setattr("fedjob.client.link.outage.MAX_BACKOFF_SECONDS", 0.3)
    with caplog.at_level(logging.WARNING):
        job.send()
    assert "site a cannot upload" in caplog.text
    assert "a transfer is stuck" in caplog.text
