"""Desired state of a SiteJob, the site's side of an assignment: the phase that it is in.  PURE

    being deleted? ──► nothing
      │
    unknown fields in it or in the policy? ──► no new run
      │
    covered by an approved study, and not counted yet? ──► no pods, and the count
      │
    not accepted by the policy? ──► no pods, and the reasons
      │
    suspended, or an input without a digest? ──► no pods
      │
    script finished in this attempt? ──► keep its result
      │
    certificate not signed? ──► wait for the hub
      │
    data with a budget, and not charged yet? ──► no pods, and the charge
      │
    run the job's query if it has one, then the script, and restart that

`acceptance` asks the site's policy, and `phases` has the plan for each answer above.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.trust.approvals.scope import pin_image
from fedjob.trust.policy.decision import Decision
from fedjob.trust.policy.rules import seconds_to_expiry

from ... import names
from ...resources import diagnosis, legacy
from ...resources.observed import ObservedSite, Raw
from ...resources.plan import NOTHING, Plan
from ...resources.trust import Trust
from ...settings import Settings
from ..common.conditions import TRUE, State
from ..common.manifests.meta import Owner
from . import acceptance, client_certificate, job_claims, last_words, phases, progress, script_run, studies
from .context import Context
from .manifests import outputs, state
from .manifests.client import ClientContext
from .policy import cost, decided_by, signed_by


def desired_state(seen: ObservedSite, now: datetime, settings: Settings, trust: Trust) -> Plan:
    """Return the plan for a SiteJob."""
    plan = _plan_assignment(seen, now, settings, trust)
    return _reconcile_when_rule_expires(plan, seen, now)


def _plan_assignment(seen: ObservedSite, now: datetime, settings: Settings, trust: Trust) -> Plan:
    """Return the plan that follows from the policy's decision on the assignment."""
    if "deletionTimestamp" in seen.site_job["metadata"]:
        return NOTHING
    try:
        spec = acceptance.read_spec(seen)
        policy = acceptance.read_policy(seen)
    except ValidationError as error:
        return phases.plan_unreadable(seen, acceptance.explain_unreadable(error), now)
    if refusal := acceptance.check_inputs(seen, spec, policy):
        return phases.plan_unaccepted(seen, refusal, now)

    seen = replace(seen, kept_approval=legacy.expand_short_approval(seen.site_job, spec))
    decision = acceptance.ask_policy(seen, spec, policy, now)
    decision = acceptance.check_containers(decision, spec, settings.containers)
    if decision.quote is not None and seen.ledger is None:
        return NOTHING  # reading the ledger queues the SiteJob
    if spec.query is not None and seen.snapshots is None:
        return NOTHING  # the next reconcile reads them
    coverage = studies.apply_approvals(seen, spec, decision, now)
    decision = coverage.decision
    seen = replace(seen, decided_by=decided_by(coverage), signed_by=signed_by(decision), cost=cost(decision))
    seen = replace(seen, withdrawal=coverage.withdrawal)
    accepted = State(*decision.verdict)
    if coverage.counting is not None:
        return phases.plan_uncounted(seen, accepted, coverage.counting, now)
    if policy is None or accepted.status != TRUE:
        return phases.plan_unaccepted(seen, accepted, now)

    client = _describe_client(seen, spec, policy, decision, settings)
    if coverage.approval is not None:
        client = replace(client, pinned_image=pin_image(spec).trainer.image)
    seen = replace(seen, volumes=_describe_volumes(client))
    # The hub reads the status, so no later step may see a termination message that has to stay at the site.
    seen = last_words.as_told(seen, spec, policy)
    return _plan_accepted_assignment(Context(seen, client, accepted, now, trust), decision)


def _plan_accepted_assignment(context: Context, decision: Decision) -> Plan:
    """Return the plan for an assignment that the policy accepts. Its script runs only if nothing holds it back."""
    lacks_input = any(not (each.digest and each.size) for each in context.spec.inputs or ())
    if context.spec.suspend or lacks_input:
        return phases.plan_suspended(context)
    if script_run.has_finished(context.seen, context.spec.job.attempt):
        return phases.plan_finished(context)
    certificate = client_certificate.step(context)
    if certificate.is_missing and context.seen.unsigned is not None:
        return phases.plan_unsigned(context, certificate)
    if decision.quote is not None and not decision.quote.paid:
        return phases.plan_unpaid(context, certificate, decision.quote)
    return phases.plan_running(context, certificate)


def _describe_client(
    seen: ObservedSite, spec: SiteJobSpec, given_policy: PolicySpec, decision: Decision, settings: Settings
) -> ClientContext:
    """Return an accepted assignment as the input of the manifest builders."""
    metadata = seen.site_job["metadata"]
    owner = Owner(names.SITE_JOB, metadata["namespace"], metadata["name"], metadata["uid"])
    policy = job_claims.complete_policy(given_policy, spec, seen)
    state_record = state.recorded(seen.children)
    if policy.pods.state_claim and not state_record:
        state_record = state.first_record(owner, spec, decision.data)
    return ClientContext(
        owner=owner,
        spec=spec,
        settings=settings,
        policy=policy,
        data=decision.data,
        charged=decision.quote.charged if decision.quote else None,
        outputs=outputs.folder(metadata, spec, decision.data),
        progress=progress.counts(seen),
        state=state_record,
        # A pending pod would be replaced as outdated, and take its error with it.
        lacks_shell=any(diagnosis.lacks_shell(pod.words) for pod in seen.pods if not pod.live),
        own_claims=job_claims.describe_claims(policy, spec, owner.namespace),
        given_policy=given_policy,
        snapshot=seen.snapshot,
    )


def _describe_volumes(client: ClientContext) -> Raw:
    """Return the fields of the status that tell where the client keeps its state and its audit log."""
    has_own_audit_claim = client.policy.audit.claim != client.shared_policy.audit.claim
    return {
        "keepsState": True if client.policy.pods.state_claim else None,
        "auditClaim": client.policy.audit.claim if has_own_audit_claim else None,
    }


def _reconcile_when_rule_expires(plan: Plan, seen: ObservedSite, now: datetime) -> Plan:
    """Return the plan with a reconcile no later than the next expiry of a rule or a study, which no event announces."""
    if not seen.policy:
        return plan
    rules = seen.policy["spec"].get("rules") or ()
    ends = [rule.get("validUntil") for rule in rules]
    ends += [each.until.isoformat() for each in seen.studies.approvals] if seen.studies else []
    expiry_seconds = seconds_to_expiry(ends, now)
    if expiry_seconds is None:
        return plan
    if plan.again is not None and plan.again < expiry_seconds:
        return plan
    return replace(plan, again=expiry_seconds)
