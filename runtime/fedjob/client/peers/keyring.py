"""The keys that a site shares with the others, with which it encrypts every message to them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from ...api.config import SiteConfig
from ...api.limits import CARD_WAIT_SECONDS
from ...errors import PeerFailed, ReceiveTimeout
from ...trust.security.cards import Card
from ...trust.security.certificates import Credentials
from ...trust.security.sealing import Route, Untrusted, pair_key
from .identity import OwnKey, verified

if TYPE_CHECKING:
    from ..link.inbox import Inbox
    from .site_peers import Messaging

_RETURN_SECONDS = 10.0  # for a site to connect to a restarted server


@dataclass(frozen=True)
class Pair:
    """This site and another, with their shared secret."""

    key: bytes
    own: Card
    other: Card

    def outgoing(self, *subject: str | int) -> tuple[bytes, Route]:
        """Return the key and route of a message to the other site."""
        return self.key, Route(self.own, self.other, subject)

    def incoming(self, *subject: str | int) -> tuple[bytes, Route]:
        """Return the key and route of a message from the other site."""
        return self.key, Route(self.other, self.own, subject)


class Keyring:
    """Verifies the introductions that the server passes on. Any thread may call it.

    credentials: returns the site's current ones; None in a simulation. warn: takes a reason and a message.
    """

    def __init__(
        self,
        line: Messaging,
        config: SiteConfig,
        own: OwnKey,
        credentials: Callable[[], Credentials | None],
        warn: Callable[[str, str], None],
    ) -> None:
        self._line, self._config, self._own, self._credentials, self._warn = line, config, own, credentials, warn
        self._pairs: dict[str, tuple[bytes, Pair]] = {}  # by site, with the introduction
        self._began = line.now()

    @property
    def card(self) -> Card:
        """This site's card."""
        return self._own.card

    def introduction(self) -> bytes:
        """Return this site's introduction."""
        return self._own.introduction(self._credentials())

    def pair(self, site: str) -> Pair:
        """Return the pair with a site that has connected. Raises PeerFailed."""
        if (introduction := self._known([site], _RETURN_SECONDS).get(site)) is None:
            raise PeerFailed(site, "PeerLost", "its key is unknown, as it has not connected")
        return self._introduced(site, introduction)

    def pairs(self, sites: Sequence[str]) -> tuple[dict[str, Pair], dict[str, Untrusted]]:
        """Return what `pair` returns, and what it refuses. Sites that have never connected are in neither.

        Waits for those until the server gives them up.
        """
        seconds = self._line.wait_for(lambda inbox: max(map(inbox.expected_seconds, sites), default=0.0)) or 0.0
        found, refused = {}, {}
        for site in self._known(sites, self._began + min(seconds, CARD_WAIT_SECONDS.value) - self._line.now()):
            try:
                with self.reporting():
                    found[site] = self.pair(site)
            except Untrusted as e:
                refused[site] = e
        return found, refused

    def _known(self, sites: Sequence[str], seconds: float) -> dict[str, bytes]:
        def known(inbox: Inbox) -> dict[str, bytes]:
            return {site: told for site in sites if (told := inbox.introduction(site)) is not None}

        with suppress(ReceiveTimeout):
            self._line.wait_for(lambda inbox: len(known(inbox)) >= len(set(sites)) or None, max(seconds, 0))
        return self._line.wait_for(known) or {}

    def sender(self, site: str, introduction: bytes) -> Pair:
        """Return the pair with the sender of a message that has this introduction. Raises Untrusted."""
        try:
            return self._introduced(site, introduction)
        except Untrusted:  # the message may have outlasted that certificate or its CA, but not the key
            if current := self._known([site], _RETURN_SECONDS).get(site):
                return self._introduced(site, current)
            raise

    def _introduced(self, site: str, introduction: bytes) -> Pair:
        """Return the pair with the site that an introduction claims to be of. Raises Untrusted."""
        if site in self._pairs and self._pairs[site][0] == introduction:
            return self._pairs[site][1]
        card, held = self._own.card, self._credentials()
        if site not in self._config.training_sites:
            raise Untrusted(site, "UntrustedKey", "it is no site of this job")
        if site != self._config.site:
            card = verified(introduction, site, card, self._config, held.ca_pem if held else None, datetime.now(UTC))
        pair = Pair(pair_key(self._own.private, card), self._own.card, card)
        self._pairs[site] = introduction, pair
        return pair

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """Make a refusal a warning of the job too: a round may succeed in spite of it."""
        try:
            yield
        except Untrusted as e:
            self._warn(e.reason, f"refused {e.peer}: {e.message}")
            raise
