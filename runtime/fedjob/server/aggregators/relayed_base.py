"""The base model and the inputs at an aggregator, which has no disk for them, and asks the server for each chunk."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from ...api.config import ServerConfig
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


def relay_bundles(config: ServerConfig, uplink: Uplink) -> dict[str, TensorFile]:
    """Return the objects that sites download before their scripts start, by digest."""
    return {
        each.digest: _RelayedBase(Path(), Layout(()), each.digest, b"", uplink, each.size)
        for each in (config.job.spec.model.base, *config.inputs)
        if each and each.digest and each.size
    }
