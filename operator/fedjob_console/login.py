"""How people get a session, and the login of a console on loopback: a link that works once."""

from __future__ import annotations

import math
import secrets
from dataclasses import dataclass, field
from typing import Protocol

from aiohttp import web

from .problems import Problem
from .sessions import Person, Proof
from .settings import LOOPBACK_NAMES


class Login(Protocol):
    """A way to log in. Its methods raise Problem."""

    @property
    def base(self) -> str:
        """The path of the start page, which begins and ends with a slash."""

    @property
    def is_secure(self) -> bool:
        """Whether browsers reach the console over HTTPS."""

    @property
    def cookie_name(self) -> str:
        """The name of the session's cookie."""

    def find_origin(self, request: web.Request) -> str:
        """Return the origin of the console's own pages."""

    async def begin(self, request: web.Request) -> web.Response:
        """Answer a request for a page that has no session."""

    async def finish(self, request: web.Request) -> tuple[Proof, str]:
        """Return the proof in a request for `login`, and the path to continue with."""

    async def renew(self, expired: Proof) -> Proof | None:
        """Return a new proof, None if the person has to log in again."""

    def describe_logout(self) -> Problem:
        """Return the page after a logout."""


def is_same(given: object, secret: str) -> bool:
    """Compare a value from a request with a secret, in constant time."""
    return isinstance(given, str) and secrets.compare_digest(given.encode(errors="replace"), secret.encode())


@dataclass
class LinkLogin:
    """Implements `Login`. command: the one that starts the console.

    Browsers send a cookie to every port of a host. Its secret path keeps it from other users' servers on loopback.
    """

    person: Person
    command: str
    base: str = field(default_factory=lambda: f"/{secrets.token_hex(12)}/")
    is_secure = False
    cookie_name = "fedjob-session"
    _token: str | None = field(default_factory=secrets.token_urlsafe, repr=False)

    def write_link(self, port: int) -> str:
        """Return the link that logs in."""
        return f"http://127.0.0.1:{port}{self.base}login?token={self._token}"

    def find_origin(self, request: web.Request) -> str:
        """See `Login.find_origin`. Any other host name is a page that has pointed its own name at this machine."""
        host = request.headers.get("Host", "")
        name, colon, port = host.rpartition(":")
        name = name if colon and port.isdecimal() else host  # an SSH tunnel may have another port
        if name.removeprefix("[").removesuffix("]") not in LOOPBACK_NAMES:
            advice = f"It answers only at 127.0.0.1. Open the link that `{self.command}` has printed."
            raise Problem(421, "This is not the console's address", advice, link=None)
        return f"http://{host}"

    async def begin(self, request: web.Request) -> web.Response:  # noqa: ARG002
        """See `Login.begin`."""
        raise Problem(401, "You are not logged in", self._advise(), link=None)

    async def finish(self, request: web.Request) -> tuple[Proof, str]:
        """See `Login.finish`."""
        if self._token is None or not is_same(request.query.get("token"), self._token):
            raise Problem(401, "This link is wrong, or has been used", self._advise(), link=None)
        self._token = None
        return Proof(self.person, math.inf), self.base

    async def renew(self, expired: Proof) -> Proof | None:  # noqa: ARG002
        """See `Login.renew`."""
        return None

    def describe_logout(self) -> Problem:
        """See `Login.describe_logout`."""
        return Problem(200, "You have logged out", self._advise(), link=None)

    def _advise(self) -> str:
        return f"Each link works once. For a new one, stop `{self.command}` with Ctrl-C and start it again."
