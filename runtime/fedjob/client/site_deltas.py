"""Lossless deltas at a site: which transfers use them, and the coding of their chunks."""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from functools import cached_property, partial
from typing import TYPE_CHECKING

from ..config import SiteConfig
from ..errors import CodecError, TransportError
from ..model import ParamsType
from ..model.header import Header, read_header
from ..objects import chunks
from ..objects.chunks import Chunk, Range
from ..objects.payoff import Payoff
from ..objects.tensor_file import TensorFile
from ..tensors.safetensors import Layout
from ..wire import wire_pb2 as wire
from ..wire.parallel import Transfer
from . import delta_base
from .download_cache import DownloadCache

if TYPE_CHECKING:
    from ..objects.delta_coder import DeltaCoder

log = logging.getLogger("fedjob")
PART = "params"  # optimizer state and control variates change too much from round to round
_FAST_BYTES_PER_SECOND = 2e9 / 8  # above this, the CPU or the window limits a transfer, and not the link
_DECODING_CHUNKS = 4


class SiteDeltas:
    """Deltas in the parallel transfers of one process. A transfer on a near link never comes here."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self._is_link_fast = False  # in the last download
        self._decodable = 0.0  # chunks
        self._payoff = Payoff()  # of uploads

    def close(self) -> None:
        """Free the base's disk space."""
        delta_base.delete(self._config.work)

    @cached_property
    def _coder(self) -> DeltaCoder:
        from ..objects.delta_coder import DeltaCoder

        return DeltaCoder()

    def _is_worth_trying(self) -> bool:
        return not self._is_link_fast and threading.main_thread().is_alive()  # no worker starts while Python exits

    # ------------------------------------------------------------------------------------------------------ downloads

    def download(
        self, part: wire.Part, cache: DownloadCache, transfer: Transfer, ranges: Sequence[Range]
    ) -> Iterator[Chunk]:
        """Yield the plain chunks of a model as `Transfer.get` does, and let the cache become the next base."""
        began = time.monotonic()
        if self._is_worth_trying() and delta_base.has_room(self._config, part.size):
            cache.keep_as_base()
            base = delta_base.find(self._config.work)
            pieces = transfer.get(part.digest, ranges, partial(self._ask_for_delta, base, transfer))
            pieces = self._decode_all(pieces, part.size, base)
        else:
            delta_base.delete(self._config.work)
            pieces = transfer.get(part.digest, ranges)

        received_bytes = 0
        for piece in pieces:
            received_bytes += len(piece.data) - piece.saved_bytes
            yield piece
        self._is_link_fast = received_bytes > _FAST_BYTES_PER_SECOND * (time.monotonic() - began)

    def _ask_for_delta(self, base: TensorFile | None, transfer: Transfer) -> wire.Deltas:
        """Return the request for a chunk. Only as many name the base as this site can decode at the link's pace."""
        if base is None:
            return wire.Deltas()
        window_seconds = 2 * transfer.round_trip  # that the link takes for a window of plain chunks
        self._decodable += window_seconds / max(self._coder.seconds_for(transfer.window), window_seconds)
        if self._decodable < 1:
            return wire.Deltas()
        self._decodable -= 1
        return wire.Deltas(base=base.digest, wait_seconds=transfer.round_trip)

    def _decode_all(self, pieces: Iterator[Chunk], size: int, base: TensorFile | None) -> Iterator[Chunk]:
        """Yield the chunks in their order, while workers decode the next ones."""
        decoding: deque[Future[Chunk]] = deque()
        for piece in pieces:
            if piece.is_delta:
                decoding.append(self._coder.submit(partial(self._decode, piece, size, base)))
            else:
                decoding.append(Future())
                decoding[-1].set_result(piece)
            while decoding and (decoding[0].done() or len(decoding) > _DECODING_CHUNKS):
                yield self._await_chunk(decoding.popleft())
        while decoding:
            yield self._await_chunk(decoding.popleft())

    def _decode(self, piece: Chunk, size: int, base: TensorFile | None) -> Chunk:
        plain = self._coder.decode(piece, size, base)
        if chunks.digest(plain.data) != plain.digest:
            raise CodecError(f"the chunk at {piece.offset} does not match its digest")
        return plain

    def _await_chunk(self, decoding: Future[Chunk]) -> Chunk:
        """Return a decoded chunk. Raises TransportError, after which the download resumes without a base."""
        try:
            return decoding.result()
        except CodecError as e:
            log.warning("a lossless delta does not fit the previous model (%s); downloading the rest plain", e)
            delta_base.delete(self._config.work)
            raise TransportError(str(e)) from None

    # -------------------------------------------------------------------------------------------------------- uploads

    def begin_upload(self, announce: wire.Announce, transfer: Transfer) -> UploadDeltas | None:
        """Return the coding for a result; None if it is sent plain."""
        is_for_server = not announce.HasField("rule") and not announce.key.HasField("sender")
        has_model = any(part.name == PART for part in announce.parts)
        is_masked = self._config.masking is not None  # which makes it random
        if is_masked or not (is_for_server and has_model and self._is_worth_trying()):
            return None
        header = read_header(announce.header)
        if isinstance(header, Header) and header.params_type == ParamsType.DIFF:
            return UploadDeltas(self._coder, None, self._payoff, transfer)  # the model is subtracted already
        base = delta_base.find(self._config.work)
        return UploadDeltas(self._coder, base, self._payoff, transfer) if base else None


class UploadDeltas:
    """Codes the chunks of one upload. offer: tells the server the base."""

    def __init__(self, coder: DeltaCoder, base: TensorFile | None, payoff: Payoff, transfer: Transfer) -> None:
        self.offer = wire.Deltas(base=base.digest if base else "")
        self._coder = coder
        self._base = base
        self._payoff = payoff
        self._transfer = transfer

    def encode(self, piece: Chunk, layout: Layout) -> Chunk | Future[Chunk]:
        """Start to code a chunk; return it as it is if either end has no time for that.

        With a wait of up to a round trip, the rest of the window still fills the link.
        """
        wait_seconds = self._transfer.round_trip
        if self._transfer.server_backlog_seconds > wait_seconds or not self._coder.takes(self._payoff, wait_seconds):
            return piece
        return self._coder.submit(partial(self._coder.encode, piece, layout, self._base, self._payoff))
