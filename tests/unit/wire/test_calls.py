"""Revocation ends a peer's open calls, wherever they are."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from fedjob.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from fedjob.security import certificates
from fedjob.wire import frames
from fedjob.wire.calls import OpenCalls
from fedjob.wire.channel import Channel, PermissionDenied
from fedjob.wire.server import serve


@pytest.mark.security
@pytest.mark.parametrize("turns", range(1, 5))
def test_a_download_that_is_revoked_during_its_first_chunk_ends_with_a_refusal(turns):
    now, life, calls = datetime.now(UTC), timedelta(hours=1), OpenCalls()
    authority = certificates.create_authority("job-1", now=now, lifetime=life)
    own = certificates.issue(authority, authority.server(), now=now, lifetime=life, dns_names=["localhost"])
    site = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)

    def revoke(peer, after):
        """Revoke after this many turns of the event loop, while gRPC writes the chunk."""
        if after:
            asyncio.get_running_loop().call_soon(revoke, peer, after - 1)
        else:
            calls.revoke([peer])

    async def fetch(peer, _):
        revoke(peer, turns)
        yield frames.chunk(Chunk(0, 0, digest(bytes(CHUNK_BYTES)), bytes(CHUNK_BYTES)))
        await asyncio.Event().wait()

    async def download():
        server, port = await serve(SimpleNamespace(fetch=fetch), "127.0.0.1:0", own, calls=calls)
        channel = Channel(f"127.0.0.1:{port}", "localhost", site)
        try:
            async with asyncio.timeout(20):
                await asyncio.to_thread(list, channel.fetch("0" * 64, Range(0, 0, 2 * CHUNK_BYTES)))
        finally:
            channel.close()
            await server.stop(0)

    with pytest.raises(PermissionDenied, match="revoked"):
        asyncio.run(download())
