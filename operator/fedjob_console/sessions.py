"""Logged-in people. Sessions are in memory only, so the console stores nothing, and a restart ends them."""

from __future__ import annotations

import asyncio
import secrets
import time
from dataclasses import dataclass, field

from fedjob.api import limits
from fedjob_operator.rate import Rate

ALL_NAMESPACES = ""


@dataclass(frozen=True)
class Person:
    """name: as it goes into a decision; None if unknown. namespaces: of the jobs that they may see at the hub."""

    name: str | None
    namespaces: tuple[str, ...] = ()

    def may_see(self, namespace: str) -> bool:
        """Return whether the person may see the jobs of a namespace."""
        return namespace in self.namespaces or ALL_NAMESPACES in self.namespaces


@dataclass(frozen=True)
class Proof:
    """A verified login. expires: in seconds since the epoch. subject, refresh_token: with which to renew it."""

    person: Person
    expires: float
    subject: str = ""
    refresh_token: str = field(default="", repr=False)


def _create_rate() -> Rate:
    return Rate(limits.CONSOLE_REQUESTS.value, 10 * limits.CONSOLE_REQUESTS.value)


@dataclass
class Session:
    """key: in the cookie. form_token: in each form, against cross-site request forgery."""

    proof: Proof
    key: str = field(default_factory=secrets.token_urlsafe, repr=False)
    form_token: str = field(default_factory=secrets.token_urlsafe, repr=False)
    ends: float = field(default_factory=lambda: time.time() + limits.CONSOLE_SESSION.value * 3600)
    requests: Rate = field(default_factory=_create_rate)
    renewal: asyncio.Lock = field(default_factory=asyncio.Lock)  # a refresh token may be valid only once


class Sessions:
    """All sessions, the oldest first."""

    def __init__(self) -> None:
        self._by_key: dict[str, Session] = {}

    def begin(self, proof: Proof) -> Session:
        """Return a new session. It may displace the person's oldest, or the oldest of all."""
        own = [each for each in self._by_key.values() if each.proof.subject == proof.subject]
        if len(own) >= limits.CONSOLE_SESSIONS_OF_PERSON.value:
            self.end(own[0])
        elif len(self._by_key) >= limits.CONSOLE_SESSIONS.value:
            self.end(next(iter(self._by_key.values())))
        session = Session(proof)
        self._by_key[session.key] = session
        return session

    def find(self, key: str) -> Session | None:
        """Return the session of a cookie, None if it is unknown or over."""
        session = self._by_key.get(key)
        if session is not None and time.time() >= session.ends:
            self.end(session)
            return None
        return session

    def end(self, session: Session) -> None:
        """Forget a session."""
        self._by_key.pop(session.key, None)
