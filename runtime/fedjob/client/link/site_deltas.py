"""Lossless deltas at a site: the coding of a transfer's chunks, and the upkeep of the base."""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from functools import cached_property, partial
from typing import TYPE_CHECKING

from ...api.config import SiteConfig
from ...errors import CodecError, TransportError
from ...model import ParamsType
from ...model.header import Header, read_header
from ...model.task_kinds import OFFER
from ...tensors.safetensors import Layout
from ...transport.objects import chunks
from ...transport.objects.chunks import Chunk, Range
from ...transport.objects.payoff import Payoff
from ...transport.objects.tensor_file import TensorFile
from ...transport.objects.time_saving import TimeSaving
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.parallel import Transfer
from . import delta_base
from .delta_choices import DeltaChoices
from .download_cache import DownloadCache

if TYPE_CHECKING:
    from ...transport.objects.delta_coder import DeltaCoder

log = logging.getLogger("fedjob")
PART = "params"  # optimizer state and control variates change too much from round to round
_DECODING_CHUNKS = 4


class SiteDeltas:
    """Deltas in the parallel transfers of one process. A transfer on a near link never comes here."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self._choices = DeltaChoices(is_forced=config.always_deltas, is_masked=config.masking is not None)
        self._decodable = 0.0  # chunks
        self._payoff = Payoff()  # of uploads

    def close(self) -> None:
        """Free the base's disk space."""
        delta_base.delete(self._config.work)

    @cached_property
    def _coder(self) -> DeltaCoder:
        from ...transport.objects.delta_coder import DeltaCoder

        return DeltaCoder()

    # ------------------------------------------------------------------------------------------------------ downloads

    def download(
        self, part: wire.Part, cache: DownloadCache, transfer: Transfer, ranges: Sequence[Range]
    ) -> Iterator[Chunk]:
        """Yield the plain chunks of a model as `Transfer.get` does, and let the cache become the next base."""
        began = time.monotonic()
        plan = self._choices.plan_download(has_room=delta_base.has_room(self._config, part.size))
        if plan.keeps_base:
            cache.keep_as_base()
        else:
            delta_base.delete(self._config.work)

        base = delta_base.find(self._config.work) if plan.names_base and _can_start_workers() else None
        ask = partial(self._ask_for_delta, base, transfer) if plan.asks_for_deltas else None
        pieces = transfer.get(part.digest, ranges, ask)
        yield from self._decode_all(pieces, part.size, base) if ask else pieces
        if _count_bytes(ranges) == part.size:
            self._choices.downloads.record(time.monotonic() - began, part.size, is_coded=base is not None)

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
            log.warning(
                "cannot decode a lossless delta (%s): the previous model is damaged, in %s or at the server; "
                "downloading the rest plain",
                e,
                self._config.work,
            )
            delta_base.delete(self._config.work)
            raise TransportError(str(e)) from None

    # -------------------------------------------------------------------------------------------------------- uploads

    def begin_upload(self, announce: wire.Announce, transfer: Transfer) -> UploadDeltas | None:
        """Return the coding for a result; None for a kind of result that is always sent plain."""
        is_for_server = not announce.HasField("rule") and not announce.key.HasField("sender")
        has_model = any(part.name == PART for part in announce.parts)
        is_initial = announce.key.kind == OFFER.name  # which has no base, and is too slow to compare others with
        if is_initial or not (is_for_server and has_model):
            return None
        header = read_header(announce.header)
        is_difference = isinstance(header, Header) and header.params_type == ParamsType.DIFF  # which needs no base
        base = None if is_difference else delta_base.find(self._config.work)
        can_code = (is_difference or base is not None) and _can_start_workers()
        coder = self._coder if can_code and self._choices.codes_upload() else None
        return UploadDeltas(coder, base, self._payoff, transfer, self._choices.uploads)


class UploadDeltas:
    """Codes the chunks of one upload, or only times it if there is no coder. offer: tells the server the base."""

    def __init__(
        self, coder: DeltaCoder | None, base: TensorFile | None, payoff: Payoff, transfer: Transfer, times: TimeSaving
    ) -> None:
        self.offer = wire.Deltas(base=base.digest if base else "") if coder else None
        self._coder = coder
        self._base = base
        self._payoff = payoff
        self._transfer = transfer
        self._times = times
        self._began = time.monotonic()

    def encode(self, piece: Chunk, layout: Layout) -> Chunk | Future[Chunk]:
        """Start to code a chunk; return it as it is if either end has no time for that.

        With a wait of up to a round trip, the rest of the window still fills the link.
        """
        wait_seconds = self._transfer.round_trip
        if self._coder is None or self._transfer.server_backlog_seconds > wait_seconds:
            return piece
        if not self._coder.takes(self._payoff, wait_seconds):
            return piece
        return self._coder.submit(partial(self._coder.encode, piece, layout, self._base, self._payoff))

    def record_sent(self, ranges: Sequence[Range], size: int) -> None:
        """Count the time until these ranges had arrived, if they are the whole result. size: of all its parts."""
        if _count_bytes(ranges) == size:
            self._times.record(time.monotonic() - self._began, size, is_coded=self._coder is not None)


def _can_start_workers() -> bool:
    return threading.main_thread().is_alive()  # no longer while the interpreter exits


def _count_bytes(ranges: Sequence[Range]) -> int:
    return sum(each.stop - each.start for each in ranges)
