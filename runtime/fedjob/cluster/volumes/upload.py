"""Resumable upload of a model to the volume of a job's server, through a temporary pod that mounts it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from pathlib import Path

from ...api.backoff import backoff_seconds
from ...api.v1alpha1.adoption import job_uid
from ...api.v1alpha1.names import INITIAL_FOLDER, POD, ROLE_LABEL, SERVER, STATE_FOLDER, UID_LABEL
from ...base.text.formatting import bytes_text
from ...errors import ConfigError
from ...server import initial_file
from ...server.initial_file import BLOCK_BYTES, COUNT_BYTES, EXIT_CUT, EXIT_DAMAGED, EXIT_NO_SPACE
from ...transport.objects import chunks
from ...transport.objects.chunks import CHUNK_BYTES
from ..control.local_model import LocalModel
from ..errors import (
    ApiFailure,
    ClusterError,
    ExecFailed,
    StreamCut,
    Unreachable,
)
from ..events import notify, transferring
from .pod_files import Volume
from .reader_pod import READER, SOURCE_FOLDER, WRITER

_TRIES = 8  # consecutive attempts without progress, in about a minute
_PAUSE_SECONDS = 0.5  # before the second attempt; doubles with each


class Damaged(ClusterError):  # noqa: N818 - a state
    """What has arrived on the volume has another digest, and was deleted."""


@dataclass(frozen=True)
class Payload:
    """What to upload.

    path: for messages. digest: the object digest. read: takes an offset and a size. folder: on the volume.
    config: that of an adapter, b"" for none.
    """

    path: Path
    digest: str
    size: int
    read: Callable[[int, int], bytes]
    folder: str
    config: bytes = b""

    @classmethod
    def of_model(cls, model: LocalModel) -> Payload:
        """Return the payload of an initial model."""

        def read(offset: int, size: int) -> bytes:
            with model.path.open("rb") as file:
                file.seek(offset)
                return file.read(size)

        return cls(model.path, model.digest, model.size, read, INITIAL_FOLDER, model.config)

    def has_changed(self) -> bool:
        """Return whether its bytes have another digest by now."""
        table = b"".join(chunks.digest(self.read(at, CHUNK_BYTES)) for at in range(0, self.size, CHUNK_BYTES))
        return chunks.object_digest(self.size, table) != self.digest


class WritableVolume(Volume):
    """The volume of a job whose server does not run. All uploads to a job use one pod, as only one node can mount it."""

    writes = True

    async def write(self, model: Payload) -> AsyncGenerator[int]:
        """Send what the volume lacks; yield how many bytes it has, first before any is sent. Raises StreamCut."""
        pod = await self._writer()
        command = ["python", "-m", initial_file.__name__, "receive", model.folder, model.digest]
        command += [str(model.size), str(len(model.config))]
        held: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        stream, told = self.cluster.execute(self._namespace, pod, READER, command, _rest(model, held)), b""
        try:
            async with contextlib.aclosing(stream):
                async for data in stream:
                    told += data
                    while len(told) >= COUNT_BYTES:
                        count, told = int.from_bytes(told[:COUNT_BYTES], "big"), told[COUNT_BYTES:]
                        if not held.done():
                            held.set_result(count)
                        yield count
        except ExecFailed as e:
            raise _failure(model, pod, e) from None
        except ApiFailure as e:
            if e.status in (400, 404):  # the pod has just ended
                raise StreamCut(str(e)) from e
            raise

    async def copy(self, model: Payload) -> None:
        """Copy a model from the same folder of the `source` claim, and verify it. Raises ClusterError."""
        pod = await self._writer()
        file = model.folder.replace(STATE_FOLDER, SOURCE_FOLDER) + "/model.safetensors"
        command = ["python", "-m", initial_file.__name__, "copy", model.folder, model.digest, file]
        try:
            async for _ in self.cluster.execute(self._namespace, pod, READER, command):
                pass
        except ExecFailed as e:
            raise ClusterError(f"the copy in pod {pod} has ended with exit code {e.exit_code}") from None

    async def _writer(self) -> str:
        """Return the running pod, also that of a command that was killed; start one if there is none."""
        of_job = f"{UID_LABEL}={job_uid(self.job)},{ROLE_LABEL}="
        self._reader = ""
        for pod in await self._list(POD, [("labelSelector", of_job + WRITER)]):
            if "deletionTimestamp" not in pod["metadata"]:
                self._reader = str(pod["metadata"]["name"])
                if await self._reader_runs():
                    return self._reader
                await self._remove_reader()
        await self._start_reader([("labelSelector", of_job + SERVER)])
        return self._reader


async def _rest(model: Payload, held: asyncio.Future[int]) -> AsyncGenerator[bytes]:
    """Yield the adapter's configuration, and the bytes of the model after those that the volume has."""
    at = await held
    if model.config:
        yield model.config
    try:
        while at < model.size:
            if not (block := await asyncio.to_thread(model.read, at, min(BLOCK_BYTES, model.size - at))):
                raise _changed(model)
            at += len(block)
            yield block
    except ConfigError as e:
        raise _changed(model) from e
    except OSError as e:
        raise ClusterError(f"{model.path}: {e.strerror}") from e


def _changed(model: Payload) -> ClusterError:
    return ClusterError(f"{model.path}: has changed during the upload; run the command again once it is complete")


def _failure(model: Payload, pod: str, end: ExecFailed) -> ClusterError:
    what = f"cannot upload {model.path}"
    if end.killed or end.exit_code == EXIT_CUT:
        return StreamCut(end.words or f"the command in pod {pod} was killed")
    if end.exit_code == EXIT_DAMAGED:
        return Damaged(f"{what}: {end.words}; check the storage of the server's volume")
    if end.exit_code == EXIT_NO_SPACE:
        return ClusterError(f"{what}: {end.words}; raise spec.server.storage.size, and run the command again")
    return ClusterError(f"{what} in pod {pod}: exit code {end.exit_code}: {end.words}")


async def send(
    write: Callable[[Payload], AsyncGenerator[int]], model: Payload, pause_seconds: float = _PAUSE_SECONDS
) -> None:
    """Upload a model until the volume has verified it. write: as `WritableVolume.write`. Raises ClusterError."""
    try:
        await _despite_cuts(write, model, pause_seconds)
    except Damaged:
        if await asyncio.to_thread(model.has_changed):
            raise _changed(model) from None
        notify(f"{model.path.name}: the uploaded part was damaged; starting again")
        await _despite_cuts(write, model, pause_seconds)


async def _despite_cuts(write: Callable[[Payload], AsyncGenerator[int]], model: Payload, pause_seconds: float) -> None:
    most, fruitless, name = 0, 0, model.path.name
    while True:
        before, first = most, True
        try:
            with transferring(name, model.size) as tell:
                async with contextlib.aclosing(write(model)) as counts:
                    async for count in counts:
                        if first and 0 < count < model.size:
                            at = f"{bytes_text(count)} of {bytes_text(model.size)}"
                            notify(f"{name}: resuming the upload at {at}")
                        most, first = max(most, count), False
                        tell(count, model.size)
        except (StreamCut, Unreachable, ApiFailure) as e:
            if isinstance(e, ApiFailure) and not e.passing:
                raise
            fruitless = 0 if most > before else fruitless + 1
            if fruitless >= _TRIES:
                why = f"no progress in {fruitless} consecutive attempts ({e})"
                raise ClusterError(f"cannot upload {model.path}: {why}; run the command again to resume") from e
            if not fruitless:
                notify(f"{name}: upload interrupted: {e}; retrying")
            await asyncio.sleep(backoff_seconds(fruitless - 1, pause_seconds, longest=60))
        else:
            return
