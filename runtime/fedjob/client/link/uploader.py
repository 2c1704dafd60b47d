"""Submits results: small ones on the control stream, others in an upload that resumes after an interruption."""

from __future__ import annotations

from collections.abc import Sequence

from ...base.text.formatting import round_text
from ...errors import TransportError
from ...telemetry.counters import ClientCounters
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.channel import Channel
from .changes import Changes
from .control_stream import ControlStream
from .enclosing import fits_one_message, in_pieces, with_data
from .inbox import Inbox
from .outage import JobOver, Outage, drop_frames
from .site_deltas import SiteDeltas
from .upload import Outgoing, Upload

_RECEIPT = object()  # a topic of `Changes`; the others are kinds of tasks


class Uploader:
    """Submits results on the caller's thread. The lock of `changes` guards the inbox and the receipts."""

    def __init__(
        self,
        channel: Channel,
        stream: ControlStream,
        inbox: Inbox,
        changes: Changes,
        counters: ClientCounters,
        deltas: SiteDeltas | None,
    ) -> None:
        self._channel = channel
        self._stream = stream
        self._inbox = inbox
        self._changes = changes
        self._counters = counters
        self._deltas = deltas
        self._receipts: dict[str, wire.Receipt | None] = {}  # of small results, by upload; None while awaited

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`. The announcement already has its attempt and its upload's ID."""
        outage = Outage(self._stream, self._changes)
        verdict = self._send_inline(announce, parts)
        if verdict is not None:
            return verdict

        result = Outgoing(announce, parts, self._counters)
        while True:
            try:
                return self._upload(result, parts, outage)
            except TransportError as error:
                drop_frames(error)
                if result.failure is not None:
                    raise result.failure from None
                with self._changes:
                    is_cancelled = self._inbox.is_over(announce.key)
                if is_cancelled:
                    message = f"{round_text(announce.key.round)} closed during the upload"
                    return wire.Verdict(reason="PastRound", message=message)
                try:
                    outage.back_off(error)
                except JobOver:
                    return wire.Verdict(reason="JobEnded", message="the job ended during the upload")

    def accept_receipt(self, receipt: wire.Receipt) -> None:
        """Pass the receipt of a small result to the thread that waits for it. The caller holds the lock."""
        if receipt.upload in self._receipts:
            self._receipts[receipt.upload] = receipt
            self._changes.about(_RECEIPT).notify_all()

    def _send_inline(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict | None:
        """Send a small result on the control stream. Returns its verdict, or None if it must be uploaded.

        If the stream breaks meanwhile, the server may have taken the result. An upload of the same ID then gets
        the same verdict.
        """
        messages = self._inline_messages(announce, parts)
        stream = self._stream
        with self._changes:
            if not messages or not stream.is_connected:
                return None
            upload = announce.upload
            number = stream.number
            self._receipts[upload] = None
            for message in messages:
                stream.send(message)
            self._changes.about(_RECEIPT).wait_for(
                lambda: self._receipts[upload] or stream.number != number or not stream.is_connected
            )

            receipt = self._receipts.pop(upload)
            if receipt is None or not receipt.HasField("verdict"):
                return None
            self._inbox.answered(announce, stream.number)
            self._counters.bytes_up += sum(part.size for part in announce.parts)
            return receipt.verdict

    def _inline_messages(self, announce: wire.Announce, parts: Sequence[Encoder]) -> list[wire.Upward]:
        """Return a result with its data as events of the control stream, or none if it is too large."""
        with self._changes:
            granted_bytes = self._inbox.inline_bytes(announce.key)
        announce.receipt_may_wait = granted_bytes > 0  # the next request follows soon, and nothing else waits for it
        if fits_one_message(announce, parts):
            return [wire.Upward(result=with_data(announce, parts))]
        return in_pieces(announce, parts, granted_bytes)

    def _upload(self, result: Outgoing, parts: Sequence[Encoder], outage: Outage) -> wire.Verdict:
        deltas = None
        if self._deltas:
            deltas = self._deltas.begin_upload(result.announce, parts, self._channel.link)
        with self._channel.transfer(sum(result.sizes), upload=True) as transfer:
            verdict = Upload(result, transfer, outage.end, deltas).run()
        with self._changes:
            self._inbox.answered(result.announce, self._stream.number)
        return verdict
