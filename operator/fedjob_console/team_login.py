"""The login of a console for a team, at the organization's OpenID Connect provider.

A login in progress takes no memory: its state is a signed token, and its nonce and PKCE verifier derive from that.
"""

from __future__ import annotations

import hmac
import logging
import secrets
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import jwt
from aiohttp import web

from fedjob.api import limits
from fedjob.base.text.sanitize import one_line
from fedjob.base.tls_checks import create_context
from fedjob.errors import ConfigError
from fedjob.trust.policy.tokens import InvalidToken
from fedjob_operator.rate import Rate

from .login import is_same
from .problems import Problem
from .provider import GrantRefusedError, Identity, Provider, ProviderError
from .sessions import Person, Proof
from .settings import HubConsole, SiteConsole, TeamSettings

log = logging.getLogger(__name__)

_BROWSER_COOKIE: Final = "fedjob-login"
_LOGIN_SECONDS: Final = 900
_MOST_PATH_CHARACTERS: Final = 512
_AGAIN: Final = ("Log in again", "")

Admit = Callable[[str, frozenset[str]], Person | None]
"""From a name and its groups to the person; None if they have no access."""


def create_login(settings: SiteConsole | HubConsole) -> TeamLogin:
    """Return the login for some settings. Raises ConfigError for an unusable file."""

    def admit(name: str, groups: frozenset[str]) -> Person | None:
        if isinstance(settings, SiteConsole):
            return None if groups.isdisjoint(settings.approvers) else Person(name)
        namespaces = {namespace for group in groups for namespace in settings.viewers.get(group, ())}
        return Person(name, tuple(sorted(namespaces))) if namespaces else None

    return TeamLogin(Provider(settings, _read_secret(settings), _create_trust(settings)), admit)


def _read_secret(settings: TeamSettings) -> str | None:
    if settings.client_secret_file is None:
        return None
    try:
        secret = Path(settings.client_secret_file).read_text(encoding="utf-8-sig").strip()
    except (OSError, UnicodeDecodeError) as e:
        why = e.strerror if isinstance(e, OSError) else "not UTF-8"
        raise ConfigError(f"console.clientSecretFile: {settings.client_secret_file}: {why}") from None
    if not secret:
        raise ConfigError(f"console.clientSecretFile: {settings.client_secret_file} is empty")
    return secret


def _create_trust(settings: TeamSettings) -> ssl.SSLContext:
    context = create_context()
    try:
        if settings.ca_file is not None:
            context.load_verify_locations(settings.ca_file)
    except OSError as e:
        raise ConfigError(f"console.caFile: {settings.ca_file}: {e.strerror}; expected certificates in PEM") from None
    return context


def _create_rate() -> Rate:
    return Rate(limits.CONSOLE_LOGINS.value, 10 * limits.CONSOLE_LOGINS.value)


@dataclass
class TeamLogin:
    """Implements `Login`."""

    provider: Provider
    admit: Admit
    _key: bytes = field(default_factory=secrets.token_bytes, repr=False)
    _logins: Rate = field(default_factory=_create_rate)

    @property
    def base(self) -> str:
        """See `Login.base`."""
        return f"{urlsplit(self.provider.settings.url).path.rstrip('/')}/"

    @property
    def is_secure(self) -> bool:
        """See `Login.is_secure`."""
        return self.provider.settings.url.startswith("https:")

    @property
    def cookie_name(self) -> str:
        """See `Login.cookie_name`. Consoles on different ports of one host share their cookies."""
        prefix = "__Host-" if self.is_secure and self.base == "/" else ""
        return f"{prefix}fedjob-session-{urlsplit(self.provider.settings.url).port or 443}"

    def find_origin(self, request: web.Request) -> str:  # noqa: ARG002
        """See `Login.find_origin`. A proxy may change the header Host; another name gets none of the cookies."""
        url = urlsplit(self.provider.settings.url)
        host = url.netloc.lower().removesuffix(":443" if self.is_secure else ":80")
        return f"{url.scheme}://{host}"

    async def begin(self, request: web.Request) -> web.Response:
        """See `Login.begin`."""
        self._count_login()
        browser = request.cookies.get(self._browser_cookie, "")
        if not (browser.isascii() and browser.isalnum() and len(browser) == 64):  # other tabs may be using it
            browser = secrets.token_hex()
        path = request.raw_path if len(request.raw_path) <= _MOST_PATH_CHARACTERS else self.base
        claims = {
            "browser": self._derive("browser", browser),
            "path": path,
            "exp": int(time.time()) + _LOGIN_SECONDS,
            "jti": secrets.token_urlsafe(16),
        }
        state = jwt.encode(claims, jwt.Key.from_secret(self._key, "HS256"), "HS256")
        try:
            url = await self.provider.write_login_url(state, self._derive("nonce", state), self._derive("pkce", state))
        except ProviderError as e:
            raise _describe_outage(e) from e
        response = web.Response(status=303, headers={"Location": url})
        response.set_cookie(
            self._browser_cookie, browser, max_age=_LOGIN_SECONDS, secure=self.is_secure, httponly=True, samesite="Lax"
        )
        return response

    async def finish(self, request: web.Request) -> tuple[Proof, str]:
        """See `Login.finish`."""
        state = request.query.get("state", "")
        path = self._check_state(state, request.cookies.get(self._browser_cookie, ""))
        if "code" not in request.query:
            said = " ".join(request.query.get(name, "") for name in ("error", "error_description"))
            raise _describe_failure(f"the provider answers: {one_line(said, 300)}")

        self._count_login()
        try:
            identity = await self.provider.redeem(request.query["code"], self._derive("pkce", state))
        except ProviderError as e:
            raise _describe_outage(e) from e
        except GrantRefusedError as e:
            raise _describe_failure(str(e)) from e
        except InvalidToken as e:
            raise _describe_failure(f"the ID token {e}") from e
        if not is_same(identity.nonce, self._derive("nonce", state)):
            raise _describe_failure("the ID token belongs to another login (nonce)")

        proof = self._prove(identity)
        if proof is None:
            raise self._describe_refusal(identity)
        log.info("a person has logged in", extra={"person": identity.name})
        return proof, path

    async def renew(self, expired: Proof) -> Proof | None:
        """See `Login.renew`. The new token has the person's present groups."""
        if not expired.refresh_token:
            return None
        try:
            identity = await self.provider.refresh(expired.refresh_token)
        except ProviderError as e:
            raise _describe_outage(e) from e
        except GrantRefusedError, InvalidToken:
            return None
        return self._prove(identity) if identity.subject == expired.subject else None

    def describe_logout(self) -> Problem:
        """See `Login.describe_logout`."""
        advice = "You are still logged in at your organization. On a shared computer, log out there too."
        return Problem(200, "You have logged out of the console", advice, link=self._link_to_logout())

    @property
    def _browser_cookie(self) -> str:
        # With the prefix, no neighboring host can plant the cookie of its own login.
        return f"__Host-{_BROWSER_COOKIE}" if self.is_secure else _BROWSER_COOKIE

    def _derive(self, purpose: str, value: str) -> str:
        return hmac.new(self._key, f"{purpose} {value}".encode(errors="replace"), "sha256").hexdigest()

    def _count_login(self) -> None:
        if not self._logins.take():
            raise Problem(429, "Too many people are logging in", "Wait a moment, and try again.", link=_AGAIN)

    def _check_state(self, state: str, browser: str) -> str:
        """Return the path for which a login began, if it began recently in this browser."""
        try:
            claims = jwt.decode(state.encode(errors="replace"), jwt.Key.from_secret(self._key, "HS256"), ["HS256"])
        except jwt.PyJWTError:
            claims = {}
        if not is_same(claims.get("browser"), self._derive("browser", browser)):
            advice = "It took too long, or began in another browser or at another address. Log in again."
            link = "Log in again", self.provider.settings.url
            raise Problem(400, "This login is no longer valid", advice, link=link)
        return str(claims["path"])

    def _prove(self, identity: Identity) -> Proof | None:
        person = self.admit(identity.name, identity.groups or frozenset())
        return None if person is None else Proof(person, identity.expires, identity.subject, identity.refresh_token)

    def _describe_refusal(self, identity: Identity) -> Problem:
        claim = self.provider.settings.groups_claim
        detail = (
            f"the ID token has no claim {claim}, nor has UserInfo; add it at the provider, or set console.groupsClaim"
        )
        if identity.groups is not None:
            groups = one_line(", ".join(sorted(identity.groups)), 1000) or "none"
            detail = f"none of the groups in the claim {claim} is in the console's settings; they are: {groups}"
        log.warning("refused a login: %s", detail, extra={"person": identity.name})
        advice = f"You are logged in as {identity.name}. Ask the console's administrator to give you access."
        return Problem(403, "You have no access to this console", advice, detail, self._link_to_logout())

    def _link_to_logout(self) -> tuple[str, str]:
        url = self.provider.logout_url
        return _AGAIN if url is None else ("Log out at your organization", url)


def _describe_outage(error: ProviderError) -> Problem:
    log.error("cannot use the OpenID Connect provider: %s", error)
    advice = "Try again in a few minutes. If this lasts, tell the console's administrator; its log has the cause."
    return Problem(503, "Your organization's login cannot be reached", advice, link=("Try again", ""))


def _describe_failure(why: str) -> Problem:
    log.warning("a login has failed: %s", why)
    advice = "Try again. If it fails again, send the details below to the console's administrator."
    return Problem(403, "The login has failed", advice, why, _AGAIN)
