"""Leader election: one replica acts at a time, and a leader that loses the lease exits.

Another replica takes over once the lease has not changed for its whole duration *by that replica's own
clock*, so the clocks of machines need not agree. The leader renews three times as often as it must. If it
cannot renew for two thirds of the duration, it stops before another replica may take over: `check` raises,
and the process exits.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Protocol

from ..names import GROUP, LEASE, OPERATOR_LEASE, Kind
from ..resources.observed import Raw
from ..resources.plan import Manifest

log = logging.getLogger(__name__)

NOT_READY_ANNOTATION = f"{GROUP}/not-ready"  # of the Lease: why its holder does not work

_MARGIN_SECONDS = 0.05
_LEAST_SECONDS = 1.0  # between two renewals, however late the last one
_MAY_ACT = 2 / 3  # of the lease's duration, from the last renewal that the API server has confirmed


class LeadershipLost(Exception):  # noqa: N818 - what happened
    """This process is not the leader and must not write."""


class Leases(Protocol):
    """The part of `Cluster` that leader election uses. Its errors have a `conflict`, true after a lost race."""

    async def get(self, kind: Kind, namespace: str, name: str) -> Raw | None:
        """Return the Lease, None if it does not exist."""

    async def create(self, manifest: Manifest) -> Raw:
        """Create the Lease."""

    async def replace(self, manifest: Manifest) -> Raw:
        """Replace the Lease, unless it has changed since it was read."""


def read_why_not_ready(lease: Raw) -> str:
    """Return why the holder of a Lease does not work, or ""."""
    annotations = lease["metadata"].get("annotations") or {}
    return str(annotations.get(NOT_READY_ANNOTATION, ""))


@dataclass
class Leadership:
    """One replica's part in the leader election.

    identity: the pod's name, so that a restarted container need not wait. seconds: duration of the lease.
    clock: monotonic seconds that also advance while the process is stopped.
    why_not_ready: returns what keeps a leader from working, or ""; each renewal publishes it.
    """

    cluster: Leases
    namespace: str
    identity: str
    seconds: float
    clock: Callable[[], float]
    failures: tuple[type[Exception], ...]
    why_not_ready: Callable[[], str] = lambda: ""
    _held: Raw | None = None
    _renewed: float = 0.0
    _watched: tuple[Any, float] = field(
        default=(None, 0.0)
    )  # the record of another holder, and since when it has not changed

    @property
    def period(self) -> float:
        """Seconds between two renewals."""
        return self.seconds / 5

    @property
    def leading(self) -> bool:
        """Whether this process may act."""
        return self._held is not None and self.clock() - self._renewed < self.seconds * _MAY_ACT

    def check(self) -> None:
        """Raise LeadershipLost unless this process may act."""
        if not self.leading:
            raise LeadershipLost("the lease could not be renewed in time; another replica may lead by now")

    def publish(self, why_not_ready: Callable[[], str]) -> None:
        """Set `why_not_ready`."""
        self.why_not_ready = why_not_ready

    async def acquire(self) -> None:
        """Return once this process leads."""
        while True:
            try:
                if await self._try():
                    log.info("leading", extra={"identity": self.identity})
                    return
            except self.failures as e:
                log.warning("cannot acquire the lease: %s; retrying", e)
            await asyncio.sleep(self._pause())

    async def hold(self) -> None:
        """Keep renewing the lease. Raises LeadershipLost."""
        while True:
            await self._wait_for_renewal()
            try:
                if not await self._try():
                    raise LeadershipLost("another replica holds the lease")
            except self.failures as e:
                log.warning("cannot renew the lease: %s; retrying", e)
            self.check()

    async def release(self) -> None:
        """Give up the lease on an orderly exit, so that another replica can lead at once."""
        if self._held is None or not self.leading:
            return
        held, self._held = self._held, None
        try:
            await self.cluster.replace(self._record(held, holder=""))
        except self.failures as e:
            log.info("cannot release the lease: %s; another replica leads once it expires", e)

    async def _wait_for_renewal(self) -> None:
        """Wait until a renewal is due. A leader that is not ready publishes any change soon, however long the lease is."""
        due = self._renewed + self.period
        published = read_why_not_ready(self._held) if self._held else ""
        if not (self.why_not_ready() or published):
            await asyncio.sleep(max(due - self.clock(), _LEAST_SECONDS))
            return
        await asyncio.sleep(_LEAST_SECONDS)
        while self.clock() < due and self.why_not_ready() == published:
            await asyncio.sleep(min(due - self.clock(), _LEAST_SECONDS))

    async def _try(self) -> bool:
        """Renew the lease if we hold it; otherwise read it, and acquire it if it is free. Return whether we hold it."""
        if self._held is not None and await self._renew(self._held):
            return True
        raw = await self.cluster.get(LEASE, self.namespace, OPERATOR_LEASE)
        if raw is not None and not self._may_take(raw.get("spec") or {}):
            self._held = None
            return False
        began = self.clock()
        record = self._record(raw, self.identity)
        self._held = await (self.cluster.create(record) if raw is None else self.cluster.replace(record))
        self._renewed = began
        return True

    async def _renew(self, held: Raw) -> bool:
        """Renew the lease. Return False if its record has changed, perhaps by an earlier request of ours."""
        began = self.clock()  # the duration counts from before the write, as the response may be late
        try:
            self._held = await self.cluster.replace(self._record(held, self.identity))
        except self.failures as e:
            if getattr(e, "conflict", False):
                return False
            raise
        self._renewed = began
        return True

    def _pause(self) -> float:
        """Return the seconds until the next attempt to acquire: until the current lease expires, if that is sooner."""
        record, since = self._watched
        left = since + self.seconds - self.clock() if record is not None else 0.0
        return min(left + _MARGIN_SECONDS, self.period) if left > 0 else self.period

    def _may_take(self, spec: Raw) -> bool:
        holder = spec.get("holderIdentity") or ""
        if holder in ("", self.identity):
            return True
        record = (holder, spec.get("renewTime"), spec.get("leaseTransitions"))
        if record != self._watched[0]:
            self._watched = (record, self.clock())
        life = float(spec.get("leaseDurationSeconds") or self.seconds)
        return self.clock() - self._watched[1] >= life

    def _record(self, before: Raw | None, holder: str) -> Manifest:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        spec: Raw = (before or {}).get("spec") or {}
        same = spec.get("holderIdentity") == holder
        metadata: dict[str, Any] = {"name": OPERATOR_LEASE, "namespace": self.namespace}
        if before is not None:
            metadata["resourceVersion"] = before["metadata"]["resourceVersion"]
        if holder and (why := self.why_not_ready()):
            metadata["annotations"] = {NOT_READY_ANNOTATION: why}
        transitions = int(spec.get("leaseTransitions") or 0) + (not same and before is not None)
        return {
            "apiVersion": LEASE.api_version,
            "kind": LEASE.name,
            "metadata": metadata,
            "spec": {
                "holderIdentity": holder,
                "leaseDurationSeconds": max(int(self.seconds), 1),
                "acquireTime": spec.get("acquireTime", now) if same else now,
                "renewTime": now,
                "leaseTransitions": transitions % 2**31,  # an int32
            },
        }
