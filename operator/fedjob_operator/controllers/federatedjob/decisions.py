"""The wait for every site's decision before an attempt begins, by spec.startWhen.  PURE

    asks its sites ──► WaitingForDecisions ──► Queued ──► WaitingForTurn ──► starts

These are reasons of the condition Admitted. A job gives up its place among the running jobs of its namespace while
people decide, and queues again afterwards. If its sites all answer at once, it keeps its place and shows none of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from ...resources import standing
from ...resources.observed import condition
from ..common.conditions import FALSE, State
from . import liveness, sites
from .context import Context
from .persisted import PersistedState
from .sites import SiteView

_WAITING: Final = "WaitingForDecisions"
_ANSWER_SECONDS: Final = 30.0  # in which a connected site applies its policy
_FAULTLESS_REASONS: Final = frozenset({"", "NeedsApproval", "SiteSuspended"})


@dataclass(frozen=True)
class Hold:
    """A wait without pods or deadlines.

    admitted: the condition Admitted, None while the job keeps its place. again: seconds until time alone changes that.
    """

    admitted: State | None = None
    again: float | None = None


def find_hold(context: Context, memory: PersistedState, views: Sequence[SiteView]) -> Hold | None:
    """Return what keeps a job from beginning its attempt, None if nothing does."""
    awaited = _find_awaited(context, memory, views)
    if not awaited or _is_blocked_by_faults(memory, views):
        return _queue_again(context)

    seconds_left = _ANSWER_SECONDS - (context.now - (memory.waiting_since or context.now)).total_seconds()
    may_answer_soon = seconds_left > 0 and not any(view.reason for view in awaited)
    if may_answer_soon and _read_admission(context) != _WAITING and _queue_again(context) is None:
        return Hold(again=seconds_left)
    names = sites.named(f"{view.name} ({view.reason or 'no answer'})" for view in awaited)
    return Hold(State(FALSE, _WAITING, f"waiting for {names}"))


def _find_awaited(context: Context, memory: PersistedState, views: Sequence[SiteView]) -> list[SiteView]:
    """Return the sites whose decision the job needs. A refusal or a denial is a decision."""
    has_begun = memory.released or liveness.has_reported(context, memory)
    if not memory.awaits_all_sites or has_begun:
        return []
    awaited = [view for view in views if view.is_undecided]
    if any(view.rounds.answered for view in views):
        awaited = [view for view in awaited if _has_taken_part(context, view)]
    if _has_asked_for_pods(context):
        # That changes the assignments, and a site's refusal of the earlier one reads as no answer for a moment.
        awaited = [view for view in awaited if view.reason]
    return awaited


def _has_taken_part(context: Context, view: SiteView) -> bool:
    """Return whether a site was part of the earlier rounds. One that joins later does not hold up the others."""
    if view.evaluate_only:
        return "training" in context.known_sites.get(view.name, {})
    return view.rounds.answered > 0


def _has_asked_for_pods(context: Context) -> bool:
    has_server = any(not job.finished and not job.leaving for job in context.seen.server_jobs)
    has_active_site = any(not site_job.suspended for site_job in context.seen.site_jobs)
    competes_for_sites = bool(condition(context.seen.job, standing.CONDITION)[1])
    return has_server or has_active_site or competes_for_sites


def _is_blocked_by_faults(memory: PersistedState, views: Sequence[SiteView]) -> bool:
    """Return whether refusals and faults, such as unknown data, leave no quorum. The start deadline then runs."""
    if any(view.reason == "NeedsApproval" for view in views):
        return False
    remaining = [replace(view, out=True) if _has_fault(view) else view for view in views]
    return sites.hopeless(memory.needed_sites, remaining) is not None


def _has_fault(view: SiteView) -> bool:
    return view.is_undecided and view.reason not in _FAULTLESS_REASONS


def _queue_again(context: Context) -> Hold | None:
    """Return the hold of a job that has given up its place, until it has one again."""
    limit = context.settings.jobs_at_once
    if not limit:
        return None
    reason = _read_admission(context)
    if reason == _WAITING:
        # One approval can release a whole series. Each job shows in the queue before it counts those ahead of it.
        return Hold(State(FALSE, "Queued"), again=0.0)
    if reason in ("Queued", "WaitingForTurn") and context.seen.ahead >= limit:
        return Hold(describe_full_queue(limit))
    return None


def describe_full_queue(limit: int) -> State:
    """Return the condition Admitted while older jobs of the namespace go first."""
    jobs_run = "1 job per namespace runs" if limit == 1 else f"{limit} jobs per namespace run"
    return State(FALSE, "WaitingForTurn", f"{jobs_run} at a time; older jobs go first")


def _read_admission(context: Context) -> str:
    return condition(context.seen.job, "Admitted")[1]
