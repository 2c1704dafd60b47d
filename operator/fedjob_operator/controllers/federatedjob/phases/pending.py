"""A job that may not start its server yet: it waits for its initial model, for earlier jobs, or for its turn.  PURE"""

from __future__ import annotations

from dataclasses import replace

from ....resources.plan import Plan
from ...common.conditions import State
from .. import acceptance, assignments, decisions, initial_model, persisted, sites
from ..context import Context
from ..initial_model import InitialStep
from ..persisted import PersistedState
from ..status import compose


def prepare_initial_model(context: Context, memory: PersistedState) -> tuple[PersistedState, InitialStep]:
    """Return the job's new state, and the step that brings a file or an earlier job's model to the server's volume."""
    has_had_server = memory.server.run > 0
    refusal = None
    if initial_model.needs_volume(context.spec) and not has_had_server:
        # Such a job gets its volume before it starts, so what concerns the volume is settled early.
        if memory.started_at is None:
            memory = replace(memory, storage_class=context.choose_storage_class(memory))
        refusal = acceptance.check_server(context, memory) or acceptance.check_names(context)

    manifest_input = context.make_manifest_input(memory)
    step = initial_model.step(manifest_input, context.seen, context.now, served=has_had_server, barred=refusal)
    return replace(memory, initial=step.model, inputs=step.inputs), step


def wait_for_initial_model(context: Context, memory: PersistedState, accepted: State, admitted: State) -> Plan:
    """Return the plan while the initial model is not on the volume. admitted: the condition that says why."""
    if _is_under_way(memory):
        memory = persisted.waits(memory, context.now, held=True)  # pauses the deadlines
    if context.seen.last_error:
        return context.report(memory, accepted)  # the volume may be refused, and the status shows that instead
    return _wait(context, memory, accepted, admitted)


def must_wait_for_turn(context: Context, memory: PersistedState) -> bool:
    """Return whether the namespace has as many jobs ahead of this one as may run at a time."""
    limit = context.settings.jobs_at_once
    if not limit or _is_under_way(memory):
        return False
    return context.seen.ahead >= limit


def wait_for_turn(context: Context, memory: PersistedState, accepted: State) -> Plan:
    """Return the plan while older jobs of the namespace go first."""
    admitted = decisions.describe_full_queue(context.settings.jobs_at_once)
    return _wait(context, memory, accepted, admitted)


def _wait(context: Context, memory: PersistedState, accepted: State, admitted: State) -> Plan:
    """Return the plan without pods. A step of a study asks its sites meanwhile, so that they can approve all at once."""
    study = context.spec.study
    if study is None or not study.steps or memory.server.run:
        return context.report(memory, accepted, admitted=admitted)
    views = sites.without_pods(sites.views(context.spec, context.seen, context.completed_rounds))
    site_jobs = assignments.build(context, memory, views, with_pods=())
    facts = replace(context.gather_facts(memory, accepted), admitted=admitted, views=views)
    return replace(
        compose(facts),
        apply=context.select_writes(site_jobs),
        delete=assignments.delete_unwanted(context.seen, site_jobs),
    )


def _is_under_way(memory: PersistedState) -> bool:
    """Return whether the job has started, and has not been suspended since."""
    return memory.started_at is not None and memory.suspended_since is None
