"""`fedjob resume --adopt` and `--start-over`: the decision for a job that has found the volume of an earlier job."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from ...api.v1alpha1 import adoption
from ...api.v1alpha1.adoption import ADOPT_ANNOTATION, IGNORE_ANNOTATION
from ...api.v1alpha1.names import FEDERATED_JOB, JOB_LABEL, ROLE_LABEL, SERVER, VOLUME_CLAIM
from ...api.v1alpha1.retention import is_original
from ...base.text.formatting import names_text
from ...base.text.sanitize import one_line
from ..client import FIELD_MANAGER, MERGE, Connection
from ..errors import ClusterError, JobStateError
from ..events import announce, notify
from ..jobs import Raw, condition, find, verdict
from ..status.next_steps import call
from ..status.operator_health import neglect, observed
from .lifecycle import patch
from .resume import resume

_PATIENCE_SECONDS = 30.0
_PAUSE_SECONDS = 0.25


async def adopt(cluster: Connection, name: str, claim: str) -> None:
    """Let a job adopt a claim, and continue it unless it is complete. claim: "" if there is only one."""
    job = await observed(cluster, await find(cluster, name))
    if not adoption.adoption_of(job):
        await _check_waiting(cluster, job)
        claim = _choose_claim(job, await _list_claims(cluster, job), claim)
        job = await _decide(cluster, job, {ADOPT_ANNOTATION: claim})
    adopted = adoption.adoption_of(job)["claim"]
    if claim not in ("", adopted):
        raise ClusterError(f"{name} has adopted {adopted}, and cannot change its volume")
    announce(f"{name} has adopted PersistentVolumeClaim {adopted}")

    end = verdict(job)
    if end is not None and end[0]:
        announce(f"{name} is complete, and trains nothing; get its model with: {call('download', job)}")
    elif end is not None or job["spec"].get("suspend"):
        await resume(cluster, job)
    else:
        announce(f"{name} continues from the checkpoint on that volume; watch it with: {call('status', job)} -w")


async def start_over(cluster: Connection, name: str) -> None:
    """Let a job train from the start, and leave the volumes of earlier jobs as they are."""
    job = await observed(cluster, await find(cluster, name))
    await _check_waiting(cluster, job)
    claims = [claim["metadata"]["name"] for claim in await _list_claims(cluster, job)]
    ignored = {*claims, *adoption.ignored_claims(job), job["status"].get("restoredClaim") or ""} - {""}
    job = await _decide(cluster, job, {ADOPT_ANNOTATION: None, IGNORE_ANNOTATION: ",".join(sorted(ignored)) or None})
    if job["spec"].get("suspend"):
        await patch(cluster, job, {"suspend": False})
    announce(f"{name} trains on a new volume; watch it with: {call('status', job)} -w")
    if claims:
        notify(f"PersistentVolumeClaim {names_text(claims)} is left as it is")


async def _check_waiting(cluster: Connection, job: Raw) -> None:
    """Raise ClusterError unless the job waits for a decision on an earlier volume."""
    if absent := await neglect(cluster, job):
        raise ClusterError(absent)
    if not _is_waiting(job):
        raise JobStateError(
            f"{job['metadata']['name']} does not wait because of an earlier volume; only a job that was created again "
            f"can adopt or ignore one. See: {call('status', job)}"
        )


def _is_waiting(job: Raw) -> bool:
    return condition(job, "Accepted").get("reason") in adoption.REASONS


async def _list_claims(cluster: Connection, job: Raw) -> list[Raw]:
    """Return the claims that earlier jobs of this name have left."""
    namespace = job["metadata"]["namespace"]
    query = [("labelSelector", f"{JOB_LABEL}={job['metadata']['name']},{ROLE_LABEL}={SERVER}")]
    what = f"list persistentvolumeclaims in namespace {namespace}"
    claims = (await cluster.get(VOLUME_CLAIM.path(namespace), what, query))["items"]
    staying = (claim for claim in claims if not claim["metadata"].keys() & {"ownerReferences", "deletionTimestamp"})
    # Neither the job's own claim counts, nor the kept results of a deleted job.
    awaited = adoption.awaited_claim(job)
    return [claim for claim in staying if not is_original(claim["metadata"]) or claim["metadata"]["name"] == awaited]


def _choose_claim(job: Raw, claims: list[Raw], wanted: str) -> str:
    """Return the name of the claim to adopt. Raises ClusterError unless exactly one fits."""
    found = [claim["metadata"]["name"] for claim in claims]
    if wanted in found or (not wanted and len(found) == 1):
        return wanted or str(found[0])
    name = job["metadata"]["name"]
    if not found:
        raise ClusterError(f"no earlier job named {name} has left a claim; restore it without its ownerReferences")
    listed = ", ".join(
        f"{each['metadata']['name']} (created {each['metadata']['creationTimestamp']})" for each in claims
    )
    raise ClusterError(f"name one of the claims that earlier jobs named {name} have left with --claim: {listed}")


async def _decide(cluster: Connection, job: Raw, annotations: Mapping[str, str | None]) -> Raw:
    """Annotate a job, and return it once it has stopped waiting. Raises ClusterError if it goes on waiting."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    path, before = FEDERATED_JOB.path(namespace, name), condition(job, "Accepted")
    what = f"update the job {name} in namespace {namespace} (patch federatedjobs.fedjob.dev)"
    body = {"metadata": {"uid": job["metadata"]["uid"], "annotations": annotations}}
    await cluster.call("PATCH", path, what, query=[("fieldManager", FIELD_MANAGER)], body=body, content=MERGE)

    # An annotation does not change the generation, so only a new condition shows that the operator has seen it.
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _PATIENCE_SECONDS
    while True:
        job = await find(cluster, name)
        accepted = condition(job, "Accepted")
        if accepted and not _is_waiting(job):
            return job
        is_refused = accepted.get("reason") == adoption.UNUSABLE and accepted != before
        if is_refused or loop.time() > deadline:
            why = await neglect(cluster, job) or one_line(accepted.get("message") or "no operator has picked it up")
            raise ClusterError(f"{name} still waits: {why}")
        await asyncio.sleep(_PAUSE_SECONDS)
