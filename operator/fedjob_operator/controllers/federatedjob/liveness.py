"""Whether a ready server reports to the hub, and completes its rounds in time.  PURE

A server that does not is shown in the condition Progressing. Its job fails only if it also shows no other activity: a
round may take any time while its sites make progress, which the server judges.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from fedjob.api.result import JobResult
from fedjob.base.text.formatting import seconds_text

from ...resources.observed import moment
from ..common.conditions import FALSE, TRUE, State
from .context import Context
from .persisted import PersistedState

REPORT_TIMEOUT_SECONDS: Final = 20.0  # a server reports every 5 s
ROUND_SLACK_SECONDS: Final = 300.0  # for aggregation, the checkpoint and the report
_HANG_REMEDY: Final = "longer than a round may take; if it is only slow, raise spec.workflow.roundTimeoutSeconds"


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


def find_hang(context: Context, memory: PersistedState, ready: State) -> JobResult | None:
    """Return the failure of a job whose server has shown no activity for longer than a round may take."""
    seconds_left = _seconds_until_hang(context, memory, ready)
    if seconds_left is None or seconds_left > 0:
        return None
    limit = seconds_text(_limit_inactivity(context))
    return JobResult("Failed", "ServerFailed", f"the server has shown no activity for {limit}, {_HANG_REMEDY}")


def _seconds_until_hang(context: Context, memory: PersistedState, ready: State) -> float | None:
    """Return the seconds until the server counts as hung, 0 or less once it does; None while it is not judged."""
    job = context.seen.run(memory.server.run)
    if job is None or memory.running_at is None or memory.waiting_since is not None:
        return None
    may_train_unseen = ready.status == TRUE and not has_reported(context, memory)
    waits_for_disk = any(each["type"] == "DiskFull" for each in context.progress.get("conditions") or ())
    active_at = moment(context.progress.get("lastActivityTime"))
    if may_train_unseen or waits_for_disk or active_at is None:
        return None
    quiet_seconds = _count_seconds_since(context, active_at, job.started_at, _find_change(context, "ServerReady", TRUE))
    # An operator that has been down sees old reports first, so the stall must have been shown for a while.
    stalled_seconds = _count_seconds_since(context, _find_change(context, "Progressing", FALSE))
    return max(_limit_inactivity(context) - quiet_seconds, ROUND_SLACK_SECONDS - stalled_seconds)


def _limit_inactivity(context: Context) -> float:
    delivery_seconds = context.spec.delivery_seconds if context.reported_state == "Complete" else 0
    return context.round_seconds + delivery_seconds + 2 * ROUND_SLACK_SECONDS


def _count_seconds_since(context: Context, *times: datetime | None) -> float:
    """Return the seconds since the latest of the times that are known, 0 if none is."""
    return (context.now - max(filter(None, times), default=context.now)).total_seconds()


def schedule_check(context: Context, memory: PersistedState, ready: State) -> float | None:
    """Return the seconds until a report, a round or any activity may be overdue, None if none is awaited."""
    delays = [_seconds_until_hang(context, memory, ready)]
    if ready.status == TRUE:
        delays.append(_seconds_until_round_is_overdue(context, memory))
        delays.append(None if has_reported(context, memory) else REPORT_TIMEOUT_SECONDS)
    return min((seconds for seconds in delays if seconds is not None and seconds > 0), default=None)


def has_reported(context: Context, memory: PersistedState) -> bool:
    """Return whether a server has sent a report for this attempt."""
    if not context.progress:
        return False
    return int(context.progress.get("attempt") or memory.attempt) == memory.attempt


def _is_report_overdue(context: Context) -> bool:
    """Return whether the server has been ready for long enough to have sent its first report."""
    since = _find_change(context, "ServerReady", TRUE)
    return since is not None and (context.now - since).total_seconds() >= REPORT_TIMEOUT_SECONDS


def _seconds_until_round_is_overdue(context: Context, memory: PersistedState) -> float | None:
    """Return the seconds that the next round has left, negative afterwards; None if no round is expected.

    They count from the previous round, the first report, or the server's readiness after a restart or suspension,
    whichever is latest.
    """
    if context.reported_state != "Running" or memory.waiting_since is not None:
        return None
    last_round_at = moment(context.progress.get("lastRoundTime"))
    elapsed = _count_seconds_since(
        context, memory.running_at, last_round_at, _find_change(context, "ServerReady", TRUE)
    )
    return context.round_seconds - elapsed + ROUND_SLACK_SECONDS


def _find_change(context: Context, kind: str, status: str) -> datetime | None:
    """Return when a condition of the job got a status, None if it has another."""
    for condition in context.status.get("conditions") or ():
        if condition["type"] == kind and condition["status"] == status:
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
