"""Tokens that prove who asks for a job: JSON Web Tokens, bound to one assignment by their nonce.  PURE"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from datetime import datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final

import jwt

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.submitter import Issuer

# None with a shared secret: anyone who can read the policy could sign with it.
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
_LATE_SECONDS: Final = 60
_EARLY_SECONDS: Final = 300  # the skew that providers expect to be tolerated
_CONTEXT: Final = "fedjob assignment 1\n"
# What the hub or the site fills in, so that a signer cannot know it. The nonce covers every other field, including
# fields added later.
_UNSIGNED: Final[dict[str, Any]] = {
    "approval": True,
    "inputs": {"__all__": {"job_uid", "digest", "size"}},
    "job": {"uid", "attempt", "earlier_rounds"},
    "restarts": {"forgiven"},
    "server": True,
    "server_lost_seconds": True,  # a job that has started keeps its default
    "study": True,  # tokens that have been signed without it must stay valid
    "submitter": True,
    "suspend": True,
    "token": True,
    "trust_domain": True,
}
# PyJWT would judge times by the clock; see `check_times`.
_OPTIONS: Final[Any] = {
    "verify_exp": False,
    "verify_iat": False,
    "verify_nbf": False,
    "enforce_minimum_key_length": True,
}
_MALFORMED: Final = (jwt.PyJWTError, ValueError, TypeError, KeyError, OverflowError, RecursionError)


class InvalidToken(ValueError):  # noqa: N818 - as in PyJWT
    """A token is not accepted. The message follows the word "token", and quotes nothing of it."""


def nonce(spec: SiteJobSpec) -> str:
    """Return the SHA-256, as 64 hexadecimal digits, of what the job's author has written in an assignment.

    Default values are omitted, so that a signer and a site of different versions agree.
    """
    plain = spec.model_dump(mode="json", exclude_defaults=True, exclude=_UNSIGNED)
    # An API server returns 1.0 as 1, which shows in options without a schema.
    stored = json.loads(json.dumps(plain), parse_float=_number)
    return hashlib.sha256((_CONTEXT + json.dumps(stored, sort_keys=True, separators=(",", ":"))).encode()).hexdigest()


def _number(text: str) -> int | float:
    return int(Decimal(text)) if float(text).is_integer() else float(text)


def unverified(token: str) -> Mapping[str, Any]:
    """Return what a token claims, without checking its signature. Raises InvalidToken."""
    try:
        return jwt.decode(token.strip(), options={"verify_signature": False})
    except _MALFORMED:
        raise InvalidToken("is not a signed JSON Web Token") from None


@lru_cache(maxsize=256)  # each rule of each reconcile asks again
def verified(token: str, issuer: Issuer, *, needs_nonce: bool = True) -> Mapping[str, Any]:
    """Return the claims of a token that `issuer` has signed for its audience, whatever its times. Raises InvalidToken."""
    unverified(token)
    header = jwt.get_unverified_header(token.strip())
    if header.get("alg") not in ALGORITHMS:
        raise InvalidToken(f"has another algorithm than {', '.join(ALGORITHMS)}")
    options: Any = {**_OPTIONS, "require": ["iss", "aud", "exp", *(["nonce"] if needs_nonce else [])]}
    for key in _keys(issuer, header["alg"], header.get("kid")):
        try:
            return jwt.decode(
                token.strip(), key, [header["alg"]], options, audience=issuer.audience, issuer=issuer.issuer
            )
        except jwt.MissingRequiredClaimError as e:
            raise InvalidToken(f"lacks the claim {e.claim}") from None
        except jwt.InvalidAudienceError:
            raise InvalidToken(f"is for another audience than {issuer.audience}") from None
        except jwt.InvalidSignatureError, jwt.InvalidKeyError:
            continue
        except _MALFORMED:
            raise InvalidToken("has a malformed header or claim") from None
    raise InvalidToken("is not signed by a key that the site has of its issuer (issuers[].jwks)")


def _keys(issuer: Issuer, algorithm: str, key_id: str | None) -> Iterator[jwt.PyJWK]:
    """Yield the keys that may have made a signature. Providers also publish keys for encryption, and of new types."""
    for entry in key_set(issuer.jwks):
        meant = entry.get("use", "sig") == "sig" and entry.get("alg", algorithm) == algorithm
        if meant and (key_id is None or entry.get("kid", key_id) == key_id):
            try:
                yield jwt.PyJWK(entry, algorithm)
            except _MALFORMED:
                continue


def key_set(jwks: str) -> list[dict[str, Any]]:
    """Return the entries of a JSON Web Key Set. Raises InvalidToken, as no token is valid without one."""
    try:
        keys = [dict(entry) for entry in json.loads(jwks.removeprefix("\ufeff"))["keys"]]
    except _MALFORMED:
        expected = 'the JSON text {"keys": [...]}'
        raise InvalidToken(f"cannot be verified: issuers[].jwks of the SitePolicy is not {expected}") from None
    if any("d" in entry or "k" in entry for entry in keys):
        raise InvalidToken("cannot be verified: issuers[].jwks of the SitePolicy must have only public keys")
    return keys


def check_times(claims: Mapping[str, Any], created: datetime, now: datetime) -> None:
    """Raise InvalidToken unless a token outlasted the SiteJob's creation, and is valid by now.

    Judging its expiry by `now` would stop long jobs. Its start is judged by `now`, as a changed job is signed again.
    """
    expiry, start = claims["exp"], claims.get("nbf", 0)
    if not all(type(value) in (int, float) and abs(value) < 2**53 for value in (expiry, start)):
        raise InvalidToken("has a claim exp or nbf that is not a number of seconds")
    if (late := created.timestamp() - expiry) > _LATE_SECONDS:
        raise InvalidToken(f"expired {late:.0f} s before the job reached the site; sign the job again")
    if start - now.timestamp() > _EARLY_SECONDS:
        raise InvalidToken("is not valid yet (nbf); check the clocks of its issuer and the site")
