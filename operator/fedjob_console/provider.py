"""An OpenID Connect provider, as the console's client sees it: the authorization code flow with PKCE.

Tokens come only from the provider's token endpoint. No request can present one, so neither can a token that signs jobs.
"""

from __future__ import annotations

import json
import math
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote_plus

import aiohttp
from oauthlib.oauth2 import WebApplicationClient
from pydantic import BaseModel, Field, ValidationError

from fedjob.api import limits
from fedjob.api.v1alpha1.submitter import Issuer
from fedjob.policy import submitter, tokens
from fedjob.policy.tokens import InvalidToken
from fedjob.text.sanitize import one_line

from .settings import TeamSettings

_CACHE_SECONDS: Final = 300.0
_TIMEOUT_SECONDS: Final = 10.0
_EARLY_SECONDS: Final = 300  # of clock skew
_HTTPS: Final = r"^https://[!-~]+$"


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
    token_endpoint_auth_methods_supported: list[str] = ["client_secret_basic"]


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
        client = WebApplicationClient(self.settings.client_id)
        url: str = client.prepare_request_uri(
            endpoints.authorization_endpoint,
            redirect_uri=self.redirect_uri,
            scope=list(dict.fromkeys(["openid", *self.settings.scopes])),
            state=state,
            nonce=nonce,
            code_challenge=client.create_code_challenge(verifier, "S256"),
            code_challenge_method="S256",
        )
        return url

    async def redeem(self, code: str, verifier: str) -> Identity:
        """Return the identity behind an authorization code. Raises GrantRefusedError and InvalidToken too."""
        client = WebApplicationClient(self.settings.client_id)
        form = client.prepare_request_body(code, self.redirect_uri, include_client_id=False, code_verifier=verifier)
        return await self._request_tokens(form, "")

    async def refresh(self, refresh_token: str) -> Identity:
        """Return the present identity behind a refresh token. Raises as `redeem` does."""
        form = WebApplicationClient(self.settings.client_id).prepare_refresh_body(refresh_token=refresh_token)
        return await self._request_tokens(form, refresh_token)

    async def _request_tokens(self, form: str, refresh_token: str) -> Identity:
        endpoints = await self._discover()
        form, headers = self._authenticate(form, endpoints)
        status, answer = await self._fetch(endpoints.token_endpoint, form, headers)
        if answer.get("error") == "invalid_grant":
            raise GrantRefusedError(_describe_error(answer))
        if status != 200:
            why = _describe_error(answer)
            raise ProviderError(f"the token endpoint answers {status}: {why}; check console.clientId and its secret")
        if not isinstance(answer.get("id_token"), str):
            raise GrantRefusedError("the provider has sent no ID token")

        _, keys = await self._fetch(endpoints.jwks_uri)  # each time, so that a rotation needs no special case
        renewed = answer.get("refresh_token")
        return self._verify(answer["id_token"], keys, renewed if isinstance(renewed, str) else refresh_token)

    def _authenticate(self, form: str, endpoints: _Endpoints) -> tuple[str, dict[str, str]]:
        """Return the form and the headers of a request that identifies the client."""
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        client_id = quote_plus(self.settings.client_id)
        if self.client_secret is None:
            return f"{form}&client_id={client_id}", headers
        secret = quote_plus(self.client_secret)
        if "client_secret_post" in endpoints.token_endpoint_auth_methods_supported:
            return f"{form}&client_id={client_id}&client_secret={secret}", headers
        return form, {**headers, "Authorization": aiohttp.encode_basic_auth(client_id, secret)}

    def _verify(self, token: str, keys: Mapping[str, Any], refresh_token: str) -> Identity:
        settings = self.settings
        try:
            issuer = Issuer(
                name="console",
                issuer=settings.issuer,
                audience=settings.client_id,
                jwks=json.dumps(keys),
                username_claim=settings.username_claim,
            )
        except ValidationError:
            raise ProviderError(f"its keys have more than {limits.JWKS_CHARACTERS.value} characters") from None
        claims = tokens.verified(token, issuer, needs_nonce=False)  # a renewed token need not have one
        if claims.get("azp", settings.client_id) != settings.client_id:
            raise InvalidToken("was issued to another client (azp)")
        if not isinstance(claims.get("sub"), str):
            raise InvalidToken("lacks the claim sub")
        return Identity(
            subject=claims["sub"],
            name=submitter.read_name(issuer, claims),
            groups=_read_groups(claims.get(settings.groups_claim)),
            expires=_read_expiry(claims),
            nonce=claims.get("nonce"),
            refresh_token=refresh_token,
        )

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
        try:
            answer = json.loads(content)
        except (ValueError, RecursionError):
            return reply.status, {}
        return reply.status, answer if isinstance(answer, dict) else {}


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
