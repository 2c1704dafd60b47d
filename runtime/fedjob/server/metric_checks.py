"""The failure of a job whose sites do not report the metric of `stopWhen` or `model.best`."""

from __future__ import annotations

from ..telemetry.records import RoundRecord
from ..workflows import unreported_metrics
from .job_run import JobRun


def check_round(run: JobRun, record: RoundRecord) -> None:
    """Raise JobFailed if the open round shows that such a metric is not going to come."""
    if record.kind != "Train" or run.protections.may_repeat_results(record.round):
        return
    for metric in _list_unscored(run):
        run.coordinator.require_accepted(*unreported_metrics.check_round(run.spec, metric, record))


def check_end(run: JobRun) -> None:
    """Raise JobFailed if neither a round nor the final evaluation had such a metric."""
    progress = run.progress
    for metric in _list_unscored(run):
        if metric not in progress.metrics:
            defect = unreported_metrics.describe(run.spec, metric, progress.metrics, progress.completed_rounds)
            run.coordinator.require_accepted(defect)


def _list_unscored(run: JobRun) -> list[str]:
    return [ranking.metric for ranking in run.progress.rankings if ranking.best is None]
