"""Tensors on their way between the scripts of one term of split learning. All of it runs on the script's thread."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NoReturn

from ...api.config import SiteConfig
from ...base.failure import Failure
from ...errors import CodecError, PeerFailed, ReceiveTimeout, RoundRestarted, ServerLost, TransportError
from ...model.header import Header, read_header
from ...tensors.precision import wire_form
from ...tensors.safetensors import Decoder
from ...tensors.tree import from_bytes, in_memory, not_finite, to_encoder
from ...transport.wire import wire_pb2 as wire
from ...trust.security.sealing import Untrusted, seal, unseal
from ...workflows.decentralized.lockstep import AWAITS_BATCHES, BAD_BATCH, FINISHED, INTERRUPTED
from ...workflows.peers import Message
from ..link.inbox import Inbox
from ..messages import declined, task_meta
from ..outbound.purposes import Purpose
from .dialogue import Dialogue, check_size
from .keyring import Keyring
from .peer_downloads import PeerDownloads
from .site_peers import Line, SitePeers


class Crossing:
    """Implements `cut.Others` for a task. over: why nothing crosses any more; "" until then."""

    def __init__(self, line: Line, config: SiteConfig, task: wire.Task, ways: PeerDownloads, keyring: Keyring) -> None:
        self._keyring = keyring
        self._line, self._config, self._task, self._ways = line, config, task, ways
        self._peers, self._options = SitePeers(line, config, task.key), config.workflow["options"]
        meta, top = task_meta(task), self._options["top"]  # the server cannot name another top
        self._term, self.is_top, self.over = meta["term"], config.site == top, ""
        self.sites: Sequence[str] = meta["bottoms"] if self.is_top else [top]
        self._dialogues = {site: Dialogue(site, task.key.round, self._term) for site in self.sites}
        self._finished: set[str] = set()
        has_timeout = self.is_top and not meta.get(AWAITS_BATCHES)
        self._batch_seconds: float = self._options["batchTimeoutSeconds"] if has_timeout else math.inf

    def send(self, site: str, value: Any) -> None:
        """See `cut.Others.send`."""
        encoder = to_encoder(wire_form(in_memory([value]), self._config.wire_dtype))
        message = bytes(encoder.read(0, encoder.layout.size))
        self._listen(0.0)  # or a request from before would have this message sent twice
        check_size(len(message))
        with self._because_of(site):
            pair = self._keyring.pair(site)
            message = seal(*pair.outgoing(*self._subject(self._dialogues[site].sent)), message)
            self._line.release(Purpose.ACTIVATIONS, site, self._task.key.round, "", encoder.layout.size)
        self._post(site, self._dialogues[site].say(message))

    def receive(self, site: str) -> list[Any]:
        """See `cut.Others.receive`. The server ends a wait that has no timeout, by closing the task."""
        dialogue, heard = self._dialogues[site], self._line.now()
        seconds = self._batch_seconds
        until = heard + seconds
        while (message := dialogue.message()) is None:
            if site in self._finished:
                return []
            if (now := self._line.now()) >= until:
                self._abort(site, BAD_BATCH, f"no batch within {seconds} s (spec.workflow.options.batchTimeoutSeconds)")
            if dialogue.paused or now >= heard + dialogue.patience_seconds:
                self._post(site, dialogue.want())
                heard = now
            if site in self._listen(min(heard + dialogue.patience_seconds, until) - now):
                heard = self._line.now()
        with self._because_of(site):
            pair = self._keyring.pair(site)
            return _decoded(unseal(*pair.incoming(*self._subject(dialogue.received - 1)), message))

    def _subject(self, number: int) -> tuple[str | int, ...]:
        return "batch", self._task.key.kind, self._task.key.round, self._term, number

    def finish(self) -> None:
        """End this side. A bottom tells the top with a note, which cannot be lost. Raises RoundRestarted."""
        self._listen(0.0)
        if not self.is_top:
            with self._because_of(self._config.site):
                self._peers.send(self.sites, Message(FINISHED.name, self._task.key.round, meta={"term": self._term}))
        elif not self._finished.issuperset(self.sites):
            self._abort(self._config.site, BAD_BATCH, "the top sent its result early; serve all batches first")
        self.over = "this cut belongs to an earlier task; use that of the model that was received last"

    def _listen(self, seconds: float) -> set[str]:
        """Wait for packets and notes, and handle them; return the sites from which data has come."""
        if self.over:
            raise RoundRestarted(self.over)
        try:
            packets = self._line.wait_for(self._news, seconds)
        except ReceiveTimeout:
            return set()
        if packets is None or self.over:
            raise RoundRestarted(self.over or "the job is complete")
        for packet, relayed in packets:
            if packet.site in self._dialogues and not (relayed and self._options["peers"] == "Direct"):
                self._ways.count(packet.site, len(packet.data), relayed)
                with self._because_of(packet.site):
                    self._post(packet.site, self._dialogues[packet.site].take(packet))
        return {packet.site for packet, _ in packets if packet.data}

    def _news(self, inbox: Inbox) -> list[tuple[wire.Packet, bool]] | None:
        if (task := inbox.next_for_script()) is None or task.key != self._task.key:
            self.over = "the server has closed this task"
            return []
        if self.is_top and (note := inbox.next_note(FINISHED.name, None, task.key)):
            if isinstance(header := read_header(note.header), Header) and header.meta.get("term") == self._term:
                self._finished.add(note.key.sender.site)
            return inbox.packets()
        return inbox.packets() or None

    def _post(self, site: str, packets: Sequence[wire.Packet]) -> None:
        with self._because_of(site):
            if packets and not self._ways.post(site, packets, self._peers):
                for packet in packets:
                    self._line.send_event(wire.Upward(packet=packet))

    @contextmanager
    def _because_of(self, site: str) -> Iterator[None]:
        try:
            with self._keyring.reporting():
                yield
        except CodecError as e:
            self._abort(site, BAD_BATCH, str(e))
        except Untrusted as e:
            self._abort(site, BAD_BATCH, f"{e.reason}: {e.message}")
        except ServerLost:
            raise
        except (PeerFailed, TransportError) as e:
            self._abort(site, INTERRUPTED, str(e))

    def _abort(self, site: str, reason: str, message: str) -> NoReturn:
        failure = Failure(reason, message, site)
        self.over = str(failure)
        self._line.submit(declined(self._task, failure), ())
        self._line.done(self._task.key)
        raise RoundRestarted(self.over)


def _decoded(message: bytes) -> list[Any]:
    """Return a list with the value of a message. Raises CodecError: one site's NaN must not reach the others' weights."""
    if not_finite(from_bytes(message)):
        raise CodecError("a batch has NaN or infinite values; training has diverged")
    decoder = Decoder(size=len(message))
    decoder.write(message)
    if not isinstance(found := decoder.tree(), list) or len(found) != 1:
        raise CodecError("invalid batch: expected a list of one value")
    return found
