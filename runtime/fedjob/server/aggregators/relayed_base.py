"""The base model at an aggregator, which has no disk for it, and asks the server for each chunk."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from ...api.v1alpha1.base_model import Base
from ...tensors.safetensors import Layout
from ...transport.objects.chunks import Range
from ...transport.objects.tensor_file import TensorFile
from ...transport.wire.server import NotThere
from ...transport.wire.status import Gone
from .uplink import Uplink


@dataclass(frozen=True)
class _RelayedBase(TensorFile):
    uplink: Uplink
    stated_size: int

    @property
    def size(self) -> int:
        return self.stated_size

    def bytes_at(self, offset: int, size: int) -> bytes:
        pieces = self.uplink.link().channel.fetch_range(self.digest, Range(0, offset, offset + size))
        try:
            return b"".join(piece.data for piece in pieces)
        except Gone as e:
            raise NotThere(str(e)) from e


def relay_base(base: Base | None, uplink: Uplink) -> TensorFile | None:
    """Return the object that sites download, None for a job without a base model."""
    if base is None or base.digest is None or base.size is None:
        return None
    return _RelayedBase(Path(), Layout(()), base.digest, b"", uplink, base.size)
