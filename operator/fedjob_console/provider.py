"""An OpenID Connect provider, as the console's client sees it: the authorization code flow with PKCE.

Tokens come only from the provider's token endpoint. No request can present one, so neither can a token that signs jobs.
"""

from __future__ import annotations

import base64
import hashlib
import json
import math
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote_plus, urlencode

import aiohttp
from pydantic import BaseModel, Field, ValidationError

from fedjob.api import limits
from fedjob.api.v1alpha1.submitter import Issuer
from fedjob.base.text.sanitize import one_line
from fedjob.trust.policy import submitter, tokens
from fedjob.trust.policy.tokens import InvalidToken

from .settings import TeamSettings

_CACHE_SECONDS: Final = 300.0
_TIMEOUT_SECONDS: Final = 10.0
_EARLY_SECONDS: Final = 300  # of clock skew
_HTTPS: Final = r"^https://[!-~]+$"
_BUSY: Final = (408, 429)  # HTTP statuses that say nothing about the request


class ProviderError(Exception):
    """The provider cannot be reached, or does not work as configured."""


class GrantRefusedError(Exception):
    """The provider does not accept a code or a refresh token."""


class _Endpoints(BaseModel):
    issuer: str
    authorization_endpoint: str = Field(pattern=_HTTPS)
    token_endpoint: str = Field(pattern=_HTTPS)
    jwks_uri: str = Field(pattern=_HTTPS)
    end_session_endpoint: str | None = Field(default=None, pattern=_HTTPS)
    userinfo_endpoint: str | None = None


@dataclass(frozen=True)
class Identity:
    """A verified ID token. groups: None if it lacks the claim."""

    subject: str
    name: str
    groups: frozenset[str] | None
    expires: float
    nonce: object
    refresh_token: str = field(repr=False)


@dataclass
class Provider:
    """Its methods raise ProviderError."""

    settings: TeamSettings
    client_secret: str | None = field(repr=False)
    trust: ssl.SSLContext
    _endpoints: _Endpoints | None = None
    _discovered_at: float = -math.inf
    _posts_secret: bool = False

    @property
    def redirect_uri(self) -> str:
        """Where the provider sends a browser back to."""
        return f"{self.settings.url.rstrip('/')}/login"

    @property
    def logout_url(self) -> str | None:
        """The provider's page for logging out, if it is known."""
        return self._endpoints.end_session_endpoint if self._endpoints else None

    async def write_login_url(self, state: str, nonce: str, verifier: str) -> str:
        """Return the address at which a person logs in."""
        endpoints = await self._discover()
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest())
        query = {
            "response_type": "code",
            "client_id": self.settings.client_id,
            "redirect_uri": self.redirect_uri,
            "scope": " ".join(dict.fromkeys(["openid", *self.settings.scopes])),
            "state": state,
            "nonce": nonce,
            "code_challenge": challenge.decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        url = endpoints.authorization_endpoint
        return f"{url}{'&' if '?' in url else '?'}{urlencode(query)}"

    async def redeem(self, code: str, verifier: str) -> Identity:
        """Return the identity behind an authorization code. Raises GrantRefusedError and InvalidToken too."""
        grant = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": self.redirect_uri,
            "code_verifier": verifier,
        }
        status, answer = await self._request_tokens(grant)
        if not _knows_client(status, answer):
            why = _describe_error(answer)
            raise ProviderError(f"the token endpoint answers {status}: {why}; check console.clientId and its secret")
        return await self._identify(answer, "")

    async def refresh(self, refresh_token: str) -> Identity:
        """Return the present identity behind a refresh token. Raises as `redeem` does.

        Any refusal is a GrantRefusedError, because providers differ in their error codes.
        """
        _, answer = await self._request_tokens({"grant_type": "refresh_token", "refresh_token": refresh_token})
        return await self._identify(answer, refresh_token)

    async def _request_tokens(self, grant: Mapping[str, str]) -> tuple[int, Mapping[str, Any]]:
        """Return the token endpoint's response. A client may be registered for either way to send its secret."""
        first = await self._post_grant(grant, posts_secret=self._posts_secret)
        if self.client_secret is None or _knows_client(*first):
            return first
        other_way = not self._posts_secret
        second = await self._post_grant(grant, posts_secret=other_way)
        if not _knows_client(*second):
            return first
        self._posts_secret = other_way
        return second

    async def _post_grant(self, grant: Mapping[str, str], *, posts_secret: bool) -> tuple[int, Mapping[str, Any]]:
        client_id = self.settings.client_id
        form = dict(grant)
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        if self.client_secret is None:
            form |= {"client_id": client_id}
        elif posts_secret:
            form |= {"client_id": client_id, "client_secret": self.client_secret}
        else:
            headers["Authorization"] = aiohttp.encode_basic_auth(quote_plus(client_id), quote_plus(self.client_secret))
        endpoints = await self._discover()
        return await self._fetch(endpoints.token_endpoint, urlencode(form, errors="replace"), headers)

    async def _identify(self, answer: Mapping[str, Any], refresh_token: str) -> Identity:
        """Return the identity in a response of the token endpoint. refresh_token: used if it has no new one."""
        if not isinstance(answer.get("id_token"), str):
            raise GrantRefusedError(_describe_error(answer) or "the provider has sent no ID token")
        settings = self.settings
        issuer = await self._fetch_issuer()
        claims = _verify(answer["id_token"], issuer)
        profile = claims
        if settings.groups_claim not in claims or settings.username_claim not in claims:
            profile = {**await self._fetch_user_info(answer.get("access_token"), claims["sub"]), **claims}
        renewed = answer.get("refresh_token")
        return Identity(
            subject=claims["sub"],
            name=submitter.read_name(issuer, profile),
            groups=_read_groups(profile.get(settings.groups_claim)),
            expires=_read_expiry(claims),
            nonce=claims.get("nonce"),
            refresh_token=renewed if isinstance(renewed, str) else refresh_token,
        )

    async def _fetch_issuer(self) -> Issuer:
        settings = self.settings
        endpoints = await self._discover()
        _, keys = await self._fetch(endpoints.jwks_uri)  # each time, so that a rotation needs no special case
        try:
            return Issuer(
                name="console",
                issuer=settings.issuer,
                audience=settings.client_id,
                jwks=json.dumps(keys),
                username_claim=settings.username_claim,
            )
        except ValidationError:
            raise ProviderError(f"its keys have more than {limits.JWKS_CHARACTERS.value} characters") from None

    async def _fetch_user_info(self, access_token: object, subject: str) -> Mapping[str, Any]:
        """Return the claims at the UserInfo endpoint; none if the provider offers none. Raises InvalidToken too."""
        url = (await self._discover()).userinfo_endpoint or ""
        if not (url.startswith("https://") and isinstance(access_token, str) and access_token.isprintable()):
            return {}
        status, claims = await self._fetch(url, headers={"Authorization": f"Bearer {access_token}"})
        if status != 200 or not claims:
            return {}
        if claims.get("sub") != subject:
            raise InvalidToken("names another person than the provider's UserInfo endpoint (sub)")
        return claims

    async def _discover(self) -> _Endpoints:
        if self._endpoints is not None and time.monotonic() - self._discovered_at < _CACHE_SECONDS:
            return self._endpoints
        url = f"{self.settings.issuer.rstrip('/')}/.well-known/openid-configuration"
        status, answer = await self._fetch(url)
        try:
            endpoints = _Endpoints.model_validate(answer)
        except ValidationError:
            raise ProviderError(f"{url} answers {status}, without https endpoints; check console.issuer") from None
        if endpoints.issuer != self.settings.issuer:
            raise ProviderError(f"its issuer is {one_line(endpoints.issuer, 512)}; set console.issuer to exactly that")
        self._endpoints = endpoints
        self._discovered_at = time.monotonic()
        return endpoints

    async def _fetch(
        self, url: str, form: str | None = None, headers: Mapping[str, str] | None = None
    ) -> tuple[int, Mapping[str, Any]]:
        """Return the status and the JSON object of a response; an empty one if it has none."""
        timeout = aiohttp.ClientTimeout(total=_TIMEOUT_SECONDS)
        method = "GET" if form is None else "POST"
        content = bytearray()
        try:
            async with (
                aiohttp.ClientSession(timeout=timeout, trust_env=True) as session,
                session.request(
                    method, url, data=form, headers=headers, ssl=self.trust, allow_redirects=False
                ) as reply,
            ):
                async for piece in reply.content.iter_any():
                    content += piece
                    if len(content) > limits.CONSOLE_PROVIDER_REPLY.value:
                        raise ProviderError(f"{url} sends more than {limits.CONSOLE_PROVIDER_REPLY.value} bytes")
        except aiohttp.ClientConnectorCertificateError as e:
            raise ProviderError(f"{url}: {e.certificate_error}; give the console the provider's CA") from e
        except (aiohttp.ClientError, TimeoutError) as e:
            raise ProviderError(f"{url}: {str(e) or 'timed out'}") from e
        if reply.status >= 500 or reply.status in _BUSY:
            raise ProviderError(f"{url} answers {reply.status}")
        try:
            answer = json.loads(content)
        except ValueError, RecursionError:
            return reply.status, {}
        return reply.status, answer if isinstance(answer, dict) else {}


def _knows_client(status: int, answer: Mapping[str, Any]) -> bool:
    """Return whether the token endpoint has accepted the client's credentials."""
    return status == 200 or answer.get("error") == "invalid_grant"


def _verify(token: str, issuer: Issuer) -> Mapping[str, Any]:
    """Return the claims of an ID token. Raises InvalidToken."""
    claims = tokens.verified(token, issuer, needs_nonce=False)  # a renewed token need not have one
    if claims.get("azp", issuer.audience) != issuer.audience:
        raise InvalidToken("was issued to another client (azp)")
    if not isinstance(claims.get("sub"), str):
        raise InvalidToken("lacks the claim sub")
    return claims


def _describe_error(answer: Mapping[str, Any]) -> str:
    return one_line(f"{answer.get('error', '')}: {answer.get('error_description', '')}".strip(": "), 300)


def _read_groups(claim: object) -> frozenset[str] | None:
    if isinstance(claim, str):  # AD FS sends a single group as text
        return frozenset({claim})
    if isinstance(claim, list):
        return frozenset(group for group in claim if isinstance(group, str))
    return None


def _read_expiry(claims: Mapping[str, Any]) -> float:
    """Return when a token expires. Raises InvalidToken unless it is valid now."""
    expiry, start = claims["exp"], claims.get("nbf", 0)
    if not all(type(value) in (int, float) and abs(value) < 2**53 for value in (expiry, start)):
        raise InvalidToken("has a claim exp or nbf that is not a number of seconds")
    if not start - _EARLY_SECONDS <= time.time() < expiry:
        raise InvalidToken("has expired or is not valid yet; check the clocks of the provider and the console")
    return float(expiry)
