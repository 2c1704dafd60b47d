"""Submitting, suspending and deleting jobs."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ...api.v1alpha1.names import FEDERATED_JOB
from ...base.terminal import say
from ...cli.cluster.runner import EXIT_USAGE, program
from ..client import FIELD_MANAGER, MERGE, Connection
from ..errors import ApiFailure, ClusterError
from ..jobs import Raw, find, publishes, trains_per_site, verdict
from ..status import next_steps
from ..status.job_view import obstacles
from ..status.operator_health import neglect, observed
from ..status.views import line
from .manifest import code_text
from .submitter import apply_as_submitter

_TRIES = 5


async def submitted(cluster: Connection, document: dict[str, Any]) -> Raw:
    """Submit a job; print the outcome and the next commands."""
    job, done = await apply(cluster, document)
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    call = f"{{}} {name} -n {namespace}"
    say(f"federatedjob.fedjob.dev/{name} {done} in namespace {namespace}")
    say(f"code   {code_text(document)}")
    has_download = publishes(job) and not trains_per_site(job)
    result = ("model", "download", "") if has_download else ("report", "report", "")
    for word, command, option in (("watch", "status", " --watch"), ("logs", "logs", " -f"), result):
        say(f"{word:<6} {program()} {call.format(command)}{option}")
    if job["spec"].get("suspend") and not document["spec"].get("suspend"):
        say(f"{name} stays suspended; resume it with: {next_steps.call('resume', job)}", err=True)
    if expiry := next_steps.expiry(job):
        say(expiry, err=True)
    return job


async def tell_first_look(cluster: Connection, job: Raw) -> None:
    """Print why a new job does not start, as soon as the operator has checked it, or if no operator does."""
    job = await observed(cluster, job)
    if text := await neglect(cluster, job):
        say(text, err=True)
    for obstacle in obstacles(job):
        if obstacle.kind == "Accepted":
            say(f"{obstacle.text}\n  → {obstacle.remedy}" if obstacle.remedy else obstacle.text, err=True)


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
        raise ClusterError(f"{name} was deleted")
    if before is not None and (end := verdict(before)) is not None and (end[0] or not resumes):
        how = "is complete;" if end[0] else "has failed; to continue it with this file, add --resume. Otherwise"
        raise ClusterError(
            f"{name} already exists in namespace {namespace} and {how} change metadata.name, or delete the old job "
            f"and its model with: {program()} cancel {name} -n {namespace}"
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


async def pause(cluster: Connection, name: str) -> int:
    """Set spec.suspend and print the effect."""
    job = await find(cluster, name)
    if (end := verdict(job)) is not None:
        raise ClusterError(f"{name} has already ended ({end[1]}); cannot suspend it")
    if job["spec"].get("suspend"):
        say(f"{name} is already suspended")
        return 0
    await patch(cluster, job, {"suspend": True})
    if absent := await neglect(cluster, job):
        say(f"{absent}\n{name} is suspended only when an operator runs again", err=True)
        return 0
    running = ((job.get("status") or {}).get("progress") or {}).get("state") == "Running"
    first = "stops after its current round" if running else "is suspended"
    say(f"{name} {first} and keeps its state; resume it with: {next_steps.call('resume', job)}")
    if running and not publishes(job):
        say("its model is only at the sites, and is lost with their pods unless one has pods.stateClaim", err=True)
    return 0


async def patch(cluster: Connection, job: Raw, spec: Raw) -> Raw:
    """Set fields of a job's spec; return the job."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    what = f"update the job {name} in namespace {namespace} (patch federatedjobs.fedjob.dev)"
    # With the uid, the patch cannot hit another job that was just created under the same name.
    body = {"metadata": {"uid": job["metadata"]["uid"]}, "spec": spec}
    path, query = FEDERATED_JOB.path(namespace, name), [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
    patched: Raw = (await cluster.call("PATCH", path, what, query=query, body=body, content=MERGE))[1]
    return patched


async def delete(cluster: Connection, name: str, confirm: Callable[[str], bool]) -> int:
    """Delete a job after confirmation."""
    job = await find(cluster, name)
    namespace = job["metadata"]["namespace"]
    if not confirm(_loss(job, name, namespace)):
        say(f"{name} was not deleted", err=True)
        return EXIT_USAGE
    what = f"delete the job {name} in namespace {namespace} (delete federatedjobs.fedjob.dev)"
    options = {"propagationPolicy": "Background", "preconditions": {"uid": job["metadata"]["uid"]}}
    try:
        await cluster.call("DELETE", FEDERATED_JOB.path(namespace, name), what, body=options)
    except ApiFailure as e:
        if e.status not in (404, 409):  # deleted already, or replaced by another job of this name
            raise
    deleted = f"federatedjob.fedjob.dev/{name} deleted from namespace {namespace}"
    if absent := await neglect(cluster, job):
        say(deleted)
        say(
            f"{absent}\nits scripts may keep running until an operator runs again, or each site deletes its SiteJob",
            err=True,
        )
    else:
        say(f"{deleted}; its pods stop within 30 s")
    return 0


def _loss(job: Raw, name: str, namespace: str) -> str:
    """Return what is lost with a job, and how to keep it."""
    end = verdict(job)
    if end is None:
        keep = f"to pause it instead: {program()} suspend {name} -n {namespace}"
        return f"this deletes {name} in namespace {namespace} ({line(job)}) and its state, with the checkpoint; {keep}"
    if end[0] and trains_per_site(job):
        return f"this deletes {name} in namespace {namespace}, the sites' models on its server, and its report"
    if end[0] and not publishes(job):
        return f"this deletes {name} in namespace {namespace} and its report; its model stays at the sites"
    if end[0]:
        keep = f"to keep the model: {program()} download {name} -n {namespace}"
        return f"this deletes {name} in namespace {namespace}, its model and its report; {keep}"
    keep = f"to continue it instead: {next_steps.call('resume', job)}"
    if next_steps.has_checkpoint(job):
        keep += f"; to keep its model: {next_steps.call('download', job)} --checkpoint"
    return f"this deletes {name} in namespace {namespace}, which has failed, its checkpoint and its report; {keep}"
