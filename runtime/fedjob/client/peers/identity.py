"""A site's key for messages to other sites, and the introduction by which they learn it.

An introduction is a key card with the signature of the site's job certificate, by which the hub vouches for it. Pins
need no such word: they check the signature of the site key within the card.
"""

from __future__ import annotations

import contextlib
import json
import os
from dataclasses import dataclass, field
from datetime import datetime

from ...api.config import SiteConfig
from ...api.limits import CARD_BYTES
from ...base.files import atomic_writer, exists
from ...errors import IdentityError
from ...trust.security import cards, certificates
from ...trust.security.cards import Card
from ...trust.security.certificates import Credentials
from ...trust.security.sealing import Untrusted, derived
from ...trust.security.spiffe import Identity

_CLAIM = "fedjob: this site has the key card\n"


@dataclass(frozen=True)
class OwnKey:
    """This site's private X25519 key and its card."""

    private: bytes = field(repr=False)
    card: Card

    def introduction(self, credentials: Credentials | None) -> bytes:
        """Return what other sites get. credentials: None in a simulation, which has no certificates."""
        told = {"card": self.card.to_json()}
        if credentials is not None:
            told["certificate"] = credentials.cert_pem.decode()
            told["signature"] = certificates.signature(credentials.key_pem, _CLAIM + told["card"])
        return json.dumps(told).encode()


def own_key(config: SiteConfig, credentials: Credentials) -> OwnKey:
    """Return the key that the site's operator has made, or else one of the client's own. Raises IdentityError."""
    folder = (config.tls / "..data").resolve() if (config.tls / "..data").exists() else config.tls
    try:
        if exists(folder / cards.KEY_FILE):
            key = OwnKey(
                (folder / cards.KEY_FILE).read_bytes(),
                cards.read((folder / cards.CARD_FILE).read_text(encoding="utf-8")),
            )
            if cards.unsigned(config.site, config.uid, key.private) != Card(key.card.site, key.card.job, key.card.key):
                raise ValueError("the card is not that of this key, site and job")
            return key
    except (OSError, ValueError) as e:
        raise IdentityError(f"{config.tls / cards.KEY_FILE}: {e}") from None
    private = _kept(config, derived(credentials.key_pem, b"own key"))
    return OwnKey(private, cards.unsigned(config.site, config.uid, private))


def _kept(config: SiteConfig, new: bytes) -> bytes:
    """Return the key of an earlier process, or keep the new one: messages for it may wait at the server.

    A new pod loses the folder but keeps its certificate; a resumed local run keeps the folder and gets a new one.
    """
    path = config.work / cards.KEY_FILE
    with contextlib.suppress(OSError):
        if path.exists() and len(found := path.read_bytes()) == len(new):
            return found
        with atomic_writer(path) as file:
            os.fchmod(file.fileno(), 0o600)
            file.write(new)
    return new


def verified(
    introduction: bytes, site: str, own: Card, config: SiteConfig, ca_pem: bytes | None, now: datetime
) -> Card:
    """Return the card in a site's introduction. ca_pem: None in a simulation. Raises Untrusted."""
    try:
        if len(introduction) > CARD_BYTES.value:
            raise ValueError(f"more than {CARD_BYTES.value} bytes")
        told = json.loads(introduction)
        card = cards.read(told["card"])
        vouched = ca_pem is None or certificates.is_signed_by(
            Identity(config.trust_domain, config.uid, site),
            _CLAIM + told["card"],
            told["signature"],
            cert_pem=told["certificate"].encode(),
            ca_pem=ca_pem,
            now=now,
        )
    except IdentityError, ValueError, TypeError, KeyError, AttributeError, RecursionError:
        raise Untrusted(site, "UntrustedKey", "its key card is malformed") from None
    if not vouched or (card.site, card.job) != (site, config.uid):
        raise Untrusted(site, "UntrustedKey", "its key card is not signed with its certificate for this job")
    if config.peer_keys and (why := _against_pins(card, own, config)):
        raise Untrusted(site, "UntrustedKey", why)
    return card


def _against_pins(card: Card, own: Card, config: SiteConfig) -> str:
    if not (signer := card.signed_by()):
        return "no site key has signed its key card, which peers.keys of the SitePolicy requires; see its condition SiteKeyReady"
    if not any((pin.site, pin.fingerprint) == (card.site, signer) for pin in config.peer_keys):
        return f"its site key {signer} is not pinned in peers.keys of the SitePolicy"
    if not own.signer:
        return "this site's own key card is unsigned; see the condition SiteKeyReady of the SitePolicy"
    if card.terms != own.terms:
        return "the hub has assigned it other sites, code or settings than this site"
    return ""
