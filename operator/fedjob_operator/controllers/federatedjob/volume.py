"""Deletion and loss of the volume of a job's server.  PURE

The claim is created again only while it cannot have held any state. Later, a job whose server cannot get its volume
back fails: training again from the start would use the sites' data and resources a second time, which is a person's
decision. A claim of the same name is accepted, as it may be a restored one; the server checks what is on it.
"""

from __future__ import annotations

from collections.abc import Iterable

from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.base.text.formatting import plural

from ... import names
from ...resources.observed import Observed, Raw, condition
from ...resources.plan import Manifest
from ..common.conditions import FALSE, TRUE, State

CONDITION = "VolumeReady"


def completed_rounds(job: Raw) -> int | None:
    """Return the most rounds that a server of the job has reported, None if none has begun to train.

    A server may go back to an older checkpoint, so each restart records the rounds in status.server.
    """
    status: Raw = job.get("status") or {}
    reported = int((status.get("progress") or {}).get("completedRounds") or 0)
    most = max(reported, int((status.get("server") or {}).get("completedRounds") or 0))
    return most if most or "runningTime" in status else None


def trouble(seen: Observed) -> State | None:
    """Return the condition VolumeReady if the job's state is lost or about to be, else None."""
    claim, metadata = seen.claim, seen.job["metadata"]
    if (claim is not None and claim.mountable) or not _was_used(seen.job):
        return None
    what = f"PersistentVolumeClaim {names.base(metadata['name'], job_uid(seen.job))}"
    rounds = plural(completed_rounds(seen.job) or 0, "completed round")
    held = f"the final model and {rounds}" if condition(seen.job, "Complete")[0] == TRUE else f"the state of {rounds}"
    if claim is None:
        return State(FALSE, "VolumeLost", f"{what} was deleted, with {held}")
    if claim.lost:
        return State(FALSE, "VolumeLost", f"{what} has lost its PersistentVolume {claim.volume}, with {held}")
    return State(FALSE, "VolumeDeleting", f"{what} is being deleted; its PersistentVolume {claim.volume} has {held}")


def conditions(seen: Observed) -> dict[str, State]:
    """Return VolumeReady, which a job has only from the first trouble with its volume on."""
    found = trouble(seen) or (State(TRUE, "VolumeAvailable") if condition(seen.job, CONDITION)[1] else None)
    return {CONDITION: found} if found else {}


def failure(seen: Observed) -> JobResult | None:
    """Return the failure of a job whose state is out of reach. A server that has the volume mounted may continue."""
    found = trouble(seen)
    run = int(((seen.job.get("status") or {}).get("server") or {}).get("run") or 0)
    # A run counts until its Job ends. The job's end would delete that Job, and with its pod the last hold on the claim.
    job, started = seen.run(run), any(pod.run == run and pod.phase != "Pending" for pod in seen.pods)
    if found is None or (seen.claim is not None and started and job is not None and not job.finished):
        return None
    return JobResult("Failed", "StateLost", found.message)


def is_replaced(seen: Observed) -> bool:
    """Return whether a claim without any state is being deleted. Its pods must go before the next one is created."""
    return seen.claim is not None and seen.claim.leaving and not _was_used(seen.job)


def applicable(wanted: Iterable[Manifest], seen: Observed) -> list[Manifest]:
    """Return the wanted objects, without the claim if applying it could create an empty one in place of the state."""
    spared = trouble(seen) is not None
    return [manifest for manifest in wanted if not (spared and manifest["kind"] == names.VOLUME_CLAIM.name)]


def _was_used(job: Raw) -> bool:
    """Return whether a server has run on the volume."""
    status: Raw = job.get("status") or {}
    ready_once = (status.get("server") or {}).get("released") or condition(job, "Complete")[0] == TRUE
    return bool(ready_once or status.get("progress") or condition(job, CONDITION)[1])
