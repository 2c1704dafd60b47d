"""Lossless deltas at a site: which transfers are coded, and the upkeep of the base."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from ...api.config import SiteConfig
from ...errors import CodecError, TransportError
from ...model import ParamsType
from ...model.header import Header, read_header
from ...model.task_kinds import OFFER
from ...tensors.safetensors import Encoder
from ...transport.objects import chunks
from ...transport.objects.chunks import Chunk
from ...transport.objects.tensor_file import TensorFile
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.download import Download
from ...transport.wire.link import Link
from . import delta_base
from .download_cache import DownloadCache

if TYPE_CHECKING:
    from ...transport.objects.delta_coder import DeltaCoder

log = logging.getLogger("fedjob")
PART = "params"  # optimizer state and control variates change too much from round to round


@dataclass(frozen=True)
class UploadDeltas:
    """The coding of one upload. offer: tells the server the base. part: index of the model among the parts."""

    offer: wire.Deltas
    part: int
    coder: DeltaCoder

    def encode(self, piece: Chunk) -> Chunk:
        """Return a chunk as it is to travel."""
        if piece.part != self.part or (not self.offer.is_forced and self.coder.skips_chunk()):
            return piece
        return self.coder.encode(piece)


class SiteDeltas:
    """Deltas in the transfers of one process. It imports the coder only when it needs it.

    warn: takes the reason and the message of a warning.
    """

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self.warn: Callable[[str, str], None] = partial(log.warning, "%s: %s")

    def close(self) -> None:
        """Free the base's disk space."""
        delta_base.delete(self._config.work)

    def receive(self, download: Download, part: wire.Part, cache: DownloadCache, link: Link) -> Iterator[Chunk]:
        """Yield the plain chunks of a model, and let the cache become the next base if the link needs one."""
        config = self._config
        is_needed = self._needs_base(link, part.size)
        if is_needed and not config.always_deltas and delta_base.may_crowd_others(config, part.size):
            is_needed = False  # a local run loses nothing by that, so there is no warning
        has_room = is_needed and delta_base.has_room(config, part.size)
        if has_room:
            cache.keep_as_base()
        else:
            delta_base.delete(config.work)

        base = delta_base.find(config.work) if self._codes(link, part.size, upload=False) else None
        asked = wire.Deltas(is_forced=config.always_deltas)
        asked.base = base.digest if base else ""
        for piece in download.receive(asked if base else None, partial(self._decode, part.size, base)):
            if is_needed and not self._needs_base(link, part.size):  # a first download shows that within moments
                is_needed = False
                cache.forgo_base()
            yield piece

        download.acknowledge(keeps_base=has_room and is_needed and self._codes(link, part.size, upload=False))
        if is_needed and not has_room:
            self.warn("VolumeTooSmall", delta_base.explain_lack_of_room(config, part.size))

    def begin_upload(self, announce: wire.Announce, parts: Sequence[Encoder], link: Link) -> UploadDeltas | None:
        """Return the coding for a result; None if it is to be sent plain."""
        names = [part.name for part in announce.parts]
        is_for_server = not announce.HasField("rule") and not announce.key.HasField("sender")
        if PART not in names or not is_for_server or announce.key.kind == OFFER.name:
            return None
        index = names.index(PART)
        layout = parts[index].layout
        if not self._codes(link, layout.size, upload=True):
            return None
        header = read_header(announce.header)
        is_difference = isinstance(header, Header) and header.params_type == ParamsType.DIFF  # which needs no base
        base = None if is_difference else delta_base.find(self._config.work)
        if base is None and not is_difference:
            return None

        from ...transport.objects.delta_coder import DeltaCoder

        offer = wire.Deltas(base=base.digest if base else "", is_forced=self._config.always_deltas)
        return UploadDeltas(offer, index, DeltaCoder(layout, base))

    def _codes(self, link: Link, size: int, *, upload: bool) -> bool:
        if upload and self._config.masking is not None:  # a masked update is random
            return False
        return self._config.always_deltas or link.is_slow_for(size, upload=upload)

    def _needs_base(self, link: Link, size: int) -> bool:
        return self._codes(link, size, upload=False) or self._codes(link, size, upload=True)

    def _decode(self, size: int, base: TensorFile | None, piece: Chunk) -> Chunk:
        """Return a chunk's plain form. Raises TransportError, after which the download resumes without a base."""
        try:
            return _decode_verified(piece, size, base) if piece.is_delta else piece
        except CodecError as e:
            log.warning(
                "cannot decode a lossless delta (%s): the previous model is damaged, in %s or at the server; "
                "downloading the rest plain",
                e,
                self._config.work,
            )
            delta_base.delete(self._config.work)
            raise TransportError(str(e)) from None


def _decode_verified(delta: Chunk, size: int, base: TensorFile | None) -> Chunk:
    from ...transport.objects.delta_coder import decode

    plain = decode(delta, size, base)
    if chunks.digest(plain.data) != plain.digest:
        raise CodecError(f"the chunk at {delta.offset} does not match its digest")
    return plain
