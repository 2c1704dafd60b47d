"""`fedjob resume` and `fedjob submit --resume`: continuing a suspended or failed job, as it is or with changes."""

from __future__ import annotations

from typing import Any

from ...api import retries
from ...api.v1alpha1 import adoption
from ...api.v1alpha1.workflows import read_rounds
from ...base.text.formatting import names_text
from ...base.text.sanitize import one_line
from ...errors import JobFailed
from ...jobfile import JobFileError, site_state
from ...jobfile.changes import Change, explain_refusals
from ...jobfile.changes import changes as differences
from ...privacy.attempt_settings import require_same_protections
from ..client import Connection
from ..errors import ApiFailure, ClusterError, JobNotFound, JobStateError
from ..events import announce, notify
from ..jobs import Raw, changes, condition, find, publishes, verdict
from ..status.next_steps import call, expiry
from ..status.operator_health import neglect, observed, unseen_since
from .lifecycle import apply, patch
from .manifest import stored
from .submitter import preview

_CALIBRATION = "spec.privacy.differential.calibration: "  # the API server names the field whose rule is violated


async def resume(cluster: Connection, job: Raw) -> None:
    """Continue a job as it is on the cluster. Of one that runs, retry the failed scripts."""
    _check(job)
    if not (_has_failed(job) or job["spec"].get("suspend")):
        await _retry_scripts(cluster, job)
        return
    patched = await patch(cluster, job, _request(job))
    await _tell(cluster, job, patched)


async def _retry_scripts(cluster: Connection, job: Raw) -> None:
    """End the back-off of a running job's failed scripts, and give them their quick restarts again."""
    name = job["metadata"]["name"]
    failed = retries.find_failed_scripts(job)
    if not failed:
        announce(f"{name} is not suspended, and no script waits for a retry")
        return
    await patch(cluster, job, {}, retries.write_request(failed))
    if absent := await neglect(cluster, job):
        notify(f"{absent}\nthe scripts of {name} are retried only when an operator runs again")
        return
    announce(f"{name} retries its script at {names_text(sorted(failed))}; watch it with: {call('status', job)} -w")


async def resubmitted(cluster: Connection, document: dict[str, Any]) -> Raw:
    """Apply a file to a suspended or failed job, report what changes, and continue the job. Return it."""
    cluster.namespace = document["metadata"]["namespace"]
    job = await _stopped(cluster, await find(cluster, document["metadata"]["name"]))
    # A failed job is changed and resumed at once, or a shorter TTL could delete it in between. The CRD accepts
    # some changes of a suspended one only while it stays so.
    request = _request(job) if _has_failed(job) else {"suspend": bool(job["spec"].get("suspend"))}
    document = {**document, "spec": {**document["spec"], **request}}
    try:
        changed = await preview(cluster, document, job)
        found = _changes(job, changed, document)
        mind_site_state(job, changed)
        latest, _ = await apply(cluster, document, resumes=True)
        for change in found:
            announce(f"changed: {one_line(change.text)}")
        announce(
            "sites that approve by hand decide again if their assignment has changed" if found else "nothing changed"
        )
        if latest["spec"].get("suspend"):
            latest = await patch(cluster, latest, {"suspend": False})
    except ApiFailure as e:
        if e.status == 422 and _CALIBRATION in e.message:
            _changes(job, document, document)  # names the epsilon, which the API server cannot compute
        raise
    latest = await _tell(cluster, job, latest, from_start=any(change.repeats == "AllRounds" for change in found))
    if text := expiry(latest):
        notify(text)
    return latest


async def _tell(cluster: Connection, before: Raw, job: Raw, *, from_start: bool = False) -> Raw:
    """Report from where a job continues, and return it. Raises ClusterError if the operator leaves it failed."""
    name = job["metadata"]["name"]
    if _has_failed(before):
        job = await observed(cluster, job)
    if absent := await neglect(cluster, job if _has_failed(before) else before):
        notify(f"{absent}\n{name} is resumed only when an operator runs again")
        return job
    if (accepted := condition(job, "Accepted")).get("reason") == "NotResumable" and unseen_since(job) is None:
        raise JobStateError(f"{name} cannot continue yet: {one_line(accepted['message'])}. It then continues by itself")
    if (end := verdict(job)) is not None and not end[0]:
        raise JobStateError(f"{name} was resumed and has failed again: {one_line(end[1])}")
    if _has_failed(before) and unseen_since(job) is not None:
        raise ClusterError(f"no operator has picked up {name} yet; see: {call('status', job)}")
    done = 0 if from_start else _completed(job)  # the last report may have come after the failure
    total = read_rounds(job["spec"]["workflow"])
    place = f"at round {done + 1} of {total}" if done < total else "after its last round"
    if adoption.adoption_of(job) and not (done or from_start):
        place = "from the checkpoint on its volume"  # only its server can read the round
    announce(f"{name} resumed {place}; watch it with: {call('status', job)} -w")
    if _has_failed(before) and done and stored(job).spec.workflow.traits.models_stay_at_sites:
        notify("its model is at the sites: it continues only if one has kept it on its state volume")
    return job


def _has_failed(job: Raw) -> bool:
    return condition(job, "Failed").get("status") == "True"


def _completed(job: Raw) -> int:
    status = job.get("status") or {}
    return max(int((status.get(part) or {}).get("completedRounds") or 0) for part in ("progress", "server"))


def _request(job: Raw) -> dict[str, Any]:
    """Return the fields of the spec that continue a job."""
    return {"suspend": False} | ({"resumeAfterAttempt": job["status"]["attempt"]} if _has_failed(job) else {})


def _check(job: Raw) -> None:
    """Raise ClusterError if a job is complete, or has lost its state."""
    name = job["metadata"]["name"]
    if (end := verdict(job)) is not None and end[0]:
        raise JobStateError(
            f"{name} has already ended ({one_line(end[1])}); cannot resume it. To train its model further, submit a "
            f"job of another name with spec.model.initial.fromJob: {name}"
        )
    if (accepted := condition(job, "Accepted")).get("reason") in adoption.REASONS:
        ways = f"{call('resume', job)} --adopt continues from that volume, and --start-over trains from the start"
        raise JobStateError(f"{name} waits: {one_line(accepted['message'])}; {ways}")
    if (lost := condition(job, "VolumeReady")).get("status") == "False":
        todo = "restore the claim, or submit a new job, which starts from its initial model"
        raise JobStateError(f"{name} cannot continue: {one_line(lost['message'])}; {todo}")


async def _stopped(cluster: Connection, job: Raw) -> Raw:
    """Return a job once its last round has ended. Raises ClusterError if it runs, or cannot continue."""
    name = job["metadata"]["name"]
    job = await observed(cluster, job)
    _check(job)
    if _has_failed(job) or condition(job, "Admitted").get("reason") == "Resuming":
        return job
    if not job["spec"].get("suspend"):
        raise JobStateError(f"{name} is neither suspended nor failed; suspend it first: {call('suspend', job)}")
    if absent := await neglect(cluster, job):
        raise ClusterError(absent)
    if condition(job, "Admitted").get("reason") != "Suspending":
        return job
    notify(f"waiting for {name} to complete its current round")
    async for latest in changes(cluster, job):
        if condition(latest, "Admitted").get("reason") != "Suspending":
            return await _stopped(cluster, latest)
    raise JobNotFound(f"{name} was deleted")


def _changes(before: Raw, after: Raw, document: Raw) -> list[Change]:
    """Return what an apply would change. Raises ClusterError if the job cannot go on as the file says."""
    # An apply does not remove what others have written.
    if kept := {site["name"] for site in after["spec"]["sites"]} - {s["name"] for s in document["spec"]["sites"]}:
        raise ClusterError(
            f"spec.sites: {names_text(sorted(kept))} would stay in the job, as another tool has added it; remove it "
            "with that tool, or with kubectl edit, then try again"
        )
    try:
        new = stored(after)
    except JobFileError as e:
        raise ClusterError(f"with the fields that the job has from other tools: {e}") from None
    try:
        old = stored(before)
        found = differences(old, new, _completed(before))
    except JobFileError as e:  # the file mends it
        return [Change("spec", "invalid", "valid", f"mends {e}")]
    if refused := explain_refusals(found):
        raise ClusterError(one_line(refused))
    if _completed(before):
        try:  # the server would notice it only after all sites have approved the job again
            require_same_protections(old.spec, new.spec)
        except JobFailed as e:
            raise ClusterError(f"{e.reason}: {e.message}") from None
    return [change for change in found if change.field != "spec.suspend"]


def mind_site_state(before: Raw, after: Raw) -> None:
    """Report which sites will lose their state. Raises ClusterError if the only copy of the model may go with it."""
    try:
        was, now = stored(before).spec, stored(after).spec
    except JobFileError:  # the file mends it
        return
    if not _completed(before) or not was.workflow.traits.has_model:
        return
    failed = _has_failed(before)
    lost = site_state.losses(was, now, recreated=failed and was.clean_pod_policy == "All")
    # Before a suspension, the server collects a model that it may publish. A change that has lost it may be undone.
    at_sites = (failed or not publishes(before)) and "ModelLost" not in condition(before, "Failed").get("message", "")
    if at_sites and site_state.may_lose_model(was, now, lost):
        todo = "resume the job as it is, suspend it, and change it then"
        todo = todo if publishes(before) else "change fewer sites at a time than workflow.options.replicas"
        raise ClusterError(f"{site_state.warning(lost)}. The only copies of the model may be there; {todo}")
    if lost:
        notify(site_state.warning(lost))
