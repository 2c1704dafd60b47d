"""Entries of the audit log for what leaves a site."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING

from xxhash import xxh3_128

from ...transport.objects import chunks
from .purposes import Purpose

if TYPE_CHECKING:
    from ...tensors.safetensors import Encoder
    from .audit import ClientAudit

_FREQUENT = (Purpose.ACTIVATIONS, Purpose.COORDINATION, Purpose.LOGGED_VALUE)


class Releases:
    """Records releases before they leave; its methods raise AuditUnwritable.

    Of frequent ones, the first for a receiver in a round is recorded at once, and the others as one entry after the
    round. hashes_all: large parts get a digest too, which takes a further pass over their tensors.
    """

    def __init__(self, audit: ClientAudit, *, hashes_all: bool) -> None:
        self._audit, self._hashes_all = audit, hashes_all
        self._lock = threading.RLock()  # a signal handler may leave the job
        self._further: dict[tuple[int, Purpose, str], tuple[int, int]] = {}  # count and bytes

    def add(self, purpose: Purpose, receiver: str, number: int, size_bytes: int, **facts: str | None) -> None:
        """Record one release. number: of the round."""
        key = number, purpose, receiver
        with self._lock:
            if key in self._further:
                count, total = self._further[key]
                self._further[key] = count + 1, total + size_bytes
                return
            self.flush(before=number)
            self._audit.record("release", round=number, purpose=purpose, receiver=receiver, bytes=size_bytes, **facts)
            if purpose in _FREQUENT:
                self._further[key] = 0, 0

    def add_message(
        self, purpose: Purpose, receiver: str, number: int, text: str, parts: Mapping[str, Encoder]
    ) -> None:
        """Record each part of a message; the first one counts the bytes of its text too."""
        beside = len(text.encode())
        if not parts:
            self.add(purpose, receiver, number, beside)
        for name, encoder in parts.items():
            size = encoder.layout.size
            is_cheap = size <= chunks.CHUNK_BYTES or purpose == Purpose.PUBLISHED_MODEL  # a file, and rare
            digest = _digest(encoder) if is_cheap or self._hashes_all else None
            self.add(purpose, receiver, number, size + beside, part=name, digest=digest)
            beside = 0

    def flush(self, before: float = float("inf")) -> None:
        """Record the frequent releases of the rounds before this one."""
        with self._lock:
            for key in [key for key in self._further if key[0] < before]:
                if (found := self._further[key])[0]:
                    facts = {"round": key[0], "purpose": key[1], "receiver": key[2]}
                    self._audit.record("release", **facts, bytes=found[1], count=found[0])
                del self._further[key]


def _digest(encoder: Encoder) -> str:
    table = chunks.ChunkTable(size := encoder.layout.size)
    for index, at in enumerate(range(0, size, chunks.CHUNK_BYTES)):
        stop = min(at + chunks.CHUNK_BYTES, size)
        border = min(max(at, encoder.layout.data_start), stop)  # a read across it would copy the data
        digest = xxh3_128(encoder.read(at, border))
        digest.update(encoder.read(border, stop))
        table.put(index, digest.digest())
    return table.object_digest()
