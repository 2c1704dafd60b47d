"""A client's key for messages to other sites, and its card, in the Secret of the client's certificate."""

from __future__ import annotations

import base64
import logging
import secrets

from cryptography.hazmat.primitives.asymmetric import ec

from fedjob.errors import IdentityError
from fedjob.trust.security import cards

from .. import names
from ..resources.observed import Raw
from ..resources.plan import Manifest, PeerKey
from . import site_key
from .certificate_secret import encoded
from .cluster import Cluster

log = logging.getLogger(__name__)

_KEY_BYTES = 32


async def provide(cluster: Cluster, secret: Raw, wanted: PeerKey) -> None:
    """Bring key and card in a Secret up to date. Without a site key, the card is unsigned. Raises ApiError."""
    metadata = secret["metadata"]
    try:
        signer = (await site_key.load(cluster, metadata["namespace"]))[site_key.KEY]
    except site_key.NoSiteKeyError as e:
        facts = {"object": f"{metadata['namespace']}/{metadata['name']}", "error": str(e)}
        log.warning("the key card is unsigned; sites with pinned keys will refuse it", extra=facts)
        signer = None
    if (manifest := updated(secret, wanted, signer)) is not None:
        await cluster.apply(manifest, manager=names.PEER_KEY_MANAGER)


def updated(secret: Raw, wanted: PeerKey, signer: ec.EllipticCurvePrivateKey | None) -> Manifest | None:
    """Return what to apply to this version of a Secret, None if it is up to date.

    A script can read the key, so the script of another assignment gets another one.
    """
    metadata, data = secret["metadata"], secret.get("data") or {}
    key, text = (base64.b64decode(data.get(entry) or "") for entry in (cards.KEY_FILE, cards.CARD_FILE))
    assignment = (metadata.get("annotations") or {}).get(names.ASSIGNMENT_ANNOTATION)
    if assignment != wanted.assignment or len(key) != _KEY_BYTES:
        key = secrets.token_bytes(_KEY_BYTES)
    card = cards.unsigned(wanted.site, wanted.job_uid, key)
    card = card if signer is None else cards.signed(card, wanted.terms, signer)
    if _says_the_same(text, card):
        return None
    place = {part: metadata[part] for part in ("name", "namespace", "uid", "resourceVersion")}
    return {
        "apiVersion": names.SECRET.api_version,
        "kind": names.SECRET.name,
        "metadata": {**place, "annotations": {names.ASSIGNMENT_ANNOTATION: wanted.assignment}},
        "data": encoded({cards.KEY_FILE: key, cards.CARD_FILE: card.to_json().encode()}),
    }


def _says_the_same(stored: bytes, card: cards.Card) -> bool:
    """Compare two cards, whose signatures differ each time."""
    try:
        old = cards.read(stored.decode(errors="replace"))
    except IdentityError:
        return False
    return len({(one.site, one.job, one.key, one.terms, one.signed_by()) for one in (old, card)}) == 1
