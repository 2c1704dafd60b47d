"""Whether a job that its sites have accepted asks for their resources now, or waits for its turn.  PURE

The condition SitesAvailable is the state of this decision. A job that has never lacked room does not have it.

    False     The job waits. It has no running pods. Where it lacks room, its pending pods stay, so that the site's
              scheduler tells when there is room; behind an older job in line, and after a second failed attempt, it
              has none at all.
    Unknown   The job has some of its sites or is about to, and tries to get the others.
    True      The job has its sites.

Of two jobs that hold each other's sites, the younger one yields. So does a job that lacks the site of one that trains.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from ...resources.observed import moment
from ...resources.standing import BACKING_OFF, CONDITION, Placement, Standing
from ..common.conditions import FALSE, TRUE, UNKNOWN, State, present
from . import rivals
from .context import Context
from .persisted import PersistedState
from .rivals import Rival
from .sites import named

# For a site's scheduler to preempt pods of another priority class, and for a server to learn that its round waits.
_GRACE_SECONDS: Final = 60.0
# For the last job's pods to end, and for the Job controller, which retries a refused pod only once a minute.
_HANDOVER_SECONDS: Final = 120.0
_TURN_SECONDS: Final = 600.0  # for which a job that no other one hinders keeps younger jobs waiting
_LONGEST_HOLD_SECONDS: Final = 86_400.0
_SHORTEST_BACK_OFF_SECONDS: Final = 300.0  # in which an autoscaler adds a node
_LONGEST_BACK_OFF_SECONDS: Final = 3600.0

_AVAILABLE: Final = State(TRUE, "Available")
_REQUESTING: Final = State(UNKNOWN, "Requesting")
_NEXT_IN_LINE: Final = State(UNKNOWN, "NextInLine")


@dataclass(frozen=True)
class Turn:
    """The decision for one job.

    condition: SitesAvailable, None if the job has none. pauses_deadlines: the job's deadlines stand still.
    yields: the job gives up the pods that hold resources. drops_pending_pods: it gives up the others too.
    again: seconds until time alone may change the decision.
    """

    condition: State | None = None
    pauses_deadlines: bool = False
    yields: bool = False
    drops_pending_pods: bool = False
    again: float | None = None


def decide(context: Context, memory: PersistedState, job: Standing) -> Turn:
    """Return the decision for a job that enough sites have accepted."""
    others = context.seen.standings
    is_under_way = memory.released and not job.is_stuck
    predecessors = [] if is_under_way else rivals.find_predecessors(job, others)
    if predecessors:
        return _wait_behind(context, memory, job, predecessors)
    if job.is_backing_off and not context.seen.has_room_been_freed:
        turn = _back_off(context, memory, job, present(context.seen.job, CONDITION))
        if turn.again is not None and turn.again > 0:
            return turn
    if not _lacks_room(job):
        return _take_sites(context, memory, job)

    occupants = rivals.find_occupants(job, others)
    if occupants or job.is_in_a_queue:
        return _wait_for_room(context, memory, job, occupants)
    return _await_handover(context, memory, job)


def _lacks_room(job: Standing) -> bool:
    """Return whether a job cannot train until a site has room. One that could not train even then does not wait."""

    def has_room(placement: Placement) -> bool:
        return placement.is_accepted and placement.shortage is None

    if not job.shortages or job.reaches_quorum(has_room):
        return False
    return job.is_in_a_queue or job.reaches_quorum(lambda each: each.is_accepted and not each.has_fault)


def _wait_behind(context: Context, memory: PersistedState, job: Standing, predecessors: Sequence[Rival]) -> Turn:
    """Let older jobs go first."""
    seconds_left = _choose_grace(context, memory, job, ()) - _count_seconds_holding(context, memory, job)
    if job.turn != FALSE and seconds_left > 0:
        return Turn(_describe_attempt(context, job), pauses_deadlines=True, again=seconds_left)
    message = _describe_rivals(job, predecessors, "is ahead in line")
    return Turn(State(FALSE, "WaitingForSite", message), pauses_deadlines=True, yields=True, drops_pending_pods=True)


def _wait_for_room(context: Context, memory: PersistedState, job: Standing, occupants: Sequence[Rival]) -> Turn:
    """Wait for the pods of other jobs, or for a queue. The job keeps its other sites only while it may get these soon."""
    waiting = State(FALSE, "WaitingForSite", _describe_shortages(job, occupants))
    if job.is_in_a_queue and not job.occupies_sites:
        return Turn(waiting, pauses_deadlines=True)
    if job.turn == FALSE and not job.is_in_a_queue:
        return Turn(waiting, pauses_deadlines=True, yields=True)

    attempt = _describe_attempt(context, job)
    superiors = [rival for rival in occupants if _must_yield(job, rival.job)]
    patience = _choose_grace(context, memory, job, superiors) if superiors else _choose_patience(context, memory, job)
    seconds_left = patience - _count_seconds_holding(context, memory, job)
    if seconds_left > 0:
        return Turn(attempt, pauses_deadlines=True, again=seconds_left)

    # If the sites share nodes, a pending pod gets the room that the job has just given up, and the job would move from
    # site to site forever. In a queue, the job's sites have the best chance if they enter it together.
    has_tried_before = attempt.reason == _NEXT_IN_LINE.reason
    if (has_tried_before and occupants) or (job.is_in_a_queue and superiors):
        return _back_off(context, memory, job, replace(waiting, reason=BACKING_OFF))
    return Turn(waiting, pauses_deadlines=True, yields=True)


def _must_yield(job: Standing, occupant: Standing) -> bool:
    """Return whether a job gives way to one that has the room that it lacks."""
    is_older = occupant.seniority < job.seniority
    if job.is_in_a_queue:  # yielding costs its place in the queue, so it does that only to end a deadlock
        return is_older and occupant.is_stuck
    return is_older or occupant.is_placed


def _choose_grace(context: Context, memory: PersistedState, job: Standing, superiors: Sequence[Rival]) -> float:
    """Return the seconds after which a job gives way."""
    has_open_round = memory.released and context.reported_state == "Running"
    may_preempt = any(rival.job.priority_class != job.priority_class for rival in superiors)
    return _GRACE_SECONDS if has_open_round or may_preempt or job.is_in_a_queue else 0.0


def _choose_patience(context: Context, memory: PersistedState, job: Standing) -> float:
    """Return for how many seconds a job that need not give way keeps its pods at some sites while it lacks others."""
    patience = context.settings.server_idle_seconds
    if job.is_in_a_queue and _describe_attempt(context, job).reason == _NEXT_IN_LINE.reason:
        # With a fixed limit, two slow queues would admit the job in turns forever.
        return max(patience, min(memory.waited_seconds, _LONGEST_HOLD_SECONDS))
    return patience


def _back_off(context: Context, memory: PersistedState, job: Standing, condition: State) -> Turn:
    """Wait without any pods. The pause grows with the time that the job has waited."""
    waited_seconds = memory.waited_seconds
    pause_seconds = min(max(waited_seconds, _SHORTEST_BACK_OFF_SECONDS), _LONGEST_BACK_OFF_SECONDS)
    if job.is_backing_off:
        pause_seconds -= _count_seconds_in_state(context)
    return Turn(condition, pauses_deadlines=True, yields=True, drops_pending_pods=True, again=pause_seconds)


def _await_handover(context: Context, memory: PersistedState, job: Standing) -> Turn:
    """Decide for a job that lacks room although no other job has it. Unless one has just left, its deadlines run."""
    turn = _take_sites(context, memory, job)
    seconds_left = _HANDOVER_SECONDS - _count_seconds_trying(context, job)
    if job.turn not in (FALSE, UNKNOWN) or seconds_left <= 0:
        return turn
    return Turn(turn.condition, pauses_deadlines=True, again=seconds_left)


def _take_sites(context: Context, memory: PersistedState, job: Standing) -> Turn:
    """Decide for a job that no other one hinders."""
    if not job.turn:
        return Turn()
    if job.is_placed and memory.released:
        return Turn(_AVAILABLE)
    if job.turn == TRUE:
        return Turn(None if job.is_stuck else _AVAILABLE)
    seconds_left = _TURN_SECONDS - _count_seconds_trying(context, job)
    if seconds_left <= 0:
        return Turn()
    return Turn(_describe_attempt(context, job), again=seconds_left)


def _count_seconds_trying(context: Context, job: Standing) -> float:
    """Return for how long the job has tried to get its sites, 0 if it begins now."""
    return _count_seconds_in_state(context) if job.turn == UNKNOWN else 0.0


def _count_seconds_in_state(context: Context) -> float:
    """Return for how long the job's condition has had its status."""
    condition = next(each for each in context.status["conditions"] if each["type"] == CONDITION)
    return _count_seconds_since(context, moment(condition["lastTransitionTime"]))


def _count_seconds_holding(context: Context, memory: PersistedState, job: Standing) -> float:
    """Return for how long the job has kept some sites while it lacked others."""
    return min(_count_seconds_trying(context, job), _count_seconds_since(context, memory.waiting_since))


def _count_seconds_since(context: Context, time: datetime | None) -> float:
    return (context.now - time).total_seconds() if time is not None else 0.0


def _describe_attempt(context: Context, job: Standing) -> State:
    """Return the condition of a job that tries to get its sites. The reason stays for the length of the attempt."""
    if job.turn == UNKNOWN:
        return present(context.seen.job, CONDITION)
    suspended = [site_job.suspended for site_job in context.seen.site_jobs]
    has_kept_pending_pods = job.turn == FALSE and any(suspended) and not all(suspended)
    return _NEXT_IN_LINE if has_kept_pending_pods else _REQUESTING


def _describe_shortages(job: Standing, occupants: Sequence[Rival]) -> str:
    """Return the message for a job that lacks room."""
    if job.is_in_a_queue:  # the queue chooses the next job, and those ahead change all the time
        return f"waiting for the queue of {named(placement.site for placement in job.shortages)}"
    return _describe_rivals(job, occupants, "is using the resources")


def _describe_rivals(job: Standing, found: Sequence[Rival], predicate: str) -> str:
    """Return for which sites a job waits, and for which job.

    A user that can read this job's status can read the jobs of its namespace, but perhaps no others.
    """
    sites = named(sorted({rival.site for rival in found}))
    first = found[0].job
    subject = f"job {first.name}" if first.namespace == job.namespace else "a job of another namespace"
    return f"waiting for {sites}: {subject} {predicate}"
