"""Rotation of the hub's CA in its Secret: every replica reads it, the leader writes it.

The leader takes one step at a time. Each is in the Secret before any replica acts on it, and replaces
exactly the version that it was decided for. `desired.authority` has the decisions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from fedjob.base.text.formatting import cause

from .. import names
from ..kube import events
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..resources.observed import Raw
from ..resources.plan import Event, Manifest
from ..settings import Settings
from ..telemetry.metrics import Metrics
from . import pki
from . import rotation_steps as decisions
from .keys import Keys
from .rotation_steps import CertificateInUse, Move, RotationStep
from .transit import RETRY_SECONDS, KmsError

log = logging.getLogger(__name__)
_UNREAD = "cannot read the CA; keeping the last known one"

_EVENTS = {
    Move.INTRODUCE: "AuthorityIntroduced",
    Move.SIGN: "AuthoritySigns",
    Move.DROP: "AuthorityDropped",
}


@dataclass
class Rotation:
    """One replica's view of the CA. cluster: writes only while this replica leads. free: writes at any time.

    changed: called when the trust bundle or the signer has changed.
    """

    cluster: Cluster
    free: Cluster
    store: Store
    settings: Settings
    metrics: Metrics
    changed: Callable[[], None]
    keys: Keys = field(default_factory=Keys)
    _authority: pki.Authority | None = None
    _version: int = -1  # of the Secret, so that a late response does not restore an older one
    _said: dict[str, str] = field(default_factory=dict)  # message -> its reason, as logged last

    def authority(self) -> pki.Authority:
        """Return the hub's CA. Call `find` first."""
        assert self._authority is not None
        return self._authority

    async def find(self) -> None:
        """Read the CA. The first replica creates it.

        Raises ApiError if permissions are missing, NoAuthorityError if the Secret does not hold a valid CA.
        """
        while True:
            try:
                if await self._read() is not None:
                    return
                await self.free.create(await self._secret())
            except KmsError as e:
                self._say(logging.ERROR, "cannot create the CA; retrying", str(e))
                await asyncio.sleep(RETRY_SECONDS)
            except ApiError as e:
                if e.refused:
                    raise
                log.warning("cannot read the CA; retrying", extra={"error": str(e)})
                await asyncio.sleep(max(e.retry_after, 1.0))

    async def follow_for_ever(self) -> None:
        """Re-read the Secret periodically, until cancelled. Every replica does."""
        while True:
            await asyncio.sleep(self.settings.authority_seconds)
            try:
                await self._read()
            except (ApiError, pki.NoAuthorityError) as e:
                self._say(logging.ERROR, _UNREAD, str(e))
            else:
                self._said.pop(_UNREAD, None)

    async def turn_for_ever(self) -> None:
        """Take each step of a rotation when it is due, until cancelled. Only the leader does, once all is listed."""
        while True:
            try:
                await self._turn()
            except (ApiError, KmsError, pki.NoAuthorityError) as e:
                if not (isinstance(e, ApiError) and e.conflict):  # after a conflict, the Secret is read again
                    self._say(logging.ERROR, "cannot check or rotate the CA; retrying", str(e))
            await asyncio.sleep(self.settings.authority_seconds)

    async def _turn(self) -> None:
        raw = await self._read()
        if raw is None:
            await self.cluster.create(await self._secret())
            log.warning("the CA's Secret was deleted; restored it")
            return
        given = self._input(raw)
        step = decisions.step(given)
        self.metrics.tell_authority(given.authorities, sum(not decisions.follows(f, given) for f in given.followers))
        if step.move is None:
            self._say(logging.INFO, "CA rotation in progress", step.why)
            return
        await self._write(raw, step, given.now)

    def _input(self, raw: Raw) -> decisions.Input:
        now, authority = datetime.now(UTC), self.authority()
        seen = pki.authorities(raw, authority)
        # Only while a rotation waits for certificates, as this parses every job.
        awaited = seen.phase != "Stable" and seen.followed_since is None
        followers = tuple(self._followers(now)) if awaited else ()
        return decisions.Input(seen, authority.trust, followers, now, self.settings.certificate_life)

    def _followers(self, now: datetime) -> Iterator[CertificateInUse]:
        for kind in (names.FEDERATED_JOB.name, names.SITE_JOB.name):
            for raw in self.store.raws(kind):
                metadata = raw["metadata"]
                place = (metadata["namespace"], names.secret(kind, metadata["name"], metadata["uid"]))
                found = decisions.follower(raw, self.store.certificates.get(place), now)
                if found is not None:
                    yield found
        for raw in self.store.raws(names.FEDERATED_SITE.name):
            if (site := decisions.remote_site(raw, now)) is not None:
                yield site

    async def _write(self, raw: Raw, step: RotationStep, now: datetime) -> None:
        """Write a step to the Secret, and only then act on it."""
        assert step.move is not None
        authority, signer = self.authority(), None
        if step.move is Move.INTRODUCE:
            signer = await self._new_signer(now)
        elif step.move is Move.SIGN:
            assert authority.next is not None
            await self.keys.check(authority.next)  # this step gives up the current key
        written = await self.cluster.replace(stepped(raw, authority, step.move, now, signer))
        self._take(written)
        log.info("CA rotation: step %s done", step.move.name.lower(), extra={"why": step.why})
        if step.move in _EVENTS:
            await events.tell(self.cluster, self.metrics, written, Event(_EVENTS[step.move], step.why))

    async def _read(self) -> Raw | None:
        """Read the CA's Secret. Return None if it does not exist. Raises ApiError or NoAuthorityError."""
        raw = await self.free.get(names.SECRET, self.settings.namespace, pki.SECRET_NAME)
        if raw is not None:
            self._take(raw)
        return raw

    def _take(self, raw: Raw) -> None:
        version = int(raw["metadata"]["resourceVersion"])
        if version < self._version:
            return
        before, now = self._authority, pki.from_secret(raw, self.settings.trust_domain)
        self._authority, self._version = now, version
        self.metrics.ends["authority"] = now.current.certificate.not_valid_after_utc.timestamp()
        if before is None or before.trust != now.trust:
            self.keys.stored()
        if before is not None and before.trust != now.trust:
            self.changed()

    async def _new_signer(self, now: datetime) -> pki.Signer:
        return await self.keys.new_signer(self.settings.trust_domain, now, self.settings.authority_life)

    async def _secret(self) -> Manifest:
        """Return a new Secret with the CA that this replica knows, or with a new CA."""
        made = self._authority or pki.Authority(self.settings.trust_domain, await self._new_signer(datetime.now(UTC)))
        return pki.to_secret(made, self.settings.namespace)

    def _say(self, level: int, what: str, why: str) -> None:
        """Log a message once instead of every few seconds, and again when its reason changes."""
        if why and cause(why) != cause(self._said.get(what, "")):
            log.log(level, what, extra={"why": why})
        self._said[what] = why


def stepped(
    raw: Raw, authority: pki.Authority, move: Move, now: datetime, signer: pki.Signer | None = None
) -> Manifest:
    """Return the CA's Secret after a step, with its resource version and all other annotations.

    signer: the next CA, for the step that introduces it.
    """
    metadata = {key: value for key, value in raw["metadata"].items() if key != "managedFields"}
    notes = {key: value for key, value in metadata.get("annotations", {}).items() if key != names.FOLLOWED_ANNOTATION}
    if move is Move.FOLLOWED:
        notes[names.FOLLOWED_ANNOTATION] = f"{now:%Y-%m-%dT%H:%M:%S.%fZ}"
    elif move is Move.INTRODUCE:
        notes[names.ROTATED_ANNOTATION] = notes.get(names.ROTATE_ANNOTATION, "")
        assert signer is not None
        authority = pki.introduce(authority, signer)
    else:
        authority = pki.sign(authority) if move is Move.SIGN else pki.drop(authority)
    kept = {key: raw[key] for key in ("apiVersion", "kind", "type")}
    return {**kept, "metadata": {**metadata, "annotations": notes}, "data": pki.secret_data(authority)}
