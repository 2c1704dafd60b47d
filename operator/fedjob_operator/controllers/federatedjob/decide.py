"""Desired state of a FederatedJob: the phase of its life that it is in.  PURE

    being deleted? ──► delete its SiteJobs
      │
    status of another object? ──► discard it                               phases/restoring.py
      │
    invalid spec? ──► report it, change nothing
      │
    volume of an earlier job? ──► wait for a person, or adopt it           phases/restoring.py
      │
    failed, and asked to continue? ──► lift the failure                    phases/resuming.py
      │
    ended? ──► clean up, wait for the TTL                                  phases/ended.py
      │
    not accepted, and no server yet? ──► report it, start nothing          acceptance.py
      │
    suspended? ──► let the round finish, then delete the pods              phases/suspended.py
      │
    continuing? ──► wait for the last attempt's server and for new sites   phases/resuming.py
      │
    no initial model yet, or not its turn? ──► wait                        phases/pending.py
      │
    ask the sites, run the server, watch for the result                    phases/running.py

Every step takes the `Context` of the reconcile and the job's `PersistedState`, named `memory`. The plan writes the
latest `memory` to the status, where the next reconcile finds it.

A job's result is final: whatever happens to its objects afterwards, only spec.resumeAfterAttempt runs it again.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from fedjob.api import FederatedJob
from fedjob.api.v1alpha1.adoption import adoption_of, requested_claim
from fedjob.jobfile import JobFileError, defaults, delta, validate

from ...resources import legacy
from ...resources.observed import Observed, Raw
from ...resources.plan import NOTHING, Plan
from ...resources.trust import Trust
from ...settings import Settings
from ..common.conditions import FALSE, State
from . import acceptance, adoption, assignments, continuation, sites, volume_record
from .context import Context
from .initial_model import InitialStep
from .persisted import PersistedState, remember
from .phases import ended, pending, restoring, resuming, running, suspended
from .status import StatusInput, compose


def desired_state(seen: Observed, now: datetime, settings: Settings, trust: Trust) -> Plan:
    """Return the plan for a job. The plan for a job that is in its desired state writes nothing."""
    if "deletionTimestamp" in seen.job["metadata"]:
        # The garbage collector deletes no SiteJobs in other namespaces, and a finalizer may hold it up.
        return Plan(delete=assignments.delete_all(seen))

    if claim := adoption.find_foreign_claim(seen):
        return restoring.discard_status(claim)

    now = now.replace(microsecond=0)  # the status has whole seconds
    seen = replace(seen, job=legacy.normalize_job(seen.job))
    try:
        job = read(seen.job)
    except JobFileError as error:
        return _report_invalid_spec(seen, now, error)

    context = Context(seen, job, now, settings, trust)
    memory = _recall_state(context)
    if problem := adoption.check(context, memory):
        return restoring.wait(context, memory, problem)
    if volume := adoption.find_requested(context, memory):
        return restoring.adopt(context, memory, volume)
    return volume_record.added_to(_plan_job(context, memory), context, memory)


def _plan_job(context: Context, memory: PersistedState) -> Plan:
    """Return the plan for a job whose volume is settled."""
    if continuation.is_requested(context.seen.job, memory):
        return resuming.lift_failure(context, memory)
    if memory.verdict is not None:
        return ended.plan(context, memory)

    # The initial model travels to the server's volume in whichever phase the job waits meanwhile.
    memory, model_step = pending.prepare_initial_model(context, memory)
    return model_step.added_to(_plan_unfinished_job(context, memory, model_step))


def _plan_unfinished_job(context: Context, memory: PersistedState, model_step: InitialStep) -> Plan:
    """Return the plan for a job without a result. It runs only if nothing holds it back."""
    problem = acceptance.check_job(context) or model_step.refused
    if memory.server.run == 0:
        problem = problem or sites.out_of_reach(context.spec, context.seen)
        if problem is not None:
            return context.report(memory, problem)
    # A job that has had a server continues without the sites that it may no longer use.
    accepted = problem or acceptance.ACCEPTED

    if continuation.is_pending(memory):
        context = context.enter_attempt(memory.attempt + 1)
    if context.spec.suspend:
        return suspended.plan(context, memory, accepted)
    if resuming.must_wait(context, memory):
        return resuming.wait(context, memory, accepted)
    if model_step.waiting is not None:
        return pending.wait_for_initial_model(context, memory, accepted, model_step.waiting)
    if pending.must_wait_for_turn(context, memory):
        return pending.wait_for_turn(context, memory, accepted)
    return running.plan(context, memory, accepted)


def read(raw: Raw) -> FederatedJob:
    """Return the job in a resource from the API server. Raises JobFileError."""
    name = raw["metadata"]["name"]
    document = {
        "apiVersion": raw.get("apiVersion"),
        "kind": raw.get("kind"),
        "spec": raw["spec"],
        "metadata": {"name": name, "namespace": raw["metadata"]["namespace"]},
    }
    document = delta.keep_reported(document, raw.get("status"))
    if requested_claim(raw) and not adoption_of(raw):  # the volume's record tells which defaults the job has
        return validate(document, name, defaults_version=None)
    return validate(document, name, defaults_version=defaults.version_of(raw.get("status")))


def _report_invalid_spec(seen: Observed, now: datetime, error: JobFileError) -> Plan:
    """Return the plan for a job whose spec is invalid, which changes none of its objects."""
    memory = remember(seen.job, None)
    if continuation.is_requested(seen.job, memory):
        return compose(StatusInput(seen, memory, continuation.refusal(str(error)), now))
    if memory.verdict is not None:
        return NOTHING  # the final status stays
    return compose(StatusInput(seen, memory, State(FALSE, "Invalid", str(error)), now))


def _recall_state(context: Context) -> PersistedState:
    """Read the job's state from its status, and note whether its sites were changed while it was stopped."""
    memory = remember(context.seen.job, context.spec)
    return continuation.noted(memory, context.spec, context.known_sites, context.settings.server_image)
