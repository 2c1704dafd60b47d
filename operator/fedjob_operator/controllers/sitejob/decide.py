"""Desired state of a SiteJob, the site's side of an assignment.  PURE

    allowed by the policy? ──► no: no pods, and the reasons
          │ yes
    suspended? ──► no pods
          │
    charged, if its data has a budget? ──► no: no pods, and the charge
          │ yes
    which run of the script ──► conditions, restarts

The site counts every restart; the hub tells it how many are forgiven, because only the hub knows the
completed rounds. Without the hub, a site therefore keeps restarting its script until the restart budget is
used up.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.endings import for_good, spent
from fedjob.api.restart_policy import Budget
from fedjob.errors import IdentityError
from fedjob.jobfile.errors import dotted
from fedjob.jobfile.schema import as_written
from fedjob.policy.budgets import Quote
from fedjob.policy.decision import decide
from fedjob.policy.rules import seconds_to_expiry
from fedjob.security.spiffe import Identity, spiffe

from ... import names
from ...resources import deprecated
from ...resources.observed import BatchJob, ObservedSite, Raw, condition, moment, read_usage, stamp
from ...resources.plan import NOTHING, Create, Delete, Issue, Manifest, Plan
from ...resources.trust import Trust
from ...settings import Settings
from ..common import certificate, readiness, refused, sidecars
from ..common.conditions import FALSE, TRUE, State, present, settle, transitions
from ..common.diff import differing
from ..common.manifests.meta import Owner
from ..common.run import Limits, between_runs, pause_seconds, previous_run_alive, run_condition, run_failure
from . import last_words, peer_key, progress, restrictions
from .approval import assignment_digest
from .manifests import client as build
from .manifests import outputs, state
from .policy import cost, pruned, signed_by

_BAD_WHEN_TRUE = frozenset({"Finished"})
_QUIET = frozenset({"Accepted", "NotStarted", "NotFinished", "Pending", "Suspended", "Finished", "Succeeded"})
_KEYS = (
    "observedGeneration", "attempt", "run", "restarts", "lastTermination", "certificateNotAfter", "certificateIssuer",
    "trustBundle", "usage", "approvedDigest", "signedBy", "budget", "conditions", *progress.FIELDS,
)  # fmt: skip
_UNFINISHED = State(FALSE, "NotFinished")

_CERTIFICATE_SECONDS = 1.0  # until the next check of a certificate that was missing
_RENEWAL_SECONDS = 5.0  # and of one that was renewed, or could not be as the hub was away
_CHARGE_SECONDS = 1.0  # until the next attempt at a charge
_HUB_REFILLS = sys.maxsize  # rounds; the hub refills the budget, by `spec.restarts.forgiven`


@dataclass(frozen=True)
class Script:
    """The script's state in the status. run: the present run. attempt: the job's attempt that this run belongs to."""

    attempt: int = 0
    run: int = 0
    restarts: int = 0
    last: str = ""


@dataclass(frozen=True)
class SiteStep:
    """The next step for the script. script: its new state. running, finished: conditions. start: create its Job."""

    script: Script
    running: State
    finished: State = _UNFINISHED
    start: bool = False
    again: float | None = None


def desired_state(seen: ObservedSite, now: datetime, settings: Settings, trust: Trust) -> Plan:
    """Return the plan for a SiteJob, with a reconcile when a rule of the policy expires."""
    plan, rules = _plan(seen, now, settings, trust), seen.policy["spec"].get("rules") if seen.policy else None
    expiry = seconds_to_expiry((rule.get("validUntil") for rule in rules or ()), now)
    return plan if expiry is None or (plan.again is not None and plan.again < expiry) else replace(plan, again=expiry)


def _plan(seen: ObservedSite, now: datetime, settings: Settings, trust: Trust) -> Plan:
    metadata, policy = seen.site_job["metadata"], None
    if "deletionTimestamp" in metadata:
        return NOTHING
    try:
        spec = SiteJobSpec.model_validate(seen.site_job["spec"], by_name=False)
        if seen.policy is not None:
            policy = PolicySpec.model_validate(seen.policy["spec"], by_name=False)
    except ValidationError as e:
        return _unparsable(seen, e, now)
    try:
        Identity(spec.trust_domain, spec.job.uid, spec.site)
    except IdentityError as e:
        return _without_pods(seen, State(FALSE, "Refused", f"spec.job.uid: {e}"), now)
    if seen.policy is not None and policy is not None and (incomplete := pruned(seen.policy, policy)):
        return _without_pods(seen, incomplete, now)
    kept = deprecated.kept_approval(seen.site_job, spec, assignment_digest)
    seen = replace(seen, pods=deprecated.with_reasons(seen.pods, settings.compatibility_version), kept_approval=kept)
    account = seen.ledger.account(metadata["uid"]) if seen.ledger else None
    decision = decide(policy, spec, now, kept, moment(metadata.get("creationTimestamp")), account)
    if decision.quote is not None and account is None:
        return NOTHING  # reading the ledger queues the SiteJob
    accepted, seen = State(*decision.verdict), replace(seen, signed_by=signed_by(decision), cost=cost(decision))
    if policy is None or accepted.status != TRUE:
        return _without_pods(seen, accepted, now)
    seen = last_words.as_told(seen, spec, policy)
    owner = Owner(names.SITE_JOB, metadata["namespace"], metadata["name"], metadata["uid"])
    charged, folder = decision.quote.charged if decision.quote else None, outputs.folder(metadata, spec, decision.data)
    record = state.recorded(seen.children)
    first = state.first_record(owner, spec, decision.data) if policy.pods.state_claim and not record else ""
    at = build.ClientContext(
        owner, spec, settings, policy, decision.data, charged, folder, progress.counts(seen), record or first
    )
    if not spec.suspend:
        return _with_pods(at, seen, accepted, now, trust, decision.quote)
    stopped = _without_pods(seen, accepted, now, _final_step(seen, spec, now))
    # A job that has stopped under an earlier release gets its record before its code can be mended.
    has_run = any(child.kind == names.CONFIG_MAP.name and child.owned for child in seen.children)
    late = first and has_run and not previous_run_alive(seen.pods)
    return replace(stopped, apply=(build.config_map(at),)) if late else stopped


def _with_pods(
    at: build.ClientContext, seen: ObservedSite, accepted: State, now: datetime, trust: Trust, quote: Quote | None
) -> Plan:
    script, attempt = _remember(seen.site_job), at.spec.job.attempt
    if condition(seen.site_job, "Finished")[0] == TRUE and script.attempt == attempt:
        ended = SiteStep(script, present(seen.site_job, "Running"), present(seen.site_job, "Finished"))
        if seen.kept_approval is None or "approvedDigest" in seen.site_job["status"]:
            lingering, later = sidecars.after_the_end(seen.jobs, at.owner.namespace, now)
            last = _told(seen, ended, accepted, now) if progress.has_news(seen, script.run) else NOTHING
            return replace(last, delete=tuple(lingering), again=later)
        return _told(seen, ended, accepted, now)
    issue, renewal = _certificate(at, seen, now, trust)
    if issue and not issue[0].renews and seen.unsigned is not None:
        return replace(_unsigned(seen, script, accepted, now), issue=issue, again=_CERTIFICATE_SECONDS)
    if quote is not None and not quote.paid:
        return _unpaid(seen, accepted, now, quote, issue)
    found = step(script, seen, at.spec, now)
    told = _told(seen, found, accepted, now, stops=script.attempt != attempt)
    create = (_run_of(at, found.script.run, first=script.run == 0),) if found.start else ()
    soon = [s for s in (renewal, found.again) if s is not None]
    return replace(
        told,
        issue=issue,
        apply=tuple(differing(_supporting(at, seen), seen.children)),
        create=create,
        delete=(*_old_runs(seen, found.script, attempt), *_outdated(at, seen, found.script.run)),
        again=min(soon, default=None),
    )


def _supporting(at: build.ClientContext, seen: ObservedSite) -> list[Manifest]:
    """Return the objects that a run needs. A pod must not start on its data with the noise of another assignment."""
    active = (job for job in seen.jobs if job.restrictions and not job.finished)
    waits = any(restrictions.have_changed(job, at.spec, at.policy, at.charged) for job in active)
    held_back = names.CONFIG_MAP.name if waits and previous_run_alive(seen.pods) else ""
    return [each for each in build.supporting_objects(at) if each["kind"] != held_back]


def _unpaid(seen: ObservedSite, accepted: State, now: datetime, quote: Quote, issue: tuple[Issue, ...]) -> Plan:
    """Return the plan for a job that is not in the ledger: no pods and no configuration for any, then the charge.

    It waits for the certificate, so that a job which the hub has not assigned costs nothing.
    """
    running = refused.condition(seen.last_error, names.CLIENT) if seen.last_error else State(FALSE, "NotStarted")
    stopped = _without_pods(seen, accepted, now, SiteStep(_remember(seen.site_job), running))
    ready = not (stopped.delete or any(not each.renews for each in issue))
    return replace(
        stopped, issue=() if stopped.delete else issue, charge=quote if ready else None, again=_CHARGE_SECONDS
    )


def _unparsable(seen: ObservedSite, error: ValidationError, now: datetime) -> Plan:
    """Return the plan if this version does not know a field of the SiteJob or of the SitePolicy: no run starts.

    A present run goes on unless it is suspended, as an upgrade installs new definitions before the new operator.
    """
    spec, script = seen.site_job["spec"], _remember(seen.site_job)
    suspended = any(raw["spec"].get("suspend") for raw in (seen.site_job, seen.policy) if raw is not None)
    present_run = any(job.run == script.run and not job.finished for job in seen.jobs)
    accepted = condition(seen.site_job, "Accepted")[0] == TRUE
    if accepted and present_run and not suspended and script.attempt == (spec.get("job") or {}).get("attempt"):
        return NOTHING
    wrong = error.errors()[0]
    what, remedy = {
        SiteJobSpec.__name__: ("assignment", "run the same operator version at the hub and the site"),
        PolicySpec.__name__: ("SitePolicy", "use an operator and CustomResourceDefinitions of the same version"),
    }[error.title]
    field = dotted(as_written(("spec", *wrong["loc"])))
    why = f"cannot evaluate the {what}: {field}: {wrong['msg']}; {remedy}"
    return _without_pods(seen, State(FALSE, "Refused", why), now)


def _run_of(at: build.ClientContext, number: int, *, first: bool) -> Create:
    made = replace(build.job(at, number), peer_key=peer_key.wanted(at.spec, at.owner.name))
    return made.the_first() if first else made


def step(script: Script, seen: ObservedSite, spec: SiteJobSpec, now: datetime) -> SiteStep:
    """Return the next step for the script of a SiteJob that should run."""
    stands = previous_run_alive(seen.pods)
    attempt = spec.job.attempt
    if script.attempt != attempt:  # a new attempt starts a new run, once the old one has ended
        if stands:
            return SiteStep(script, stands, again=5.0)
        return SiteStep(replace(script, attempt=attempt, run=script.run + 1), State(FALSE, "NotStarted"), start=True)
    job = next((job for job in seen.jobs if job.run == script.run), None)
    if job is None or job.leaving:
        running = between_runs(stands, present(seen.site_job, "Running"))
        if seen.last_error:
            running = refused.condition(seen.last_error, names.CLIENT)
        return SiteStep(script, running, start=job is None and stands is None, again=5.0)
    if job.finished == "":
        return SiteStep(script, _running(job, seen, script, spec.restarts.forgiven))
    if job.finished == "Complete":
        return SiteStep(script, State(FALSE, "Finished"), State(TRUE, "Succeeded"))
    return _after_death(script, job, seen, spec, now)


def _after_death(script: Script, job: BatchJob, seen: ObservedSite, spec: SiteJobSpec, now: datetime) -> SiteStep:
    pods, budget = [pod for pod in seen.pods if pod.run == script.run], spec.restarts
    left = Budget(budget.allowed, _HUB_REFILLS, script.restarts - budget.forgiven)
    limits = Limits(spec.trainer.resources.limits, "spec.trainer.resources")
    end = run_failure(job, pods, "Client", budget.rules, limits, left)
    over = State(FALSE, "Finished")
    if end.action in ("FailSite", "FailJob"):
        reason = "SiteFailedByRule" if end.action == "FailSite" else "JobFailedByRule"
        return SiteStep(replace(script, last=end.message), over, State(TRUE, reason, end.with_remedy(end.how)))
    if end.action == "Exhausted":
        why = end.with_remedy(for_good(end.how, spent(budget.allowed)))
        return SiteStep(replace(script, last=end.message), over, State(TRUE, "RestartBudgetExhausted", why))
    stands = previous_run_alive(seen.pods)
    if stands and not job.lingers:  # a Job that lingers is deleted once the next run is counted
        return SiteStep(script, stands, again=15.0)
    pause = pause_seconds(end, job, now)
    if pause > 0:
        return SiteStep(script, State(FALSE, end.reason, end.message), again=pause)
    script = replace(script, run=script.run + 1, restarts=script.restarts + (end.action == "Restart"), last=end.message)
    return SiteStep(script, State(FALSE, end.reason, end.message), start=stands is None)


def _running(job: BatchJob, seen: ObservedSite, script: Script, forgiven: int) -> State:
    again = f"restarted: {script.last}" if script.last and script.restarts > forgiven else ""
    pods = [pod for pod in seen.pods if pod.run == script.run]
    return run_condition(job, pods, State(TRUE, "Running", again), present(seen.site_job, "Running"))


def _final_step(seen: ObservedSite, spec: SiteJobSpec, now: datetime) -> SiteStep | None:
    """Return the final end of a script that the status does not have yet, as the hub suspended it at the same time."""
    found = step(_remember(seen.site_job), seen, spec, now)
    return found if found.finished.status == TRUE and condition(seen.site_job, "Finished")[0] != TRUE else None


def _without_pods(seen: ObservedSite, accepted: State, now: datetime, final: SiteStep | None = None) -> Plan:
    running = State(FALSE, "Suspended") if accepted.status == TRUE else State(FALSE, "NotStarted")
    status, reason, message = condition(seen.site_job, "Finished")
    finished = State(TRUE, reason, message) if status == TRUE else _UNFINISHED
    told = _told(seen, final or SiteStep(_remember(seen.site_job), running, finished), accepted, now)
    active = [job for job in seen.jobs if (job.lingers or not job.finished) and not job.leaving]
    return replace(told, delete=tuple(_delete(seen, job) for job in active))


def _unsigned(seen: ObservedSite, script: Script, accepted: State, now: datetime) -> Plan:
    """Return the plan for a site without a certificate, which the hub has not signed: it must wait."""
    assert seen.unsigned is not None
    why = State(FALSE, *seen.unsigned)
    if why.reason == "NotAssigned":
        return _told(seen, SiteStep(script, State(FALSE, "NotStarted")), why, now)
    return _told(seen, SiteStep(script, why), accepted, now)


def _certificate(
    at: build.ClientContext, seen: ObservedSite, now: datetime, trust: Trust
) -> tuple[tuple[Issue, ...], float | None]:
    """Return the certificate to issue, if any, and the seconds until the next check."""
    issue = build.certificate(at)
    key = f"{at.owner.namespace}/{at.owner.name}"
    identity = spiffe(Identity(at.spec.trust_domain, issue.job_uid, issue.site))
    wanted = certificate.Wanted(key, identity, (), trust.issuer, trust.digest)
    present = seen.certificate
    if present is None or present.identity != identity or now >= present.not_after:
        return (issue,), _CERTIFICATE_SECONDS
    if certificate.violation(wanted, present, now):
        return (replace(issue, renews=True),), _RENEWAL_SECONDS
    return (), certificate.seconds_left(present, key, now)


def _old_runs(seen: ObservedSite, script: Script, attempt: int) -> list[Delete]:
    """Return the Jobs to delete: those of old runs, and active ones of a finished run or attempt."""
    active = (job for job in seen.jobs if job.lingers or not job.finished)
    over = {job.run for job in active if job.run != script.run or script.attempt != attempt}
    old = [job for job in seen.jobs if job.run in over or job.run not in (script.run, script.run - 1)]
    return [_delete(seen, job) for job in old if not job.leaving]


def _outdated(at: build.ClientContext, seen: ObservedSite, run: int) -> list[Delete]:
    """Return the present Job if its restrictions have changed, or if its pods cannot start and have changed."""

    def is_outdated(job: BatchJob) -> bool:
        stuck = refused.is_stuck(job, seen.pods) and refused.is_outdated(job, build.job(at, run))
        return stuck or (
            not (job.finished or job.leaving) and restrictions.have_changed(job, at.spec, at.policy, at.charged)
        )

    return [_delete(seen, job) for job in seen.jobs if job.run == run and is_outdated(job)]


def _delete(seen: ObservedSite, job: BatchJob) -> Delete:
    return Delete(names.JOB.name, seen.site_job["metadata"]["namespace"], job.name, job.uid)


def _remember(raw: Raw) -> Script:
    status: Raw = raw.get("status") or {}
    return Script(
        attempt=int(status.get("attempt") or 0),
        run=int(status.get("run") or 0),
        restarts=int(status.get("restarts") or 0),
        last=str(status.get("lastTermination") or ""),
    )


def _usage(seen: ObservedSite, now: datetime, *, stops: bool) -> Raw | None:
    """Return the usage of the site's pods, including the present run if it has ended or `stops`."""
    script, used = _remember(seen.site_job), read_usage(seen.site_job)
    for job in seen.jobs:
        if job.run == script.run and (job.finished or stops):
            used = used.with_run(job.uid, [pod.holding for pod in seen.pods if pod.run == job.run], now)
    told = {"cpuSeconds": used.cpu_seconds, "gpuSeconds": used.gpu_seconds, "job": used.job}
    return told if used.job else None


def _certified(seen: ObservedSite, before: Raw) -> dict[str, Any]:
    """Return what the status tells about the certificate; the hub's CA rotation depends on it."""
    present = seen.certificate
    if present is None:
        return {key: before.get(key) for key in ("certificateNotAfter", "certificateIssuer", "trustBundle")}
    return {
        "certificateNotAfter": stamp(present.not_after),
        "certificateIssuer": present.issuer,
        "trustBundle": present.bundle,
    }


def _told(seen: ObservedSite, found: SiteStep, accepted: State, now: datetime, *, stops: bool = True) -> Plan:
    """Return a plan with the status and the events for changes, or an empty one if nothing has changed.

    stops: whether the present run ends now.
    """
    raw, script = seen.site_job, found.script
    before: Raw = raw.get("status") or {}
    states = {"Accepted": accepted, "Running": found.running, "Finished": found.finished}
    states |= readiness.of_site_job(states)
    known = before.get("conditions") or ()
    conditions = settle(known, states, raw["metadata"]["generation"], now)
    status = {
        "observedGeneration": raw["metadata"]["generation"],
        "attempt": script.attempt,
        "run": script.run,
        "restarts": script.restarts,
        "lastTermination": script.last,
        **_certified(seen, before),
        "usage": _usage(seen, now, stops=stops),
        "progress": progress.counts(seen),
        "outputs": progress.outputs(seen, script.run),
        "approvedDigest": before.get("approvedDigest") or seen.kept_approval,
        "signedBy": seen.signed_by,
        "budget": seen.cost,
        "conditions": conditions,
    }
    status = {key: value for key, value in status.items() if value is not None}
    if all(status.get(key) == before.get(key) for key in _KEYS):
        return NOTHING
    return Plan(status=status, events=transitions(known, conditions, _BAD_WHEN_TRUE, _QUIET))
