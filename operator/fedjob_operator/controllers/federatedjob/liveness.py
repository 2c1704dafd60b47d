"""Whether a ready server reports to the hub, and completes its rounds in time.  PURE

A server that does not is shown in the condition Progressing. Only a deadline fails its job.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from ...resources.observed import moment
from ..common.conditions import FALSE, TRUE, State
from .context import Context
from .persisted import PersistedState

REPORT_TIMEOUT_SECONDS: Final = 20.0  # a server reports every 5 s
ROUND_SLACK_SECONDS: Final = 300.0  # for aggregation, the checkpoint and the report


def find_stall(context: Context, memory: PersistedState, ready: State) -> State | None:
    """Return the condition for a server whose report or next round is overdue. ready: the condition ServerReady."""
    if ready.status != TRUE:
        return None
    if not has_reported(context, memory) and _is_report_overdue(context):
        return _describe_missing_report(context)
    seconds_left = _seconds_until_round_is_overdue(context, memory)
    if seconds_left is not None and seconds_left <= 0:
        return _describe_overdue_round(context)
    return None


def schedule_check(context: Context, memory: PersistedState, ready: State) -> float | None:
    """Return the seconds until a report or a round may be overdue, None if neither is awaited."""
    if ready.status != TRUE:
        return None
    delays = []
    if not has_reported(context, memory):
        delays.append(REPORT_TIMEOUT_SECONDS)
    seconds_left = _seconds_until_round_is_overdue(context, memory)
    if seconds_left is not None and seconds_left > 0:
        delays.append(seconds_left)
    return min(delays, default=None)


def has_reported(context: Context, memory: PersistedState) -> bool:
    """Return whether a server has sent a report for this attempt."""
    if not context.progress:
        return False
    return int(context.progress.get("attempt") or memory.attempt) == memory.attempt


def _is_report_overdue(context: Context) -> bool:
    """Return whether the server has been ready for long enough to have sent its first report."""
    since = _find_ready_time(context)
    return since is not None and (context.now - since).total_seconds() >= REPORT_TIMEOUT_SECONDS


def _seconds_until_round_is_overdue(context: Context, memory: PersistedState) -> float | None:
    """Return the seconds that the next round has left, negative afterwards; None if no round is expected.

    They count from the previous round, the first report, or the server's readiness after a restart or suspension,
    whichever is latest.
    """
    if context.reported_state != "Running" or memory.waiting_since is not None:
        return None
    times = (memory.running_at, moment(context.progress.get("lastRoundTime")), _find_ready_time(context))
    latest = max((time for time in times if time is not None), default=context.now)
    elapsed = (context.now - latest).total_seconds()
    return context.round_seconds - elapsed + ROUND_SLACK_SECONDS


def _find_ready_time(context: Context) -> datetime | None:
    """Return when the server became ready, None if the status does not show it as ready."""
    for condition in context.status.get("conditions") or ():
        if condition["type"] == "ServerReady" and condition["status"] == TRUE:
            return moment(condition["lastTransitionTime"])
    return None


def _describe_missing_report(context: Context) -> State:
    """Return the condition for a server that does not report. Its rounds may complete nevertheless."""
    hub_url = context.settings.hub_url
    where = f"at {hub_url}" if hub_url else "(the operator has no --hub-url)"
    return State(FALSE, "NotReported", f"the server is ready but has not reported to the hub {where}")


def _describe_overdue_round(context: Context) -> State:
    rounds = f"{context.completed_rounds} of {context.spec.workflow.rounds} rounds"
    seconds = round(context.round_seconds)
    return State(FALSE, "RoundOverdue", f"{rounds} complete, the next is overdue; a round may take {seconds} s")
