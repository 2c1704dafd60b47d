"""The site key: it signs the key cards of a namespace's jobs, and other sites pin its fingerprint.

Its Secret has no owner, so it outlives jobs and releases. Its name is none that a job may mount or reference.
"""

from __future__ import annotations

import base64
import logging
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fedjob.trust.security.cards import fingerprint

from .. import names
from ..resources.observed import Raw
from ..resources.plan import Manifest
from ..resources.site_key import INVALID, REFUSED, SiteKey
from .certificate_secret import FORMAT, UnknownFormatError, check_format, encoded
from .cluster import ApiError, Cluster

log = logging.getLogger(__name__)

KEY, NEXT_KEY = "site.key", "next.key"
_REFUSED_SECONDS = 60.0


class NoSiteKeyError(Exception):
    """The namespace has no site key until a person acts. reason: of the condition SiteKeyReady."""

    def __init__(self, reason: str, why: str) -> None:
        super().__init__(f"Secret {names.SITE_KEY_SECRET}: {why}")
        self.reason = reason


async def load(cluster: Cluster, namespace: str) -> dict[str, ec.EllipticCurvePrivateKey]:
    """Return the keys of a namespace by their entry: KEY, and NEXT_KEY during a rotation.

    Creates a missing Secret, and fills empty entries. Raises NoSiteKeyError and ApiError.
    """
    try:
        return await _read_or_create(cluster, namespace)
    except ApiError as e:
        if not e.conflict:
            raise
    # Another task has just written the Secret. A second conflict is left to the caller's back-off.
    return await _read_or_create(cluster, namespace)


async def _read_or_create(cluster: Cluster, namespace: str) -> dict[str, ec.EllipticCurvePrivateKey]:
    raw = await cluster.get(names.SECRET, namespace, names.SITE_KEY_SECRET)
    try:
        if raw is None:
            raw = await cluster.create(_secret(namespace))
            log.info("created the site key", extra={"object": f"{namespace}/{names.SITE_KEY_SECRET}"})
        check_format(raw)
        if empty := [entry for entry, value in _entries(raw).items() if not value]:
            raw = await cluster.apply(_filled(raw, empty))
    except UnknownFormatError as e:
        raise NoSiteKeyError(INVALID, str(e).removeprefix(f"Secret {names.SITE_KEY_SECRET} ")) from None
    except ApiError as e:
        if e.refused:
            raise NoSiteKeyError(REFUSED, e.message) from None
        raise
    entries = {KEY: b"", **_entries(raw)}
    return {entry: parse(entry, value) for entry, value in entries.items()}


def parse(entry: str, pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Parse an entry of the Secret. Raises NoSiteKeyError, without the entry's content."""
    try:
        key = serialization.load_pem_private_key(pem, password=None, unsafe_skip_rsa_key_validation=True)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise NoSiteKeyError(INVALID, f"{entry} is missing or invalid, expected an unencrypted P-256 key in PEM")
    return key


def generate() -> bytes:
    """Return a new key in PEM."""
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(*form)


@dataclass
class SiteKeys:
    """The fingerprints of the namespaces with a policy. known: by namespace, as last read."""

    cluster: Cluster
    known: dict[str, SiteKey]
    _read_at: dict[str, float] = field(default_factory=dict)  # in the future after a refusal

    async def refresh(self, policies: Iterable[Raw]) -> None:
        """Read the keys of policies that show none yet, and that of one more: Secrets cannot be watched or listed."""
        shown = {raw["metadata"]["namespace"]: "siteKey" in (raw.get("status") or {}) for raw in policies}
        for space in self._read_at.keys() - shown.keys():
            del self._read_at[space]
            self.known.pop(space, None)
        now = time.monotonic()
        due = sorted((at, space) for space in shown if (at := self._read_at.get(space, 0.0)) <= now)
        for place, (_, space) in enumerate(due):
            if place == 0 or not (shown[space] or space in self._read_at):
                await self._read(space)

    async def _read(self, space: str) -> None:
        self._read_at[space] = time.monotonic()
        try:
            found = {entry: fingerprint(key.public_key()) for entry, key in (await load(self.cluster, space)).items()}
            self.known[space] = SiteKey(found[KEY], found.get(NEXT_KEY, ""))
        except NoSiteKeyError as e:
            self.known[space] = SiteKey(problem=e.reason, message=str(e))
            self._read_at[space] += _REFUSED_SECONDS if e.reason == REFUSED else 0.0
        except ApiError as e:
            log.warning("cannot read the site key; retrying", extra={"object": space, "error": str(e)})
            self._read_at[space] += _REFUSED_SECONDS if e.refused else 0.0


def _entries(raw: Raw) -> dict[str, bytes]:
    data: Mapping[str, str] = raw.get("data") or {}
    return {entry: base64.b64decode(data[entry] or "") for entry in (KEY, NEXT_KEY) if entry in data}


def _secret(namespace: str) -> Manifest:
    metadata = {
        "name": names.SITE_KEY_SECRET,
        "namespace": namespace,
        "labels": {names.MANAGED_BY: names.MANAGER},
        "annotations": {names.FORMAT_ANNOTATION: FORMAT},
    }
    parts = {"apiVersion": names.SECRET.api_version, "kind": names.SECRET.name, "metadata": metadata}
    return {**parts, "type": "Opaque", "data": encoded({KEY: generate()})}


def _filled(raw: Raw, empty: Iterable[str]) -> Manifest:
    """Return this version of the Secret with new keys in these entries."""
    made, version = _secret(raw["metadata"]["namespace"]), ("uid", "resourceVersion")
    metadata = made["metadata"] | {part: raw["metadata"][part] for part in version}
    data = encoded(_entries(raw) | {entry: generate() for entry in empty})
    return {**made, "metadata": metadata, "data": data}
