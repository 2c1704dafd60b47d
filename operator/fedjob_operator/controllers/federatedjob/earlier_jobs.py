"""The wait for the jobs whose results a job takes, and for the step before it, and the copy of these results.  PURE

Once all are complete, a Job copies one result after the other to the server's volume, so that its node has to mount
only two volumes at a time.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from fedjob.api.earlier_training import explain_seen_rows
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.api.v1alpha1.fields import byte_count
from fedjob.api.v1alpha1.workflows import traits_of
from fedjob.base.text.formatting import bytes_text

from ... import names
from ...resources.initial_model import InitialModel, find_previous_step
from ...resources.observed import BatchJob, Observed, Raw, condition
from ...resources.plan import Create, Delete
from ..common.conditions import FALSE, TRUE, State
from ..common.refused import is_outdated
from ..common.run import run_condition
from . import volume
from .manifests import model_copy
from .manifests.server import ServerContext

_COPIED = re.compile("(?P<digest>[0-9a-f]{64}) (?P<size>[0-9]{1,12})")  # the last words of a pod that copies an input
_DAMAGED = 3  # exit code of a copy that no retry mends
_RETRY_SECONDS = 30.0
_STARTING = frozenset({"NotStarted", "Pending"})


@dataclass(frozen=True)
class CopyStep:
    """The next step for the results of earlier jobs. refused: the condition Accepted. waiting: the condition Admitted."""

    copies: tuple[InitialModel, ...] = ()
    refused: State | None = None
    waiting: State | None = None
    create: tuple[Create, ...] = ()
    delete: tuple[Delete, ...] = ()
    again: float | None = None


def step(of: ServerContext, seen: Observed, claim: str, now: datetime) -> CopyStep:
    """Return the next step. claim: UID of this job's claim, "" without a usable one."""
    # 1. Note which job each result comes from. An approval covers that, so it cannot wait for the copy.
    copies = tuple(_identify(of, seen, known, claim) for known in _list_wanted(of))
    missing = [known for known in copies if not known.claim_uid]

    # 2. Refuse the job, or wait, while one of those jobs or the previous step is not complete.
    checks = [*(_check_source(of, seen, known) for known in missing), _check_previous_step(of, seen)]
    for held in sorted(filter(None, checks), key=lambda each: each.refused is None):
        return replace(held, copies=copies, delete=delete_copy_jobs(seen))

    # 3. Copy the first result that the volume lacks.
    if not missing:
        return CopyStep(copies, delete=delete_copy_jobs(seen))
    found = _copy(of, seen, missing[0], claim, now)
    (known,) = found.copies
    found = replace(found, copies=tuple(known if each is missing[0] else each for each in copies))
    if known.claim_uid and len(missing) > 1:
        return replace(found, waiting=_describe_progress(missing[1]))
    return found


def _list_wanted(of: ServerContext) -> list[InitialModel]:
    """Return what the status has of the initial model, if that comes from a job, and of each input."""
    spec = of.job.spec
    wanted = [InitialModel(job=each.from_job, name=each.directory) for each in spec.inputs or ()]
    if spec.model.initial is not None and spec.model.initial.from_job is not None:
        wanted.insert(0, InitialModel(job=spec.model.initial.from_job))
    recorded = {(each.name, each.job): each for each in (of.initial, *of.inputs)}
    return [recorded.get((each.name, each.job), each) for each in wanted]


def _identify(of: ServerContext, seen: Observed, known: InitialModel, claim: str) -> InitialModel:
    """Return a result with what its job tells of it. It keeps `claim_uid` only if it is on the volume."""
    is_on_volume = claim and known.claim_uid == claim and _find_stated_digest(of, known) in (None, known.digest)
    namesake = seen.sources.get(known.job)
    is_superseded = known.name and namesake is not None and job_uid(namesake) != known.job_uid
    if is_on_volume and not is_superseded:
        return known
    known = replace(known, claim_uid="")
    if known.name:  # an input follows a job that is created again; the site's approval does not
        known = replace(known, job_uid="", digest="", size=0)
    source = _find_source(seen, known)
    if source is None:
        return known
    known = replace(known, job_uid=job_uid(source))
    if _is_complete(source) and not (known.name or known.digest):
        return replace(known, digest=_digest(source))
    return known


def _find_stated_digest(of: ServerContext, known: InitialModel) -> str | None:
    initial = of.job.spec.model.initial
    return None if known.name or initial is None else initial.digest


def _find_source(seen: Observed, known: InitialModel) -> Raw | None:
    """Return the earlier job; None if it is missing, is being deleted, or was replaced by one of the same name."""
    source = seen.sources.get(known.job)
    if source is None or "deletionTimestamp" in source["metadata"]:
        return None
    return source if known.job_uid in ("", job_uid(source)) else None


def _check_source(of: ServerContext, seen: Observed, known: InitialModel) -> CopyStep | None:
    """Return the step while a result cannot be copied, None if it can."""
    source = _find_source(seen, known)
    if source is None and known.digest and _has_reached_source_volume(seen):
        return None  # the pod keeps the volume
    if source is None:
        why = "was deleted before its model was copied" if known.job_uid else "does not exist"
        return _refuse("InitialJobNotFound", f"{_name_source(known)} {why} in namespace {of.job.metadata.namespace}")
    if why := _explain_input(seen, source) if known.name else _explain_model(of, seen, source, known):
        return _refuse("InitialJobUnusable", f"{_name_source(known)} {why}")
    return _wait_for(source, _name_source(known))


def _check_previous_step(of: ServerContext, seen: Observed) -> CopyStep | None:
    """Return the step while the job before this one in its study is not complete, if nothing is copied from that."""
    name = find_previous_step(seen.job)
    if not name:
        return None
    field = f"spec.study.steps: {name}"
    previous = _find_source(seen, InitialModel(job=name))
    if previous is None:
        return _refuse("InitialJobNotFound", f"{field} does not exist in namespace {of.job.metadata.namespace}")
    if why := _explain_delay(seen, previous):
        return _refuse("InitialJobUnusable", f"{field} {why}")
    return _wait_for(previous, field)


def _refuse(reason: str, message: str) -> CopyStep:
    return CopyStep(refused=State(FALSE, reason, message))


def _wait_for(source: Raw, field: str) -> CopyStep | None:
    if _is_complete(source):
        return None
    state = (source.get("status") or {}).get("state") or "Pending"
    return CopyStep(waiting=State(FALSE, "WaitingForJob", f"{field} is not complete yet: {state}"))


def _has_reached_source_volume(seen: Observed) -> bool:
    """Return whether a pod is copying the model, or has copied it."""
    return any(job.finished == "Complete" for job in seen.copy_jobs) or any(pod.ready for pod in seen.copy_pods)


def _is_complete(job: Raw) -> bool:
    return condition(job, "Complete")[0] == TRUE


def _name_source(known: InitialModel) -> str:
    return f"spec.inputs: {known.job}" if known.name else f"spec.model.initial.fromJob: {known.job}"


def _name_result(known: InitialModel) -> str:
    return f"the {'results' if known.name else 'final model'} of {known.job}"


def _final_model(job: Raw) -> Raw:
    return (job.get("status") or {}).get("model") or {}


def _digest(job: Raw) -> str:
    return str(_final_model(job).get("digest") or "")


def _explain_delay(seen: Observed, source: Raw) -> str:
    """Return why an earlier job does not complete without a person, and the fix; "" if it has or may."""
    if seen.circular:
        return "waits for this job, directly or through another; change what one of them takes"
    status, reason, _ = condition(source, "Failed")
    return f"has failed ({reason}); resume it, and this job follows" if status == TRUE else ""


def _explain_input(seen: Observed, source: Raw) -> str:
    """Return why the earlier job gives no input, and the fix; "" if it does or still may."""
    workflow = source["spec"]["workflow"]
    traits = traits_of(workflow.get("type"))
    if traits.has_model and not (traits.has_global_model and _publishes(workflow)):
        return "has neither pooled results nor a global model at its server; name another job"
    if traits.has_model and (source["spec"].get("model") or {}).get("deliver") is False:
        return "keeps its model from sites (model.deliver: false); name another job"
    status, _, message = condition(source, volume.CONDITION)
    if _is_complete(source) and status == FALSE:
        return f"has lost its results: {message}; restore the volume, or submit that job again"
    return _explain_delay(seen, source)


def _publishes(workflow: Raw) -> bool:
    return bool((workflow.get("options") or {}).get("publish", True))


def _explain_model(of: ServerContext, seen: Observed, source: Raw, known: InitialModel) -> str:
    """Return why the earlier job gives no model, and the fix; "" if it does or still may."""
    workflow, initial, size = source["spec"]["workflow"], of.job.spec.model.initial, of.job.spec.server.storage.size
    assert initial is not None
    if not traits_of(workflow.get("type")).has_model:
        return "computes statistics and has no model; name a job that trains"
    if not traits_of(workflow.get("type")).has_global_model:
        return "trains each site by itself and has no global model; name a federated job"
    if not _publishes(workflow):
        return "leaves its model at the sites (publish: false); get the file from a site, and use model.initial.path"
    if why := explain_seen_rows(of.job.spec, source["spec"]):
        return why
    if seen.circular:
        return "waits for the model of this job; give one of them another initial model"
    if (failed := condition(source, "Failed"))[0] == TRUE:
        return f"has failed ({failed[1]}); resume it, or download its checkpoint and use model.initial.path"
    if not _is_complete(source):
        return ""
    if not _digest(source):
        return "has no final model in status.model; name a job that trains, or use model.initial.path"
    if (lost := condition(source, volume.CONDITION))[0] == FALSE:
        return f"has lost its model: {lost[2]}; restore the volume, or use model.initial.path"
    if _digest(source) != known.digest:
        return f"has a model with digest {_digest(source)}, but had {known.digest}; delete this job and submit it again"
    if initial.digest not in (None, known.digest):
        return f"has a model with digest {known.digest}, expected {initial.digest}; correct model.initial.digest"
    if 2 * (needed := int(_final_model(source).get("size") or 0)) > byte_count(size):
        return (
            f"has a model of {bytes_text(needed)}, and the server's volume needs room for it and the final model; "
            f"raise spec.server.storage.size from {size} to about (sites + 4) × the model"
        )
    return ""


def _describe_progress(known: InitialModel) -> State:
    return State(FALSE, "CopyingModel", f"copying {_name_result(known)}")


def _copy(of: ServerContext, seen: Observed, known: InitialModel, claim: str, now: datetime) -> CopyStep:
    """Return the next step for one result of a complete job."""
    wanted = model_copy.job(of, known, claim, seen.sources.get(known.job))
    job = next(iter(seen.copy_jobs), None)
    if job is None and claim:
        return CopyStep((known,), waiting=_between(seen, known), create=(wanted,))
    again = CopyStep((known,), waiting=_between(seen, known), delete=delete_copy_jobs(seen))
    if job is None or job.leaving or not claim or is_outdated(job, wanted):
        return again
    if job.finished == "Complete":  # its pod would keep the earlier job's claim from being deleted
        copied = _read_copy(seen, known) if known.name else known
        return CopyStep((replace(copied, claim_uid=claim),), delete=again.delete) if copied else again
    if job.finished:
        return _failed(seen, known, job, now)
    going = _describe_progress(known)
    found = run_condition(job, [pod for pod in seen.copy_pods if pod.live], going, going)
    if found == going or found.reason in _STARTING:
        return CopyStep((known,), waiting=going)
    return CopyStep((known,), waiting=_blocked(known, f"{found.reason}: {found.message}"))


def _read_copy(seen: Observed, known: InitialModel) -> InitialModel | None:
    """Return an input with the digest that its pod has reported; None if that pod is gone."""
    for pod in seen.copy_pods:
        name, _, words = pod.words.partition(" ")
        if name == known.name and not pod.leaving and (found := _COPIED.fullmatch(words)):
            return replace(known, digest=found["digest"], size=int(found["size"]))
    return None


def _between(seen: Observed, known: InitialModel) -> State:
    """Return the condition while there is no Job: the last failure stays."""
    _, reason, message = condition(seen.job, "Admitted")
    return State(FALSE, reason, message) if reason == "CopyFailed" else _describe_progress(known)


def _blocked(known: InitialModel, why: str) -> State:
    return State(FALSE, "CopyFailed", f"cannot copy {_name_result(known)}: {why}")


def _failed(seen: Observed, known: InitialModel, job: BatchJob, now: datetime) -> CopyStep:
    pod = next((pod for pod in seen.copy_pods if pod.exit_code), None)
    if pod is not None and pod.exit_code == _DAMAGED:
        why = f" {pod.words}" if known.name else f": {pod.words}; use model.initial.path with a downloaded copy"
        return CopyStep((known,), refused=State(FALSE, "InitialJobUnusable", f"{_name_source(known)}{why}"))
    waiting = _blocked(known, f"exit code {pod.exit_code}: {pod.words}" if pod else job.message)
    left = _RETRY_SECONDS - (now - (job.finished_at or now)) / timedelta(seconds=1)
    delete = () if left > 0 else delete_copy_jobs(seen)
    return CopyStep((known,), waiting=waiting, delete=delete, again=max(left, 1.0))


def delete_copy_jobs(seen: Observed) -> tuple[Delete, ...]:
    """Return the deletion of the Jobs that copy."""
    namespace = seen.job["metadata"]["namespace"]
    return tuple(Delete(names.JOB.name, namespace, job.name, job.uid) for job in seen.copy_jobs if not job.leaving)
