"""A job with spec.suspend: its open round may finish, and then its pods are deleted.  PURE

Its sites get their assignments all the same, so that a person can see their answers.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace
from typing import Final

from .... import names
from ....resources.plan import Manifest, Plan
from ...common.conditions import FALSE, TRUE, State
from ...common.diff import soonest
from .. import (
    absences,
    acceptance,
    assignments,
    delivery,
    outages,
    outcome,
    persisted,
    server_certificate,
    server_jobs,
    server_run,
    sites,
    tracking,
)
from ..context import Context
from ..manifests import server as server_manifests
from ..persisted import PersistedState
from ..sites import SiteView
from ..status import StatusInput, compose

_ROUND_END_SLACK_SECONDS: Final = 60.0
_CAUSE: Final = "spec.suspend is true"


def plan(context: Context, memory: PersistedState, accepted: State) -> Plan:
    """Return the plan for a suspended job."""
    if completion := _complete(context, memory, accepted):
        return completion
    views = sites.without_pods(sites.views(context.spec, context.seen, context.completed_rounds))
    is_round_stuck = _is_round_stuck(context, memory, views)
    memory = persisted.suspended(memory, context.now)
    accepted = acceptance.check_server(context, memory) or accepted
    facts = replace(context.gather_facts(memory, accepted), views=views, absent=absences.find(context, views))
    seconds_left = _seconds_to_finish_round(context, memory)
    if seconds_left > 0 and not is_round_stuck:
        return _let_round_finish(context, facts, seconds_left)
    return _stop_pods(context, facts)


def _complete(context: Context, memory: PersistedState, accepted: State) -> Plan | None:
    """Return the plan that completes a job whose open round was its last, None if its server has no such result."""
    step = server_run.step(memory.server, context.seen, context.spec, context.completed_rounds, context.now)
    if step.verdict is None or not step.verdict.complete:
        return None
    memory = persisted.resumed(memory, context.now, active=True)  # within the same attempt
    views = sites.views(context.spec, context.seen, context.completed_rounds)
    facts = replace(context.gather_facts(memory, accepted), server=step.ready, views=views)
    return outcome.record(context, facts, step.verdict)


def _is_round_stuck(context: Context, memory: PersistedState, views: Sequence[SiteView]) -> bool:
    """Return whether the open round waits for a site. Its results are in the journal, so it need not finish first."""
    if memory.running_at is not None and not memory.released:
        return True  # the other sites have no pods
    outage = outages.find(context, memory, views, State(TRUE, "Ready"))
    return outage is not None and outage.is_blocked


def _seconds_to_finish_round(context: Context, memory: PersistedState) -> float:
    """Return the seconds that the open round has left, 0 or less if there is no round to wait for."""
    assert memory.suspended_since is not None
    if not server_jobs.find_active(context):
        return 0.0
    elapsed = (context.now - memory.suspended_since).total_seconds()
    seconds_left = context.spec.workflow.round_timeout_seconds + _ROUND_END_SLACK_SECONDS - elapsed
    if delivery.has_begun(context.progress, memory.attempt):
        return seconds_left + context.spec.delivery_seconds
    # Only a ready server learns of the suspension.
    is_ready = any(pod.ready and pod.run == memory.server.run for pod in context.seen.pods)
    return seconds_left if is_ready and context.reported_state == "Running" else 0.0


def _let_round_finish(context: Context, facts: StatusInput, seconds_left: float) -> Plan:
    """Return the plan that keeps all pods. The server stops by itself at the end of its round."""
    certificate = server_certificate.step(context, facts.memory)  # the round may outlast the certificate
    site_jobs = _assign_sites(context, facts, with_pods={view.name for view in facts.views})
    facts = replace(
        facts,
        certified=certificate.ready,
        admitted=State(FALSE, "Suspending", _CAUSE),
        server=State(TRUE, "Ready"),
        tracking=tracking.condition(context.seen, context.job, context.settings.tracking, facts.memory.server.run),
    )
    return replace(
        compose(facts),
        issue=certificate.issue,
        apply=context.select_writes(site_jobs + _keep_volume(context, facts.memory)),
        delete=assignments.delete_unwanted(context.seen, site_jobs),
        again=soonest(seconds_left, certificate.again),
    )


def _stop_pods(context: Context, facts: StatusInput) -> Plan:
    """Return the plan that leaves the job without pods, at the hub and at its sites."""
    site_jobs = _assign_sites(context, facts, with_pods=())
    facts = replace(
        facts,
        admitted=State(FALSE, "Suspended", _CAUSE),
        server=State(FALSE, "NotStarted"),
        tracking=tracking.condition(context.seen, context.job, context.settings.tracking, run=0),
    )
    return replace(
        compose(facts),
        apply=context.select_writes(site_jobs + _keep_volume(context, facts.memory)),
        delete=server_jobs.delete_active(context) + assignments.delete_unwanted(context.seen, site_jobs),
    )


def _assign_sites(context: Context, facts: StatusInput, *, with_pods: Container[str]) -> list[Manifest]:
    """Return the job's SiteJobs. A job that is not accepted has them only if it had some before."""
    if facts.accepted.status != TRUE and not context.seen.site_jobs:
        return []
    return assignments.build(context, facts.memory, facts.views, with_pods=with_pods)


def _keep_volume(context: Context, memory: PersistedState) -> list[Manifest]:
    """Return the claim of the server's volume if it exists, as its size may be raised during the suspension."""
    if not any(child.kind == names.VOLUME_CLAIM.name for child in context.seen.children):
        return []
    return [server_manifests.volume_claim(context.make_manifest_input(memory))]
