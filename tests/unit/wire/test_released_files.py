"""A transfer that fails lets go of its files at once. A reference cycle would keep their disk space."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import weakref
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import numpy as np
import pytest

from fedjob.errors import TransportError
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import frames
from fedjob.transport.wire.calls import OpenCalls
from fedjob.transport.wire.channel import Channel
from fedjob.transport.wire.server import serve
from fedjob.trust.security import certificates

CHUNK = frames.chunk(Chunk(0, 0, digest(bytes(CHUNK_BYTES)), bytes(CHUNK_BYTES)))


def write(file):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize("fault", ["refusal", "error of a worker", "disconnect", "revocation"])
def test_a_failed_transfer_releases_its_file_without_the_garbage_collector(fault, tmp_path, request):
    files, calls = [], OpenCalls()

    async def fetch(peer, _):
        file = write_values(tmp_path / "model", {"w": np.zeros(1)})
        files.append(weakref.ref(file))
        if fault == "refusal":
            raise TransportError("the task is over")
        if fault == "error of a worker":
            writing = asyncio.create_task(asyncio.to_thread(write, file))
            await writing
        if fault == "revocation":
            asyncio.get_running_loop().call_soon(calls.revoke, [peer])
            await asyncio.Event().wait()
        while True:
            yield CHUNK

    async def download():
        now, life = datetime.now(UTC), timedelta(hours=1)
        authority = certificates.create_authority("job-1", now=now, lifetime=life)
        own = certificates.issue(authority, authority.server(), now=now, lifetime=life, dns_names=["localhost"])
        site = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)
        server, port = await serve(SimpleNamespace(fetch=fetch), "127.0.0.1:0", own, calls=calls)
        try:
            channel = Channel(f"127.0.0.1:{port}", "localhost", site)
            with contextlib.closing(channel), contextlib.suppress(TransportError):
                await asyncio.to_thread(next, channel.fetch_range("0" * 64, Range(0, 0, 2 * CHUNK_BYTES)))
            for _ in range(500):
                await asyncio.sleep(0.01 if files[0]() else 0)
            assert files[0]() is None
        finally:
            await server.stop(0)

    gc.disable()
    request.addfinalizer(gc.enable)
    asyncio.run(download())
