"""A job's standing among the jobs that compete for sites: where it has pods, and where it finds no room.  PURE

A job learns the standing of the others from their status, so that taking turns needs no further state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from fedjob.api.quantity import number
from fedjob.api.v1alpha1.reasons import BACKS_OFF

from .shortage import Shortage, read_shortage

CONDITION: Final = "SitesAvailable"
BACKING_OFF: Final = "BackingOff"

_ACCEPTED_STATES: Final = frozenset({"Accepted", "Starting", "Running", "Finished"})
# Reasons of a site's condition Running.
_NO_POD_YET: Final = frozenset({"", "NotStarted", "Suspended"})
_HEALTHY_POD: Final = frozenset({"Pending", "Querying", "FetchingBase", "Restarting", "OOMKilled", "Evicted"})
_NO_POD_POSSIBLE: Final = frozenset({
    "QuotaExceeded", "LimitRange", "PodSecurity", "WebhookDenied", "PodRefused", "Forbidden", "HubUnreachable",
    "KmsUnavailable", "NoRoomForBase", "DatabaseUnavailable", "GpuUnusable", BACKS_OFF,
})  # fmt: skip


@dataclass(frozen=True, slots=True)
class Placement:
    """A job at one of its sites.

    namespace: of its pods in the hub's cluster, "" for a site in another cluster.
    is_accepted: by the site's policy. occupies: its pods may hold resources. works: they run, or are about to.
    has_fault: its pods cannot run for another cause than a shortage.
    """

    site: str
    is_required: bool
    namespace: str
    wants_gpus: bool
    is_accepted: bool = False
    occupies: bool = False
    works: bool = False
    has_fault: bool = False
    shortage: Shortage | None = None
    evaluate_only: bool = False


@dataclass(frozen=True, slots=True)
class Standing:
    """What other jobs need to know of a job.

    quorum: the number of training sites that it needs.
    turn: the status of its condition SitesAvailable, "" without one. is_backing_off: by that condition's reason.
    """

    namespace: str
    name: str
    created: str
    priority_class: str
    names_queue: bool
    quorum: int
    turn: str
    is_backing_off: bool
    placements: tuple[Placement, ...]

    @property
    def seniority(self) -> tuple[str, str, str]:
        """The key that sorts the oldest job first."""
        return self.created, self.namespace, self.name

    @property
    def shortages(self) -> list[Placement]:
        """The sites that have no room for the job."""
        return [placement for placement in self.placements if placement.shortage is not None]

    @property
    def is_in_a_queue(self) -> bool:
        """Whether a site's queue has not admitted the job's pods."""
        return any(placement.shortage == Shortage("Queue") for placement in self.placements)

    @property
    def is_in_line(self) -> bool:
        """Whether the job has a place in the hub's line. A site's queue keeps its own order."""
        return self.turn in ("False", "Unknown") and not self.names_queue and not self.is_in_a_queue

    @property
    def occupies_sites(self) -> bool:
        """Whether the job may hold resources at some site."""
        return any(placement.occupies for placement in self.placements)

    @property
    def is_placed(self) -> bool:
        """Whether the job has working pods at enough sites to train."""
        return self.reaches_quorum(lambda placement: placement.works)

    @property
    def is_stuck(self) -> bool:
        """Whether sites that the quorum needs have not accepted the job, have no room for it, or cannot run it."""
        return not self.reaches_quorum(_can_run)

    def may_compete_with(self, other: Standing) -> bool:
        """Return whether two jobs have a site in common, or both have one in the hub's cluster."""
        if {each.site for each in self.placements} & {each.site for each in other.placements}:
            return True
        return any(each.namespace for each in self.placements) and any(each.namespace for each in other.placements)

    def reaches_quorum(self, counts: Callable[[Placement], bool]) -> bool:
        """Return whether the sites that count are enough for a round."""
        training = [placement for placement in self.placements if not placement.evaluate_only]
        counted = training or self.placements
        others = [placement for placement in counted if not counts(placement)]
        if any(placement.is_required for placement in others):
            return False
        return len(counted) - len(others) >= self.quorum


def _can_run(placement: Placement) -> bool:
    return placement.is_accepted and not placement.has_fault and placement.shortage is None


def read_standing(job: Mapping[str, Any]) -> Standing:
    """Return the standing that a FederatedJob's status shows."""
    status = job.get("status") or {}
    return describe_standing(
        job, int(status.get("neededSites") or status.get("quorum") or 0), status.get("sites") or ()
    )


def describe_standing(job: Mapping[str, Any], quorum: int, entries: Iterable[Mapping[str, Any]]) -> Standing:
    """Return the standing of a FederatedJob whose sites are as in these entries of status.sites."""
    metadata = job["metadata"]
    spec = job.get("spec") or {}
    scheduling = spec.get("scheduling") or {}
    conditions = (job.get("status") or {}).get("conditions") or ()
    turn: Mapping[str, Any] = next((each for each in conditions if each["type"] == CONDITION), {})
    entry_of = {entry["name"]: entry for entry in entries}
    trainer = spec.get("trainer") or {}
    return Standing(
        namespace=metadata["namespace"],
        name=metadata["name"],
        created=metadata.get("creationTimestamp") or "",
        priority_class=scheduling.get("priorityClassName") or "",
        names_queue=bool(scheduling.get("queueName")),
        quorum=quorum,
        turn=turn.get("status", ""),
        is_backing_off=turn.get("reason") == BACKING_OFF,
        placements=tuple(
            _read_placement(site, trainer, entry_of.get(site["name"], {})) for site in spec.get("sites") or ()
        ),
    )


def _read_placement(site: Mapping[str, Any], trainer: Mapping[str, Any], entry: Mapping[str, Any]) -> Placement:
    """Return a job at one site. site, trainer: from its spec. entry: from status.sites."""
    state = entry.get("state")
    reason = entry.get("reason") or ""
    is_starting = state == "Starting"
    shortage = read_shortage(reason, entry.get("message") or "") if is_starting else None
    is_healthy = state == "Running" or (is_starting and reason in _HEALTHY_POD)
    has_fault = is_starting and shortage is None and reason not in _NO_POD_YET | _HEALTHY_POD
    has_faulty_pod = has_fault and reason not in _NO_POD_POSSIBLE
    # Only a queue admits all pods of a site together.
    may_have_some_pods = int(trainer.get("nodes") or 1) > 1 and shortage is not None and shortage.limit != "Queue"
    return Placement(
        site=site["name"],
        is_required=bool(site.get("required")),
        namespace=entry.get("namespace") or "",
        wants_gpus=_wants_gpus(site.get("resources", trainer.get("resources")) or {}),
        is_accepted=state in _ACCEPTED_STATES,
        occupies=is_healthy or has_faulty_pod or may_have_some_pods,
        works=is_healthy or state == "Finished",
        has_fault=has_fault,
        shortage=shortage,
        evaluate_only=bool(site.get("evaluateOnly")),
    )


def _wants_gpus(resources: Mapping[str, Any]) -> bool:
    """Return whether a container gets an extended resource, such as nvidia.com/gpu."""
    limits = resources.get("limits") or {}
    try:
        return any("/" in name and number(str(amount)) > 0 for name, amount in limits.items())
    except ValueError:  # the job is invalid, and has no pods
        return False
