"""Transfers over several connections, between a real client and server with a slow line between them."""

import contextlib
import gc
import os
import threading
import weakref
from types import SimpleNamespace

import grpc
import numpy as np
import psutil
import pytest

from fedjob.api.limits import CHUNK_CALLS, OPEN_CALLS, OPEN_FETCHES, SITE_CONNECTIONS, SPARE_CONNECTIONS
from fedjob.client import messages
from fedjob.client.link.download_cache import DownloadCache
from fedjob.model.header import Header
from fedjob.tensors.safetensors import Decoder, flatten
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from fedjob.transport.objects.partial import PartialUpload
from fedjob.transport.wire import frames
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.calls import OpenCalls
from fedjob.transport.wire.options import UPLOAD_KEY
from harness.chaos.plan import Cut, Flip
from harness.lined_job import LinedJob
from harness.patience import PATIENCE_SECONDS, wait_until


@pytest.fixture
def job(tmp_path, serving):
    with contextlib.ExitStack() as stack:
        yield LinedJob(tmp_path, serving, stack)


@pytest.mark.integration
def test_both_directions_use_several_connections_of_a_proxy_and_survive_their_faults(job):
    job.line.http = True
    job.join()
    faults = [each for way in ("down", "up") for each in (Cut((), "RST", way, 5 << 20), Flip((), way, 15 << 20, 3))]
    armed = [job.line.arm(fault) for fault in faults]
    job.receive()
    assert job.line.made > 8
    wait_until(lambda: job.coordinator.sites()[0].state == "Training")
    job.send()
    assert all(each.struck.is_set() for each in armed)


@pytest.mark.integration
@pytest.mark.parametrize("latency", [pytest.param(0, id="one connection"), pytest.param(0.02, id="several")])
def test_resumed_transfers_release_their_tensors_without_a_garbage_collection(job, latency):
    job.line.latency = latency
    job.join()
    cuts = [job.line.arm(Cut((), "RST", direction, 2 << 20)) for direction in ("down", "up")]
    decoder, update = Decoder({"w": "numpy"}), job.values + 1
    references = [weakref.ref(decoder), weakref.ref(update)]
    gc.disable()
    try:
        job.site.fetch(job.task.parts[0], decoder.write_at)
        header = Header(base=job.file.digest)
        assert job.site.submit(*messages.announce(job.task, header, {"params": flatten({"w": update})})).accepted
        del decoder, update
        assert all(cut.struck.is_set() for cut in cuts)
        wait_until(lambda: all(reference() is None for reference in references))
    finally:
        gc.enable()
    wait_until(lambda: job.means)


@pytest.mark.integration
def test_the_client_closes_an_idle_connection_after_every_download(job, monkeypatch):
    """Otherwise the server does so after a minute, and gRPC writes that to the script's log as an error."""
    monkeypatch.setattr("fedjob.transport.wire.channel._IDLE_SECONDS", 1)
    job.join()
    for downloads in (1, 2):
        [chunk] = job.site._endpoint.channel.fetch(job.file.digest, Range(0, 0, CHUNK_BYTES))
        assert (len(chunk.data), job.line.made) == (CHUNK_BYTES, 1 + downloads)
        wait_until(lambda: len(job.line._connections) == 1, 20)


@pytest.mark.nightly
@pytest.mark.parametrize("hangs", [False, True])
def test_a_gateway_that_allows_two_connections_is_enough(job, hangs):
    job.line.most, job.line.hangs = 2, hangs
    job.join()
    job.receive()
    job.send()
    assert job.line.made == 2


@pytest.mark.nightly
def test_a_download_resumes_from_scattered_chunks(job, tmp_path):
    job.join()
    kept = DownloadCache(tmp_path, job.task.parts[0], after_seconds=0.0)
    for index in (1, 20, 22):
        at = index * CHUNK_BYTES
        kept.keep(Chunk(0, at, job.file.digest_at(index), job.file.bytes_at(at, CHUNK_BYTES)))
    with contextlib.closing(kept):
        job.receive(kept)
    assert job.site.counters.bytes_down == job.file.size - 3 * CHUNK_BYTES
    job.send()


@pytest.mark.nightly
def test_interrupted_and_finished_transfers_leave_no_chunks_or_descriptors(job):
    def interrupt(*_):
        raise KeyboardInterrupt

    def count_chunks():
        return sum(type(each) is Chunk for each in gc.get_objects())

    gc.collect()
    chunks_of_other_tests = count_chunks()
    job.join()
    job.receive()
    gc.collect()
    descriptors = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    gc.disable()
    try:
        for _ in range(5):
            with pytest.raises(KeyboardInterrupt):
                job.site.fetch(job.task.parts[0], interrupt)
            job.receive()
        job.send()
        assert count_chunks() < chunks_of_other_tests + 8
    finally:
        gc.enable()
    assert len(os.listdir("/proc/self/fd")) < descriptors + 8  # noqa: PTH208
    wait_until(lambda: not any(thread.name == "fedjob-stream" for thread in threading.enumerate()))


@pytest.mark.security
@pytest.mark.integration
def test_chunk_calls_reach_only_the_callers_own_upload_and_are_bounded(job):
    job.join()
    announce, _ = job.result
    announce.attempt, announce.upload = 1, "a" * 32
    first = wire.Frame(announce=announce, parallel=True).SerializeToString()
    next(upload := job.call("a", "Submit")(job.kept_open(first)))
    zeros, named = bytes(CHUNK_BYTES), [(UPLOAD_KEY, announce.upload)]
    piece = frames.chunk(Chunk(0, CHUNK_BYTES, digest(zeros), zeros))
    beyond = wire.Wanted(digest=job.file.digest, stop=job.file.size + 1).SerializeToString()
    one = wire.Wanted(digest=job.file.digest, stop=CHUNK_BYTES).SerializeToString()
    for site, name, message, error in (
        ("x", "SubmitRanges", piece, "PERMISSION_DENIED"),
        ("x", "Reserve", b"", "PERMISSION_DENIED"),
        ("b", "SubmitRanges", piece, "no such upload"),
        ("x", "FetchRanges", one, "PERMISSION_DENIED"),
        ("a", "FetchRanges", beyond, "invalid range"),
        ("a", "SubmitRanges", frames.chunk(Chunk(0, 0, digest(zeros), b"x", is_delta=True)), "takes no delta"),
    ):
        with pytest.raises(grpc.RpcError, match=error):
            list(job.call(site, name)(iter([message]), metadata=named))
    assert list(job.coordinator.uploads.unwritten_bytes()) == ["a"]
    assert job.coordinator.bytes_in == 0

    puts = [job.call("a", "SubmitRanges") for _ in range(8)]
    calls = [puts[i % 8](job.kept_open(), metadata=named) for i in range(CHUNK_CALLS.value + 3)]
    wait_until(lambda: sum(call.done() for call in calls) == 3)
    for call in (*calls, upload):
        call.cancel()
    job.send()


@pytest.mark.security
@pytest.mark.integration
@pytest.mark.parametrize("name", ["FetchRanges", "Fetch"])
def test_eight_sites_that_do_not_read_their_chunks_block_no_download(job, name):
    job.line.latency = 0.02 if name == "FetchRanges" else 0.0
    job.join()
    wanted = wire.Wanted(digest=job.file.digest, stop=job.file.size)
    unread = []
    for number, site in enumerate("bcdefghi"):
        job.connect(site, job.address).next_task(PATIENCE_SECONDS)
        count = (64 >> number) + 1 if name == "FetchRanges" else OPEN_FETCHES.value  # all that is left
        methods = [job.call(site, name) for _ in range(1 + count // 20)]
        unread += [methods[i % len(methods)](iter([wanted.SerializeToString()])) for i in range(count)]
        for call in unread:
            call.initial_metadata()
    job.receive()
    assert not any("took no chunk" in call.details() for call in unread if call.done()), "it waited for their timeout"
    for call in unread:
        call.cancel()
    job.send()


@pytest.mark.security
@pytest.mark.integration
def test_a_site_cannot_hold_more_connections_than_it_is_granted(job):
    job.join()
    most = SITE_CONNECTIONS.value + SPARE_CONNECTIONS.value
    server_port = int(job.address.rpartition(":")[2])

    def count_connections():
        found = psutil.net_connections("tcp")
        return sum(each.laddr.port == server_port and each.status == "ESTABLISHED" for each in found)

    others = count_connections()
    for _ in range(most + 20):
        assert list(job.call("b", "Reserve")(iter([b""])))
    assert count_connections() <= others + most

    busy = [job.call("c", "FetchRanges")(job.kept_open()) for _ in range(most + 3)]
    wait_until(lambda: sum(call.done() for call in busy) >= 3)
    assert count_connections() <= others + 2 * most
    job.receive()
    job.send()


@pytest.mark.integration
@pytest.mark.parametrize("ending", ["answered", "aborted", "cancelled"])
def test_ended_calls_do_not_use_up_the_streams_of_a_connection(job, ending, request):
    job.join()
    last = job.file.size // CHUNK_BYTES * CHUNK_BYTES
    wanted = wire.Wanted(digest=job.file.digest, start=last, stop=job.file.size).SerializeToString()
    fetch = job.call("a", "Fetch")
    gc.disable()
    request.addfinalizer(gc.enable)
    for _ in range(2 * OPEN_CALLS.value):
        if ending == "aborted":
            assert fetch(iter([b""])).code() == grpc.StatusCode.NOT_FOUND
        elif ending == "cancelled":
            (call := fetch(job.kept_open())).initial_metadata()
            assert call.cancel()
        assert len(list(fetch(iter([wanted])))) == 1


@pytest.mark.integration
def test_a_site_that_reads_again_after_a_stall_is_told_to_retry(job, monkeypatch):
    job.join()
    wanted = wire.Wanted(digest=job.file.digest, stop=job.file.size).SerializeToString()
    with monkeypatch.context() as patch:
        patch.setattr("fedjob.transport.wire.server.STALL_SECONDS", SimpleNamespace(value=0.3))
        ended, end = threading.Event(), OpenCalls.end
        patch.setattr(OpenCalls, "end", lambda *args: (end(*args), ended.set()))
        call = job.call("a", "FetchRanges")(iter([wanted]))
        assert ended.wait(PATIENCE_SECONDS)
    with pytest.raises(grpc.RpcError, match="took no chunk"):
        list(call)
    assert call.code() == grpc.StatusCode.UNAVAILABLE


def pieces(tree):
    encoder = flatten(tree)
    size = encoder.layout.size
    return size, [(at, bytes(encoder.read(at, min(at + CHUNK_BYTES, size)))) for at in range(0, size, CHUNK_BYTES)]


def test_a_nan_that_overtakes_the_header_is_found(tmp_path):
    values = np.zeros(CHUNK_BYTES, np.float32)
    size, found = pieces({"fine": values, "w": np.where(np.arange(values.size) == 7, np.nan, values)})
    with contextlib.closing(PartialUpload(tmp_path, "a", "1", [("params", size)])) as partial:
        partial.resume()
        for at, data in reversed(found):
            partial.write(Chunk(0, at, digest(data), data))
        assert partial.non_finite() == {"params": ["w"]}


def test_of_tied_tensors_the_last_wins_in_any_order_of_arrival():
    tied = np.zeros(CHUNK_BYTES // 2, np.float32)
    _, (first, *rest) = pieces({"embedding": tied + 1, "head": tied + 2})
    decoder = Decoder(memory=lambda _: {"embedding": tied, "head": tied})
    for at, data in (first, *reversed(rest)):
        decoder.write_at(at, data)
    assert np.all(tied == 2)
