"""Submitting, suspending and deleting jobs."""

from __future__ import annotations

from typing import Any

from ...api.v1alpha1.adoption import job_uid
from ...api.v1alpha1.names import FEDERATED_JOB, ROLE_LABEL, SERVER, UID_LABEL, VOLUME_CLAIM
from ...api.v1alpha1.reasons import REMOVED
from ...base.program import program
from ...base.text.formatting import names_text
from ..client import FIELD_MANAGER, MERGE, Connection
from ..errors import ApiFailure, JobNotFound, JobStateError
from ..events import announce, notify
from ..jobs import Raw, publishes, verdict
from ..status import next_steps
from ..status.job_view import obstacles
from ..status.operator_health import neglect, observed
from ..status.views import line
from ..volumes.temporary_pod import list_if_allowed
from .submitter import apply_as_submitter

_TRIES = 5


async def tell_first_look(cluster: Connection, job: Raw) -> None:
    """Report why a new job does not start, as soon as the operator has checked it, or if no operator does."""
    job = await observed(cluster, job)
    if text := await neglect(cluster, job):
        notify(text)
    for obstacle in obstacles(job):
        if obstacle.kind == "Accepted":
            notify(f"{obstacle.text}\n  → {obstacle.remedy}" if obstacle.remedy else obstacle.text)


async def apply(cluster: Connection, document: dict[str, Any], *, resumes: bool = False) -> tuple[Raw, str]:
    """Apply a job; return it and "created", "configured" or "unchanged".

    Raises ClusterError if it has ended, unless it has failed and the document `resumes` it.
    """
    for _ in range(_TRIES - 1):
        try:
            return await _apply_once(cluster, document, resumes=resumes)
        except ApiFailure as e:
            if e.status != 409:  # the operator has just written the job's status
                raise
    return await _apply_once(cluster, document, resumes=resumes)


async def _apply_once(cluster: Connection, document: dict[str, Any], *, resumes: bool) -> tuple[Raw, str]:
    metadata = document["metadata"]
    name, namespace = metadata["name"], metadata["namespace"]
    before = await existing(cluster, namespace, name)
    if before is None and resumes:
        raise JobNotFound(f"{name} was deleted")
    if before is not None and (end := verdict(before)) is not None and (end[0] or not resumes):
        how = "is complete;" if end[0] else "has failed; to continue it with this file, add --resume. Otherwise"
        raise JobStateError(
            f"{name} already exists in namespace {namespace} and {how} change metadata.name, or delete the old job "
            f"with: {program()} cancel {name} -n {namespace}"
        )
    status, job = await apply_as_submitter(cluster, document, before)
    if status == 201 or before is None:
        return job, "created"
    same = before["metadata"]["generation"] == job["metadata"]["generation"]
    return job, "unchanged" if same else "configured"


async def existing(cluster: Connection, namespace: str, name: str) -> Raw | None:
    """Return a job, None if it does not exist."""
    try:
        what = f"get the job {name} in namespace {namespace} (federatedjobs.fedjob.dev)"
        found: Raw = await cluster.get(FEDERATED_JOB.path(namespace, name), what)
    except ApiFailure as e:
        if e.status != 404 or e.no_such_kind:
            raise
        return None
    return found


async def pause(cluster: Connection, job: Raw) -> None:
    """Set spec.suspend and report the effect."""
    name = job["metadata"]["name"]
    if (end := verdict(job)) is not None:
        raise JobStateError(f"{name} has already ended ({end[1]}); cannot suspend it")
    if job["spec"].get("suspend"):
        announce(f"{name} is already suspended")
        return
    await patch(cluster, job, {"suspend": True})
    if absent := await neglect(cluster, job):
        notify(f"{absent}\n{name} is suspended only when an operator runs again")
        return
    running = ((job.get("status") or {}).get("progress") or {}).get("state") == "Running"
    first = "stops after its current round" if running else "is suspended"
    at_risk = list_sites_without_volume(job)
    kept = "its checkpoint" if at_risk else "its state"
    announce(f"{name} {first} and keeps {kept}; resume it with: {next_steps.call('resume', job)}")
    if at_risk:
        lost = "the script's state" if publishes(job) else "the script's state and their copies of the model"
        notify(f"warning: sites that report no state volume may lose {lost} with their pods: {names_text(at_risk)}")


def list_sites_without_volume(job: Raw) -> list[str]:
    """Return the sites whose script may be running, and that have not said that its state outlives its pod."""
    sites = (job.get("status") or {}).get("sites") or ()
    started = (site for site in sites if site.get("state") == "Running" or site.get("answered"))
    return [site["name"] for site in started if site.get("state") != REMOVED and not site.get("keepsState")]


async def patch(cluster: Connection, job: Raw, spec: Raw, annotations: Raw | None = None) -> Raw:
    """Set fields of a job's spec, and annotations; return the job."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    what = f"update the job {name} in namespace {namespace} (patch federatedjobs.fedjob.dev)"
    # With the uid, the patch cannot hit another job that was just created under the same name.
    body = {"metadata": {"uid": job["metadata"]["uid"], "annotations": annotations or {}}, "spec": spec}
    path, query = FEDERATED_JOB.path(namespace, name), [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
    patched: Raw = (await cluster.call("PATCH", path, what, query=query, body=body, content=MERGE))[1]
    return patched


async def delete(cluster: Connection, job: Raw) -> None:
    """Delete a job with everything that it owns. Its volume stays."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    what = f"delete the job {name} in namespace {namespace} (delete federatedjobs.fedjob.dev)"
    options = {"propagationPolicy": "Background", "preconditions": {"uid": job["metadata"]["uid"]}}
    try:
        await cluster.call("DELETE", FEDERATED_JOB.path(namespace, name), what, body=options)
    except ApiFailure as e:
        if e.status not in (404, 409):  # deleted already, or replaced by another job of this name
            raise
    deleted = f"federatedjob.fedjob.dev/{name} deleted from namespace {namespace}"
    if absent := await neglect(cluster, job):
        announce(deleted)
        notify(f"{absent}\nits scripts may keep running until an operator runs again, or each site deletes its SiteJob")
    else:
        announce(f"{deleted}; its pods stop within 30 s")


async def describe_deletion(cluster: Connection, job: Raw) -> str:
    """Return what a job's deletion ends, and what it leaves."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    end = verdict(job)
    is_complete = end is not None and end[0]
    what = "results" if is_complete else "last checkpoint"
    if await _owns_its_claim(cluster, job):
        download = next_steps.call("download", job) + ("" if is_complete else " --checkpoint")
        fate = f"this hub's release also deletes its {what}; save that first with: {download}"
    else:
        fate = f"the hub keeps its {what} for a time: {program()} results list -n {namespace}"

    if is_complete:
        return f"this deletes {name} in namespace {namespace}\n{fate}"
    if end is None:
        instead = f"to pause it instead: {next_steps.call('suspend', job)}"
        return f"this ends and deletes {name} in namespace {namespace} ({line(job)}); {instead}\n{fate}"
    instead = f"to continue it instead: {next_steps.call('resume', job)}"
    return f"this deletes {name} in namespace {namespace}, which has failed; {instead}\n{fate}"


async def _owns_its_claim(cluster: Connection, job: Raw) -> bool:
    """Return whether a job's volume goes with it, as at a hub of an earlier release."""
    query = [("labelSelector", f"{UID_LABEL}={job_uid(job)},{ROLE_LABEL}={SERVER}")]
    claims = await list_if_allowed(cluster, VOLUME_CLAIM, job["metadata"]["namespace"], query)
    return any(claim["metadata"].get("ownerReferences") for claim in claims)
