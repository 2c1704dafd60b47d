"""Objects that the API server refuses, and Jobs that must be replaced for a correction to take effect.  PURE"""

from __future__ import annotations

from collections.abc import Iterable

from fedjob.api import refusal

from ... import names
from ...resources.observed import BatchJob, Pod
from ...resources.plan import Create
from .conditions import FALSE, State


def condition(words: str, role: str, otherwise: str = "Forbidden") -> State:
    """Return the condition for the API server's message about an object of a role. otherwise: the general reason."""
    fields = refusal.CLIENT if role == names.CLIENT else refusal.SERVER
    return State(FALSE, refusal.reason(words, otherwise), refusal.explained(words, fields))


def is_stuck(job: BatchJob, pods: Iterable[Pod]) -> bool:
    """Return whether a Job's pods are refused, or all wait for an obstacle before they have started."""
    if job.finished or job.leaving or job.suspended:
        return False
    own = [pod for pod in pods if pod.run == job.run]
    waiting = bool(own) and all(pod.phase == "Pending" and pod.problem not in ("", "NodeLost") for pod in own)
    return bool(job.refused) or waiting


def is_outdated(job: BatchJob, *wanted: Create) -> bool:
    """Return whether a Job was made from none of these manifests. Its pod template is immutable."""
    return job.digest not in (each.manifest["metadata"]["annotations"][names.HASH_ANNOTATION] for each in wanted)
