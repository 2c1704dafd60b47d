"""The introductions of sites' keys, which the server passes on to the other sites. It cannot use them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ...api.limits import CARD_BYTES
from ...model.task_kinds import FOR_SCRIPTS, TaskKind
from ...transport.wire import wire_pb2 as wire
from .site_table import Push


class KeyCards:
    """The last introduction of each site that has connected to this process."""

    def __init__(self, kinds: Mapping[str, TaskKind]) -> None:
        self._wanted = any(kind.within or name not in FOR_SCRIPTS for name, kind in kinds.items())
        self._introductions: dict[str, bytes] = {}
        self._streams: dict[str, Push] = {}

    def connect(self, site: str, introduction: bytes, push: Push, expected: Iterable[tuple[str, float]]) -> None:
        """Tell a site of all keys, and the others of its key. Call this before the site gets a task.

        expected: each site, and the seconds for which rounds wait for it.
        """
        if not self._wanted:
            return
        introduction = introduction[: CARD_BYTES.value]  # what is cut fails verification
        self._streams.pop(site, None)
        if self._introductions.get(site) != introduction:
            self._introductions[site] = introduction
            for stream in self._streams.values():
                stream(wire.Downward(key_card=wire.KeyCard(site=site, introduction=introduction)))
        self._streams[site] = push
        for other, seconds in expected:
            card = wire.KeyCard(site=other, expected_seconds=seconds)
            if other in self._introductions:
                card.introduction = self._introductions[other]
            push(wire.Downward(key_card=card))

    def disconnect(self, site: str, push: Push) -> None:
        """Forget the control stream that was opened with `push`."""
        if self._streams.get(site) is push:
            del self._streams[site]
