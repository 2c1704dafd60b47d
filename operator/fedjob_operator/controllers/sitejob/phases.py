"""The plan for each phase of a SiteJob's life, in the order in which `decide` considers them.  PURE"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Final

from fedjob.api.v1alpha1.reasons import CUT_OFF, CUT_OFF_MESSAGE, STOPPING
from fedjob.trust.approvals.register import Register
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.policy.budgets import Quote

from ... import names
from ...resources.observed import ObservedSite, condition, is_of_complete_job
from ...resources.plan import NOTHING, Plan
from ..common import refused, sidecars
from ..common.conditions import FALSE, TRUE, State, present
from . import client_jobs, job_claims, progress, query_run, script_run, status
from .client_certificate import CertificateStep
from .context import Context
from .script_run import NOT_STARTED, SiteStep

_CHARGE_SECONDS: Final = 1.0  # until the next attempt at a charge


def plan_unreadable(seen: ObservedSite, refusal: State, now: datetime) -> Plan:
    """Return the plan if this version does not know a field of the SiteJob or of the SitePolicy: no run starts."""
    if _may_keep_running(seen, now):
        return NOTHING  # an upgrade installs the new definitions before the new operator
    return plan_unaccepted(seen, refusal, now)


def _may_keep_running(seen: ObservedSite, now: datetime) -> bool:
    """Return whether an accepted run goes on, judging by the few fields that every version has."""
    spec = seen.site_job["spec"]
    site_is_suspended = seen.policy is not None and seen.policy["spec"].get("suspend")
    if spec.get("suspend") or site_is_suspended:
        return False
    if condition(seen.site_job, "Accepted")[0] != TRUE or _has_lost_consent(seen, now):
        return False
    script = script_run.recall(seen)
    if not any(job.run == script.run and not job.finished for job in seen.jobs):
        return False
    return script.attempt == (spec.get("job") or {}).get("attempt")


def _has_lost_consent(seen: ObservedSite, now: datetime) -> bool:
    """Return whether a person has denied the job, or an approval of its study has ended."""
    decided = seen.site_job["spec"].get("approval") or {}
    if decided.get("decision") == "Denied":
        return True
    return (seen.studies or Register()).has_revoked(StoredJob(seen.site_job), now)


def plan_uncounted(seen: ObservedSite, waiting: State, counting: Register, now: datetime) -> Plan:
    """Return the plan that counts a job for its approved study. The next reconcile accepts it."""
    stopped = plan_unaccepted(seen, waiting, now)
    must_report = stopped.delete or seen.last_error  # else the status would call for an approver who is not needed
    return replace(stopped if must_report else NOTHING, studies=counting, again=_CHARGE_SECONDS)


def plan_unaccepted(seen: ObservedSite, accepted: State, now: datetime) -> Plan:
    """Return the plan for an assignment that the site has not accepted. accepted: the condition that says why."""
    may_run = bool(client_jobs.delete_active(seen)) or any(pod.live for pod in (*seen.pods, *seen.query_pods))
    running = State(FALSE, STOPPING) if may_run else NOT_STARTED
    stopped = _stop_pods(seen, script_run.halt(seen, running), accepted, now)
    if stopped.delete:
        return replace(stopped, must_delete=True)  # no other write may fail before the deletion
    return replace(stopped, apply=client_jobs.close_network(seen))


def plan_suspended(context: Context) -> Plan:
    """Return the plan for an assignment that the hub has suspended."""
    seen = context.seen
    # The script may have ended for good just as the hub suspended it.
    step = script_run.find_unrecorded_end(seen, context.spec, context.now)
    if step is None:
        step = script_run.halt(seen, _explain_suspension(seen))
    stopped = _stop_pods(seen, step, context.accepted, context.now)
    return replace(stopped, apply=client_jobs.add_missing_state_record(context))


def _explain_suspension(seen: ObservedSite) -> State:
    """Return the condition Running of a suspended assignment."""
    running = present(seen.site_job, "Running")
    was_running = running.status == TRUE or running.reason == CUT_OFF
    if was_running and is_of_complete_job(seen.site_job):
        return State(FALSE, CUT_OFF, CUT_OFF_MESSAGE)
    return State(FALSE, "Suspended")


def plan_finished(context: Context) -> Plan:
    """Return the plan for a script that has ended for good in this attempt. Its conditions stay as they are."""
    seen = context.seen
    script = script_run.recall(seen)
    step = SiteStep(script, present(seen.site_job, "Running"), present(seen.site_job, "Finished"))
    if seen.kept_approval is not None and "approvedDigest" not in seen.site_job["status"]:
        return status.compose(seen, step, context.accepted, context.now)  # binds the approval to the full digest

    report = NOTHING
    if progress.has_news(seen, script.run):
        report = status.compose(seen, step, context.accepted, context.now)
    lingering, sidecar_seconds = sidecars.after_the_end(seen.jobs, context.client.owner.namespace, context.now)
    return replace(report, delete=tuple(lingering), again=sidecar_seconds)


def plan_unsigned(context: Context, certificate: CertificateStep) -> Plan:
    """Return the plan for a site whose missing certificate the hub has not signed: report why, and ask again."""
    seen = context.seen
    assert seen.unsigned is not None
    script = script_run.recall(seen)
    why = State(FALSE, *seen.unsigned)
    if why.reason == "NotAssigned":
        # The hub does not know this assignment, so the policy's acceptance does not count.
        report = status.compose(seen, SiteStep(script, NOT_STARTED), why, context.now)
    else:
        report = status.compose(seen, SiteStep(script, running=why), context.accepted, context.now)
    return replace(report, issue=certificate.issue, again=certificate.again)


def plan_unpaid(context: Context, certificate: CertificateStep, quote: Quote) -> Plan:
    """Return the plan for a job that is not in the site's ledger. It has no pods, and no configuration for any.

    Over several reconciles, the plan stops its pods, gets its certificate and stores the charge.
    """
    seen = context.seen
    running = refused.condition(seen.last_error, names.CLIENT) if seen.last_error else NOT_STARTED
    stopped = _stop_pods(seen, SiteStep(script_run.recall(seen), running), context.accepted, context.now)
    stopped = replace(stopped, again=_CHARGE_SECONDS)
    if stopped.delete:
        return stopped
    if certificate.is_missing:
        return replace(stopped, issue=certificate.issue)  # a job that the hub has not assigned must cost nothing
    return replace(stopped, issue=certificate.issue, charge=quote)


def plan_running(context: Context, certificate: CertificateStep) -> Plan:
    """Return the plan for a script that should run."""
    seen = context.seen
    before = script_run.recall(seen)
    query = query_run.step(context, script_run.step(before, seen, context.spec, context.now))
    jobs, pods = (*seen.jobs, *seen.query_jobs), (*seen.pods, *seen.query_pods)
    step = replace(query.script, running=job_claims.add_remedy(query.script.running, pods, context.client.own_claims))
    # A pod may be stuck because a claim was deleted, or has a class that the site has corrected since.
    needs_claims = step.start or query.create or any(refused.is_stuck(job, pods) for job in jobs)
    is_new_attempt = before.attempt != context.spec.job.attempt
    return replace(
        status.compose(seen, step, context.accepted, context.now, run_stops=is_new_attempt),
        issue=certificate.issue,
        claims=context.client.own_claims if needs_claims else (),
        apply=client_jobs.update_supporting_objects(context),
        create=client_jobs.create_run(context, step.script.run, is_first=before.run == 0) if step.start else (),
        helpers=query.create,
        delete=(*client_jobs.delete_obsolete(context, step.script), *query.delete),
        snapshots=query.register,
        again=certificate.again if step.again is None else min(certificate.again, step.again),
    )


def _stop_pods(seen: ObservedSite, step: SiteStep, accepted: State, now: datetime) -> Plan:
    """Return the plan that reports a step, and leaves the site without pods."""
    return replace(status.compose(seen, step, accepted, now), delete=client_jobs.delete_active(seen))
