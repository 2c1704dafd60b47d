"""A job between two attempts, after its failure or a change of its sites. `continuation` has the rules.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ....resources.plan import Plan
from ...common.conditions import FALSE, State
from .. import assignments, continuation, outcome, server_jobs, sites, tracking
from ..acceptance import ACCEPTED
from ..context import Context
from ..persisted import PersistedState
from ..sites import SiteView
from ..status import compose
from . import ended


def lift_failure(context: Context, failed: PersistedState) -> Plan:
    """Return the plan for a failed job that is asked to continue. It stays failed if it would fail again at once."""
    next_attempt = context.enter_attempt(failed.attempt + 1)
    memory = continuation.after_failure(failed, next_attempt.seen, context.now)
    memory = continuation.noted(memory, context.spec, context.known_sites, context.settings.server_image)
    views = _preview_sites(next_attempt, memory)

    lost_quorum = outcome.check_quorum(context, memory, views)
    if objection := continuation.objection(context.spec, failed, next_attempt.seen, lost_quorum):
        return ended.plan(context, failed, refusal=continuation.refusal(objection))
    # The next reconcile follows at once, and finds a job without a result.
    return replace(_report_resuming(context, memory, ACCEPTED, views), again=0.0)


def _preview_sites(context: Context, memory: PersistedState) -> tuple[SiteView, ...]:
    """Return the sites as the next attempt will find them: with full restart budgets, and asked again after an edit."""
    views = sites.views(context.spec, context.seen, context.completed_rounds)
    site_jobs = assignments.build(context, memory, views, with_pods=())
    views = assignments.drop_stale_refusals(context.seen, views, site_jobs)
    return continuation.refilled(views)


def must_wait(context: Context, memory: PersistedState) -> bool:
    """Return whether a continuation waits for the last attempt's server to stop, or for a new site to admit it."""
    if not continuation.is_pending(memory):
        return False
    return bool(server_jobs.find_active(context)) or _check_new_sites(context) is not None


def wait(context: Context, memory: PersistedState, accepted: State) -> Plan:
    """Return the plan for a continuation that must wait, which stops the last attempt's server."""
    accepted = _check_new_sites(context) or accepted
    views = sites.views(context.spec, context.seen, context.completed_rounds)
    return replace(_report_resuming(context, memory, accepted, views), delete=server_jobs.delete_active(context))


def _check_new_sites(context: Context) -> State | None:
    return continuation.unadmitted(context.spec, context.namespace, context.seen, context.known_sites)


def _report_resuming(context: Context, memory: PersistedState, accepted: State, views: Sequence[SiteView]) -> Plan:
    facts = replace(
        context.gather_facts(memory, accepted),
        admitted=continuation.resuming(memory, context.completed_rounds),
        server=State(FALSE, "NotStarted"),
        views=views,
        tracking=tracking.condition(context.seen, context.job, context.settings.tracking, run=0),
    )
    return compose(facts)
