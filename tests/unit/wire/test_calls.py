"""A call that the server ends from outside its handler does not leave the peer waiting."""

from __future__ import annotations

import asyncio
import threading
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from fedjob.errors import TransportError
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from fedjob.transport.wire import frames
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.calls import OpenCalls
from fedjob.transport.wire.channel import Channel
from fedjob.transport.wire.server import serve
from fedjob.transport.wire.status import PermissionDenied
from fedjob.trust.security import certificates

CHUNK = frames.chunk(Chunk(0, 0, digest(bytes(CHUNK_BYTES)), bytes(CHUNK_BYTES)))


async def download(fetch, calls, read=list):
    """Serve `fetch`, and pass the chunks of a download to `read`."""
    now, life = datetime.now(UTC), timedelta(hours=1)
    authority = certificates.create_authority("job-1", now=now, lifetime=life)
    own = certificates.issue(authority, authority.server(), now=now, lifetime=life, dns_names=["localhost"])
    site = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)
    service = SimpleNamespace(
        granted_connections=1, reserve=lambda *_: wire.Grant(), fetch_ranges=fetch, submit_ranges=0
    )
    server, port = await serve(service, "127.0.0.1:0", own, calls=calls)
    channel = Channel(f"127.0.0.1:{port}", "localhost", site)
    try:
        async with asyncio.timeout(20):
            await asyncio.to_thread(read, channel.fetch("0" * 64, Range(0, 0, 2 * CHUNK_BYTES)))
    finally:
        channel.close()
        await server.stop(0)


@pytest.mark.security
@pytest.mark.parametrize("turns", range(1, 5))
def test_a_download_that_is_revoked_during_its_first_chunk_ends_with_a_refusal(turns):
    calls = OpenCalls()

    def revoke(peer, after):
        """Revoke after this many turns of the event loop, while gRPC writes the chunk."""
        if after:
            asyncio.get_running_loop().call_soon(revoke, peer, after - 1)
        else:
            calls.revoke([peer])

    async def fetch(peer, _):
        revoke(peer, turns)
        yield CHUNK
        await asyncio.Event().wait()

    with pytest.raises(PermissionDenied, match="revoked"):
        asyncio.run(download(fetch, calls))


@pytest.mark.integration
def test_a_server_that_sends_more_than_was_requested_stalls_and_the_site_retries(monkeypatch):
    limit, ended = SimpleNamespace(value=1), threading.Event()
    monkeypatch.setattr("fedjob.transport.wire.server.STALL_SECONDS", limit)

    async def fetch(*_):
        try:
            while True:
                yield CHUNK
        finally:
            ended.set()

    def read(chunks):
        next(chunks)
        assert ended.wait(20)
        list(chunks)

    with pytest.raises(TransportError, match="was not requested") as error:
        asyncio.run(download(fetch, OpenCalls(), read))
    assert type(error.value) is TransportError
