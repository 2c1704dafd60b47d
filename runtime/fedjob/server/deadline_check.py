"""The warning that a job cannot complete its rounds before its author's deadline."""

from __future__ import annotations

from collections.abc import Sequence

from ..base.text.formatting import plural, seconds_text
from ..telemetry.warnings import DEADLINE_TOO_SHORT
from .job_run import JobRun

_RECENT_ROUNDS = 5
_LEAST_ROUNDS = 2  # the first one includes the start of the scripts


def check(run: JobRun) -> None:
    """Warn once the rounds so far show it, and withdraw the warning when they no longer do."""
    progress, warnings = run.progress, run.coordinator.warnings
    rounds_left = progress.total_rounds - progress.completed_rounds
    seconds_left = run.coordinator.limits.active_seconds - run.coordinator.running_seconds()
    seconds_needed = rounds_left * _estimate_round_seconds(progress.round_seconds)
    if seconds_needed <= max(seconds_left, 0.0):
        warnings.withdraw(DEADLINE_TOO_SHORT)
    elif not warnings.has(DEADLINE_TOO_SHORT):
        need = f"the remaining {plural(rounds_left, 'round')} will take at least {seconds_text(seconds_needed)}"
        limit = f"spec.activeDeadlineSeconds leaves {seconds_text(max(seconds_left, 0.0))}"
        warnings.add(DEADLINE_TOO_SHORT, f"{need}, and {limit}; raise or remove it")
    warnings.save()


def _estimate_round_seconds(durations: Sequence[float]) -> float:
    """Return the fastest recent round, so that one outage causes no warning; 0 if there are too few."""
    return min(durations[-_RECENT_ROUNDS:]) if len(durations) >= _LEAST_ROUNDS else 0.0
