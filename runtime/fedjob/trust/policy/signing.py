"""The author's side of tokens: the nonces of a job, and tokens from a key of one's own.  PURE"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

import jwt
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from fedjob.api import FederatedJob
from fedjob.trust.policy import tokens
from fedjob.trust.policy.assignment import DEFAULT_HUB, imagined

_CURVES: Final = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}
_PUBLIC: Final = ("crv", "e", "kty", "n", "x", "y")  # the members of a key's thumbprint (RFC 7638)
_EXPECTED: Final = "expected a private key in PEM or OpenSSH format: ECDSA, Ed25519, or RSA with at least 2048 bits"


class EncryptedKey(ValueError):  # noqa: N818 - what was found
    """A key needs a passphrase."""


@dataclass(frozen=True)
class SigningKey:
    """A private key and its JSON Web Signature algorithm."""

    private: ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey
    algorithm: str

    @property
    def jwk(self) -> dict[str, str]:
        """The public key, with its thumbprint as kid."""
        whole = jwt.get_algorithm_by_name(self.algorithm).to_jwk(self.private.public_key(), as_dict=True)
        public: dict[str, str] = {name: whole[name] for name in _PUBLIC if name in whole}
        digest = hashlib.sha256(json.dumps(public, separators=(",", ":")).encode()).digest()
        return {**public, "kid": base64.urlsafe_b64encode(digest).decode().rstrip("=")}

    @property
    def issuer(self) -> str:
        """The key's name as an issuer of tokens (RFC 9278)."""
        return f"urn:ietf:params:oauth:jwk-thumbprint:sha-256:{self.jwk['kid']}"

    def token(self, claims: Mapping[str, Any]) -> str:
        """Return a token with these claims."""
        key = jwt.Key.load(self.private, self.algorithm)
        return jwt.encode({"iss": self.issuer, **claims}, key, self.algorithm, {"kid": self.jwk["kid"]})


def new_key() -> bytes:
    """Return a new private key in PEM."""
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def read_key(data: bytes, passphrase: bytes | None = None) -> SigningKey:
    """Parse a private key. Raises EncryptedKey and ValueError."""
    load = serialization.load_ssh_private_key if b"OPENSSH PRIVATE" in data else serialization.load_pem_private_key
    try:
        key = load(data, passphrase)
    except TypeError:
        raise EncryptedKey("the key has a passphrase, which only a terminal can ask for") from None
    except UnsupportedAlgorithm as e:
        raise ValueError(f"{e}; {_EXPECTED}") from None
    except ValueError, NotImplementedError:
        raise ValueError("wrong passphrase" if passphrase else _EXPECTED) from None
    if isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in _CURVES:
        return SigningKey(key, _CURVES[key.curve.name])
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return SigningKey(key, "EdDSA")
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= 2048:
        return SigningKey(key, "RS256")
    raise ValueError(_EXPECTED)


def nonce(job: FederatedJob, site: str) -> str:
    """Return the nonce that a site will expect in the job's token. The job must name its image."""
    assert job.spec.trainer.image is not None
    return tokens.nonce(imagined(job, site, job.metadata.namespace, DEFAULT_HUB, job.spec.trainer.image))


def misfits(job: FederatedJob) -> Iterator[str]:
    """Yield a line for each token of a job that its site would refuse even with a valid signature."""
    for at, site in enumerate(job.spec.sites):
        if site.token is None:
            continue
        try:
            claimed = tokens.unverified(site.token).get("nonce")
        except tokens.InvalidToken as e:
            yield f"spec.sites[{at}].token: {e}"
            continue
        if claimed is None:
            yield f"spec.sites[{at}].token: has no nonce; use the provider's ID token, not its access token"
        elif job.spec.trainer.image is None or claimed != nonce(job, site.name):
            yield f"spec.sites[{at}].token: is for another job, namespace or site, or the job has changed; sign it again"
