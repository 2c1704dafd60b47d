"""Copies of a server's whole volume, to a file and back, through the API server. `volume_archive` is the other end."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import inspect
import os
import zlib
from collections.abc import AsyncGenerator
from pathlib import Path

from ...api.v1alpha1.names import STATE_FOLDER
from ...base.text.sanitize import one_line
from ..errors import ClusterError, ExecFailed, StreamCut
from ..events import transferring
from ..status.next_steps import call
from . import volume_archive
from .pod_files import Volume
from .reader_pod import READER
from .upload import WritableVolume

_TRIES = 3
_BLOCK_BYTES = 1 << 20


class VolumeSource(Volume):
    """The volume of a job that may be training."""

    async def save(self, target: Path) -> tuple[int, str]:
        """Write an archive of the volume; return its size and SHA-256. Raises ClusterError and OSError."""
        for _ in range(_TRIES):
            try:
                return await self._save_once(target)
            except StreamCut as e:
                why = f"{e}; try again"
            except ExecFailed as e:
                if e.exit_code == volume_archive.EXIT_CHANGED:
                    why = f"its files change too fast; suspend the job first: {call('suspend', self.job)}"
                else:
                    why = f"exit code {e.exit_code}: {one_line(e.words)}"
        raise ClusterError(why)

    async def _save_once(self, target: Path) -> tuple[int, str]:
        pod, container = await self._place()
        stream = self.cluster.execute(self._namespace, pod, container, _command("pack"))
        digest = hashlib.sha256()
        with target.open("wb") as file, transferring(target.name) as tell:
            async with contextlib.aclosing(stream):
                async for data in stream:
                    file.write(data)
                    digest.update(data)
                    tell(file.tell(), 0)
            file.flush()
            await asyncio.to_thread(os.fsync, file.fileno())
            return file.tell(), digest.hexdigest()


class VolumeTarget(WritableVolume):
    """A new volume that no server has used."""

    async def fill(self, archive: Path, size_bytes: int) -> None:
        """Unpack an archive on the volume. Raises ClusterError."""
        pod = await self._writer()
        command = [*_command("unpack"), str(size_bytes)]
        try:
            async for _ in self.cluster.execute(self._namespace, pod, READER, command, _read(archive)):
                pass
        except ExecFailed as e:
            raise ClusterError(f"cannot unpack {archive}: exit code {e.exit_code}: {one_line(e.words)}") from None
        except StreamCut as e:
            raise ClusterError(f"cannot upload {archive}: {e}; run the command again") from None


def _command(action: str) -> list[str]:
    # The command travels in a URL, which many proxies limit to 8 KiB.
    packed = base64.b64encode(zlib.compress(inspect.getsource(volume_archive).encode())).decode()
    program = f"import base64, zlib; exec(zlib.decompress(base64.b64decode('{packed}')))"
    return ["python", "-c", program, action, STATE_FOLDER]


async def _read(archive: Path) -> AsyncGenerator[bytes]:
    try:
        size = archive.stat().st_size
        with archive.open("rb") as file, transferring(archive.name, size) as tell:
            while block := await asyncio.to_thread(file.read, _BLOCK_BYTES):
                yield block
                tell(file.tell(), size)
    except OSError as e:
        raise ClusterError(f"{archive}: {e.strerror}") from e
