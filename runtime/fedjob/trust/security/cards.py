"""Key cards: a site's public key for one job, signed with the site key that other sites can pin.

The site's operator keeps the site key, and writes a card and its private key beside the job's certificate.
"""

from __future__ import annotations

import base64
import hashlib
import json
from dataclasses import asdict, dataclass, replace

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from ...errors import IdentityError

KEY_FILE, CARD_FILE = "peer.key", "peer.card"  # 32 bytes of an X25519 key; `Card.to_json`
_CLAIM = "fedjob key card 1\n"


@dataclass(frozen=True)
class Card:
    """A site's key for a job.

    job: its UID. key: X25519, in hex. terms: digest of what all sites of the job must have been assigned alike.
    signer: the public site key, as DER in base64. signature: by that key. The last three are empty without a site key.
    """

    site: str
    job: str
    key: str
    terms: str = ""
    signer: str = ""
    signature: str = ""

    def to_json(self) -> str:
        """Serialize the card for `read`."""
        return json.dumps(asdict(self), sort_keys=True)

    def signed_by(self) -> str:
        """Return the fingerprint of the site key that has signed the card, "" if none has."""
        try:
            signer = serialization.load_der_public_key(base64.b64decode(self.signer))
            if not isinstance(signer, ec.EllipticCurvePublicKey):
                return ""
            signer.verify(base64.b64decode(self.signature), _claim(self), ec.ECDSA(hashes.SHA256()))
        except InvalidSignature, UnsupportedAlgorithm, ValueError:
            return ""
        return fingerprint(signer)


def unsigned(site: str, job: str, private_key: bytes) -> Card:
    """Return the card of a private X25519 key. Raises ValueError unless that has 32 bytes."""
    return Card(site, job, X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes_raw().hex())


def signed(card: Card, terms: str, site_key: ec.EllipticCurvePrivateKey) -> Card:
    """Return a card with the terms of its job and the signature of a site key."""
    card = replace(card, terms=terms, signer=base64.b64encode(_der(site_key.public_key())).decode())
    return replace(card, signature=base64.b64encode(site_key.sign(_claim(card), ec.ECDSA(hashes.SHA256()))).decode())


def fingerprint(site_key: ec.EllipticCurvePublicKey) -> str:
    """Return what a policy pins: sha256: and the digest of the public key's DER form."""
    return f"sha256:{hashlib.sha256(_der(site_key)).hexdigest()}"


def read(text: str) -> Card:
    """Parse a card without verifying it. Raises IdentityError."""
    try:
        card = Card(**json.loads(text))
        if not all(isinstance(value, str) for value in vars(card).values()) or len(bytes.fromhex(card.key)) != 32:
            raise ValueError("expected text fields and a key of 32 bytes")
    except (ValueError, TypeError, RecursionError) as e:
        raise IdentityError(f"invalid key card: {e}") from None
    return card


def _claim(card: Card) -> bytes:
    return (_CLAIM + replace(card, signature="").to_json()).encode()


def _der(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
