"""The deadlines of a job, by the operator's clock.  PURE

The server enforces them too; the operator covers the servers that cannot.
"""

from __future__ import annotations

from fedjob.api.result import JobResult

from ..common.conditions import TRUE, State
from . import liveness
from .context import Context
from .persisted import PersistedState


def find_failure(context: Context, memory: PersistedState, ready: State) -> JobResult | None:
    """Return the failure of a job that has exceeded a deadline. ready: the condition ServerReady."""
    spec = context.spec
    elapsed = memory.active_seconds(context.now)
    starts_late = memory.running_at is None and elapsed >= spec.start_seconds
    # A server that is ready but has not reported may be training, and ends by itself if it does not start in time.
    may_be_training = ready.status == TRUE and not liveness.has_reported(context, memory)
    if starts_late and not may_be_training:
        why = f"not running after {spec.start_seconds} s (spec.startDeadlineSeconds)"
        return JobResult("Failed", "StartDeadlineExceeded", why)
    limit = _seconds_to_finish(context)
    if limit is not None and elapsed >= limit + _seconds_to_deliver(context):
        why = f"not finished after {limit} s (spec.startDeadlineSeconds + spec.activeDeadlineSeconds)"
        return JobResult("Failed", "DeadlineExceeded", why)
    return None


def schedule_check(context: Context, memory: PersistedState) -> float | None:
    """Return the seconds until the next deadline, None without one, and while a wait for sites pauses the clock."""
    if memory.waiting_since is not None:
        return None
    elapsed = memory.active_seconds(context.now)
    if memory.running_at is None and elapsed < context.spec.start_seconds:
        return context.spec.start_seconds - elapsed
    limit = _seconds_to_finish(context)
    return None if limit is None else limit + _seconds_to_deliver(context) - elapsed


def _seconds_to_finish(context: Context) -> int | None:
    """Return the time that the job has from its start to its result, None if its author sets no limit."""
    active_seconds = context.spec.active_deadline_seconds
    return None if active_seconds is None else context.spec.start_seconds + active_seconds


def _seconds_to_deliver(context: Context) -> float:
    """Return the time beyond the deadline that the server of a complete job has, to give sites the final model."""
    if context.reported_state != "Complete":
        return 0.0
    return context.spec.delivery_seconds + liveness.ROUND_SLACK_SECONDS
