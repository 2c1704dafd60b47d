"""The final model of a job on the site's disk: downloaded, or made of a file that the site holds."""

from __future__ import annotations

import errno
import re
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from ...api.limits import PART_BYTES
from ...errors import CodecError
from ...model.description import Description, unpacked
from ...telemetry.site_record import MODEL_FILE
from ...tensors import precision
from ...tensors.tree import with_layout
from ...transport.objects import disk_space, model_files
from ...transport.objects.tensor_file import TensorFile, file_digest, open_tensor_file, write
from ...transport.wire import wire_pb2 as wire
from ..connection import Take
from ..link.download_cache import DownloadCache

Fetch = Callable[[wire.Part, Take, DownloadCache], None]
_PART = "model"
_SPARE_BYTES = 1 << 20  # for the record that names the model
_CONVERTED = "incoming.safetensors"


class _Download(DownloadCache):
    """A download that is all on disk, and fails if it cannot be."""

    def _give_up(self, error: OSError) -> None:
        raise error

    def file(self, digest: str) -> TensorFile:
        """Return the complete download."""
        return self._partial.complete([digest])[_PART]


def store(offer: wire.FinalModel, folder: Path, held: Path, fetch: Fetch, check: Callable[[], None]) -> str:
    """Put the offered model and its adapter into a folder, and return its digest.

    held: the folder of the files that the site holds. check: raises to stop a download, which a later call resumes.
    Raises OSError, FedJobError, ValueError, and whatever `fetch` raises.
    """
    if not re.fullmatch("[0-9a-f]{64}", offer.digest) or not 8 <= offer.size <= PART_BYTES.value:
        raise CodecError("the server offers a model with an invalid digest or size")
    target = folder / MODEL_FILE
    if offer.held:
        return _place(_converted(open_tensor_file(held / offer.digest, offer.digest), offer.description, folder))
    if target.is_file() and file_digest(target) == offer.digest:  # of an earlier process
        return offer.digest
    part = wire.Part(name=_PART, size=offer.size, digest=offer.digest)
    download = _Download(folder, part, after_seconds=0.0)
    try:
        missing = sum(stop - start for start, stop, kept in download.spans(0, part.size) if not kept)
        if missing + _SPARE_BYTES > (free := shutil.disk_usage(folder).free):  # before it fills the disk for other jobs
            raise OSError(errno.ENOSPC, f"{missing} bytes needed, {free} free", str(folder))
        fetch(part, lambda *_: check(), download)
        digest = _place(download.file(part.digest))
    except (OSError, CodecError) as e:
        if isinstance(e, CodecError) or disk_space.is_full(e):
            download.discard()
        raise
    finally:
        download.close()
    download.discard()
    return digest


def _converted(master: TensorFile, packed: str, folder: Path) -> TensorFile:
    """Write a held model as the server would publish it."""
    model, names = precision.own_form(master), master.layout.by_name
    description = (unpacked(packed) if packed else Description()).of_file(names, names)
    layout = replace(model.layout, description=description.to_json() if description else "")
    return write(folder / _CONVERTED, with_layout(model, layout))


def _place(file: TensorFile) -> str:
    model_files.place(file.path, file.path.with_name(MODEL_FILE))
    return file.digest
