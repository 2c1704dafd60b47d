"""The run of a job's query, which precedes each start of its script.  PURE

    reserve a snapshot ──► a pod takes it, or verifies it ──► record its digest ──► the script may start

The pod also runs before a restart, so that a script never finds a lost or damaged file. Of its failure, the hub learns
only the fixed words below. The database's message and the number of rows stay in the pod's log.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from fedjob.api.snapshot_orders import Fault, read_receipt
from fedjob.api.v1alpha1.reasons import DATABASE_UNAVAILABLE, QUERYING

from ... import names
from ...resources.observed import BatchJob, ObservedSite, Pod
from ...resources.plan import Create, Delete
from ...resources.snapshots import Snapshot, SnapshotRegister
from ..common import refused
from ..common.conditions import FALSE, TRUE, State, present
from ..common.run import run_condition, since_death
from .context import Context
from .manifests import query
from .script_run import SiteStep

_SOON_SECONDS: Final = 1.0
_FIRST_PAUSE_SECONDS: Final = 5.0
_LONGEST_PAUSE_SECONDS: Final = 300.0
_CONNECTING_SECONDS: Final = 60.0  # in which a retry does not yet show that the database is back
_STOP_CODES: Final = (137, 143)  # after SIGKILL and SIGTERM
_AT_THE_SITE: Final = "the site's administrator can read why"
_QUERYING: Final = State(FALSE, QUERYING, "the site runs the job's query")
_FAILURES: Final[dict[int, str]] = {
    Fault.REJECTED: "the database rejects the query, which must be one SELECT in its dialect, on tables and columns "
    f"that the site offers; {_AT_THE_SITE}",
    Fault.TIMED_OUT: "the query has exceeded the site's time limit (data[].database.timeoutSeconds); make it faster",
    Fault.TOO_LARGE: "the query's result exceeds the site's limits (data[].database.maxRows, maxBytes); select less, "
    "or ask the site to raise them",
    Fault.UNFIT_COLUMN: "a column of the query's result has no name of its own, binary data or an invalid date; "
    f"{_AT_THE_SITE}",
    Fault.ROWS_CHANGED: "the site no longer has the job's snapshot, and its database now returns other rows; to go on "
    "with those, change the query, if only by a comment, or submit the job or the whole study again",
    Fault.UNWRITABLE: f"the site's volume for state is full or read-only; {_AT_THE_SITE}",
}


@dataclass(frozen=True)
class QueryStep:
    """script: the script's step, which starts it only once its snapshot is in place. register: the one to store."""

    script: SiteStep
    create: tuple[Create, ...] = ()
    delete: tuple[Delete, ...] = ()
    register: SnapshotRegister | None = None


def step(context: Context, script: SiteStep) -> QueryStep:
    """Return what must happen before the next step of a script that should run."""
    seen, snapshot = context.seen, context.client.snapshot
    if context.spec.query is None or not script.start:
        return QueryStep(script, delete=delete_jobs(seen))

    # 1. Record the snapshot before any row is written, so that the site finds it after the job is gone.
    register = seen.snapshots
    assert register is not None
    if register.problem:
        return QueryStep(_hold(script, State(FALSE, DATABASE_UNAVAILABLE, register.problem), _LONGEST_PAUSE_SECONDS))
    waiting = _describe_wait(context, snapshot)
    if snapshot is None:
        claim = context.client.policy.pods.state_claim
        assert claim is not None
        reserved = register.reserve(seen.site_job["spec"], seen.snapshot_sharers, claim, context.now)
        return QueryStep(_hold(script, waiting), register=reserved)

    # 2. Have the one Job that belongs to this start.
    wanted = query.job(context.client, script.script.run)
    others = [job for job in seen.query_jobs if job.name != wanted.manifest["metadata"]["name"] or job.leaving]
    if others:
        return QueryStep(_hold(script, waiting), delete=_delete(seen, others))
    if not seen.query_jobs:
        running = refused.condition(seen.last_error, names.CLIENT) if seen.last_error else waiting
        return QueryStep(_hold(script, running), create=(wanted,))

    # 3. Follow it to its end.
    (job,) = seen.query_jobs
    if not job.finished:
        return _follow(context, script, job, wanted, waiting)
    if job.finished == "Failed":
        return _judge_failure(context, script, job, snapshot)

    # 4. Record the digest, which later runs and the audit log need.
    receipts = (read_receipt(pod.words) for pod in seen.query_pods if pod.succeeded)
    receipt = next(filter(None, receipts), None)
    if receipt is None or snapshot.digest not in (None, receipt.digest):  # its pod is gone, or another job was first
        return QueryStep(_hold(script, waiting), delete=_delete(seen, [job]))
    if snapshot.rows is None:
        taken = register.update(snapshot, digest=receipt.digest, rows=receipt.rows)
        return QueryStep(_hold(script, waiting), register=taken)
    return QueryStep(script)


def _describe_wait(context: Context, snapshot: Snapshot | None) -> State:
    """Return the condition Running while the query's pod comes and works. It keeps the cause of a restart or a retry."""
    before = present(context.seen.site_job, "Running")
    ages = [(context.now - (job.started_at or context.now)).total_seconds() for job in context.seen.query_jobs]
    if before.reason == DATABASE_UNAVAILABLE and max(ages, default=0) < _CONNECTING_SECONDS:
        return before
    is_taken = snapshot is not None and snapshot.rows is not None
    return since_death(_QUERYING, before) if is_taken else _QUERYING


def _follow(context: Context, script: SiteStep, job: BatchJob, wanted: Create, waiting: State) -> QueryStep:
    """Return the step while the query's Job has not ended."""
    seen, snapshot = context.seen, context.client.snapshot
    assert seen.snapshots is not None
    assert snapshot is not None
    pods = seen.query_pods
    is_of_other_job = snapshot.claim != context.client.policy.pods.state_claim
    if is_of_other_job and has_lost_claim(pods, snapshot):
        return QueryStep(_hold(script, waiting), register=seen.snapshots.update(snapshot, state="Deleted"))
    if refused.is_stuck(job, pods) and refused.is_outdated(job, wanted):
        return QueryStep(_hold(script, waiting), delete=_delete(seen, [job]))
    running = run_condition(replace(job, role=names.CLIENT), pods, waiting, waiting)
    is_starting = running.reason in ("Pending", "NotStarted")
    return QueryStep(_hold(script, waiting if is_starting else running, _CONNECTING_SECONDS))


def has_lost_claim(pods: tuple[Pod, ...], snapshot: Snapshot) -> bool:
    """Return whether a pod waits because the claim of a snapshot was deleted."""
    return any(pod.problem == "VolumeNotFound" and f" {snapshot.claim} " in pod.words for pod in pods)


def _judge_failure(context: Context, script: SiteStep, job: BatchJob, snapshot: Snapshot) -> QueryStep:
    """End the job at this site if a retry would fail alike. Else retry, which costs the script no restart."""
    pod = next((pod for pod in context.seen.query_pods if pod.exit_code), None)
    if pod is not None and (why := _explain_final_failure(context, pod)):
        ended = SiteStep(replace(script.script, last=why), State(FALSE, "Finished"), State(TRUE, "QueryFailed", why))
        return QueryStep(ended)

    waiting = State(FALSE, QUERYING, "the query was stopped at the site, which runs it again")
    if pod is not None and pod.exit_code == Fault.UNAVAILABLE:
        waiting = State(FALSE, DATABASE_UNAVAILABLE, f"the site cannot use its database; {_AT_THE_SITE}")
    # The pause grows with the outage, so that a wrong password does not lock the account.
    finished_at = job.finished_at or context.now
    outage_seconds = (finished_at - snapshot.created).total_seconds() if snapshot.rows is None else 0.0
    pause_seconds = min(max(outage_seconds / 2, _FIRST_PAUSE_SECONDS), _LONGEST_PAUSE_SECONDS)
    left_seconds = pause_seconds - (context.now - finished_at).total_seconds()
    if left_seconds > 0:
        return QueryStep(_hold(script, waiting, left_seconds))
    return QueryStep(_hold(script, waiting), delete=_delete(context.seen, [job]))


def _explain_final_failure(context: Context, pod: Pod) -> str:
    """Return what the hub may know of a failure that no retry would mend; "" for any other."""
    assert pod.exit_code is not None
    has_exceeded_limit = pod.out_of_memory or bool(pod.killed)
    was_stopped = pod.disrupted or pod.deleted or (pod.exit_code in _STOP_CODES and not has_exceeded_limit)
    if was_stopped or pod.exit_code == Fault.UNAVAILABLE:
        return ""
    unspecific = f"the query has failed; {_AT_THE_SITE}"
    if context.client.policy.choose_last_words(context.spec.privacy) == "ExitCode":
        return unspecific  # a query can make the kind of its failure depend on a record
    if has_exceeded_limit:
        return "the query's pod has exceeded its memory or storage; select less, or raise trainer.resources.limits"
    return _FAILURES.get(pod.exit_code, unspecific)


def _hold(script: SiteStep, running: State, again: float = _SOON_SECONDS) -> SiteStep:
    return replace(script, running=running, start=False, again=again)


def delete_jobs(seen: ObservedSite) -> tuple[Delete, ...]:
    """Return the deletion of the query's Jobs, so that the next start gets a new one. A failed one keeps its log."""
    return _delete(seen, [job for job in seen.query_jobs if job.finished != "Failed" or job.lingers])


def _delete(seen: ObservedSite, jobs: list[BatchJob]) -> tuple[Delete, ...]:
    namespace = seen.site_job["metadata"]["namespace"]
    return tuple(Delete(names.JOB.name, namespace, job.name, job.uid) for job in jobs if not job.leaving)
