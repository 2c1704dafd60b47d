"""A local copy of the records of a job on a cluster, which `fedjob track` follows. Only new bytes travel."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, Callable
from pathlib import Path

from ...server.read_file import SIZE_BYTES
from ...telemetry.records import HISTORY_FILE, METRICS_FILE, STATUS_FILE
from ..client import Connection
from ..errors import (
    ApiFailure,
    ClusterError,
    JobNotFound,
    StreamCut,
    Unreachable,
)
from ..jobs import Raw, changes, condition, verdict
from ..volumes.pod_files import NoSuchFile, Volume

Read = Callable[[str, int], AsyncGenerator[bytes]]  # as `Volume.read`

_PERIOD_SECONDS = 3.0  # each copy runs three short commands in the server's container
_TRIES = 6  # of the last copy
_OVERLAP_BYTES = 256  # read again, to notice that a file has changed below its end


def is_at_rest(job: Raw) -> bool:
    """Return whether a job has ended or is suspended, so that no server writes to its volume."""
    return verdict(job) is not None or condition(job, "Suspended").get("status") == "True"


async def follow(cluster: Connection, job: Raw, folder: Path, image: str) -> None:
    """Keep the copy up to date until the job is at rest. Raises ClusterError if it is deleted."""
    copying = asyncio.create_task(_keep_copying(Volume(cluster, job, only_server=True), folder))
    resting = asyncio.create_task(_at_rest(cluster, job))
    try:
        done, _ = await asyncio.wait((copying, resting), return_when=asyncio.FIRST_COMPLETED)
        job = done.pop().result()
    finally:
        copying.cancel()
        resting.cancel()
        await asyncio.gather(copying, resting, return_exceptions=True)
    async with Volume(cluster, job, image) as volume:
        for _ in range(_TRIES - 1):
            with contextlib.suppress(StreamCut, Unreachable):
                await copy(volume.read, folder)
                return
            await asyncio.sleep(_PERIOD_SECONDS)
        await copy(volume.read, folder)


async def _at_rest(cluster: Connection, job: Raw) -> Raw:
    async for now in changes(cluster, job):
        if is_at_rest(now):
            return now
    raise JobNotFound(f"{job['metadata']['name']} was deleted")


async def _keep_copying(volume: Volume, folder: Path) -> Raw:
    """Copy from the server's pod whenever there is one. A temporary pod could take the next server's volume or quota."""
    while True:
        try:
            await copy(volume.read, folder)
        except ClusterError:  # between two servers; the last copy reports an error that lasts
            pass
        except ApiFailure as e:
            if not e.passing and e.status != 400:  # 400: the pod has just ended
                raise
        await asyncio.sleep(_PERIOD_SECONDS)


async def copy(read: Read, folder: Path) -> None:
    """Bring the copy up to date. Its status is replaced last, so that it never tells of rounds that the copy lacks."""
    status = folder / f".{STATUS_FILE}"
    try:
        await _fetch(read, STATUS_FILE, 0, status)
    except NoSuchFile:
        return
    for name in (HISTORY_FILE, METRICS_FILE):
        with contextlib.suppress(NoSuchFile):  # written with the first round or the first logged value
            await _extend(read, folder / name)
    status.replace(folder / STATUS_FILE)


async def _extend(read: Read, path: Path) -> None:
    """Append the new complete lines of a file: a restarted server removes an incomplete one."""
    part = path.with_name(f".{path.name}")
    with path.open("a+b") as file:
        start = max(file.seek(0, os.SEEK_END) - _OVERLAP_BYTES, 0)
        file.seek(start)
        known = file.read()
        await _fetch(read, path.name, start, part)
        with part.open("rb") as news:
            if news.read(len(known)) == known:
                file.writelines(line for line in news if line.endswith(b"\n"))
                return
    path.unlink()  # a node has lost power, and with it the end of the file
    await _extend(read, path)


async def _fetch(read: Read, name: str, start: int, part: Path) -> None:
    """Write a file from `start` on to `part`; nothing if it is shorter. Raises StreamCut."""
    head = b""
    with part.open("wb") as file:
        async for data in read(name, start):
            lacking = SIZE_BYTES - len(head)
            head += data[:lacking]
            file.write(data[lacking:])
        if len(head) < SIZE_BYTES or start + file.tell() < int.from_bytes(head, "big"):
            raise StreamCut(f"received {file.tell()} bytes of {name}")
