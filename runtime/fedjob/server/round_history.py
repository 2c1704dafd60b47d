"""A round's line in the history, and the checks that go with it."""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass, replace

from ..api.limits import SUMMARY_VALUES
from ..base.text.formatting import round_text
from ..telemetry.events import RoundCompleted
from ..telemetry.records import RoundKind, RoundRecord
from ..telemetry.warnings import SCORES_INCOMPLETE
from ..workflows.algorithm import State
from ..workflows.scored_sites import SiteList
from . import buffer_checks, held_models, metric_checks
from .job_run import JobRun
from .rounds.coordinator import Coordinator
from .rounds.record import round_record

log = logging.getLogger("fedjob.server")


@dataclass(frozen=True)
class RoundStart:
    """The monotonic time and the server's traffic when a round began."""

    at: float
    bytes_in: int
    bytes_out: int

    @classmethod
    def now(cls, coordinator: Coordinator) -> RoundStart:
        """Return the start of a round that begins at this moment."""
        return cls(time.monotonic(), coordinator.bytes_in, coordinator.bytes_out)


def append_history(run: JobRun, state: State, kind: RoundKind, start: RoundStart, trained_at: float) -> None:
    """Append the round that has led to `state` to the history, once its model is written.

    trained_at: when the round had its last result; monotonic.
    """
    traffic = (run.coordinator.bytes_in - start.bytes_in, run.coordinator.bytes_out - start.bytes_out)
    phases = {"train": trained_at - start.at, "aggregate": time.monotonic() - trained_at}
    record = round_record(run.coordinator, state.round - 1, kind, phases, traffic, held_models.model_digest(state))
    run.coordinator.metric_weights.follow([record])
    record = _add_site_data(run, record)
    record = _put_named_metrics_first(run, record)
    if not _can_time_sites(run):
        record = replace(record, sites={name: replace(part, activities={}) for name, part in record.sites.items()})

    buffer_checks.check_round(run.coordinator, run.spec, state.model, record)
    metric_checks.check_round(run, record)
    _warn_if_scored_sites_changed(run, record)
    run.emit(RoundCompleted(record))
    log.info(
        "%s complete: %d results, %d missing, %.2f s",
        round_text(record.round, record.kind),
        len(record.contributors),
        len(record.missing),
        record.seconds,
    )


def preview_record(run: JobRun, number: int, kind: RoundKind) -> RoundRecord:
    """Return the record of the open round before its model is written: without times, traffic and digest."""
    record = round_record(run.coordinator, number, kind, phases={}, traffic=(0, 0), digest="")
    return _add_site_data(run, record)


def _can_time_sites(run: JobRun) -> bool:
    """Return whether sites train from a download to an upload, without waiting for each other or for a core."""
    traits = run.spec.workflow.traits
    shares_cores = run.config.slowdown > 1
    return not (traits.models_stay_at_sites or traits.runs_user_code or shares_cores)


def _add_site_data(run: JobRun, record: RoundRecord) -> RoundRecord:
    """Return a record with what the job says about its sites."""
    sites = run.site_data()
    named = {name: each for name, each in sites.items() if (each.data or each.data_version) and name in record.sites}
    return replace(record, data=named, job_sites_digest=SiteList.of(sites).digest)


def _put_named_metrics_first(run: JobRun, record: RoundRecord) -> RoundRecord:
    """Keep the metrics that the job names within the views that show only the first ones."""
    if len(record.metrics) <= SUMMARY_VALUES.value:
        return record
    named = {ranking.metric for ranking in run.progress.rankings}
    first = {name: value for name, value in record.metrics.items() if name in named}
    return replace(record, metrics={**first, **record.metrics})


def _warn_if_scored_sites_changed(run: JobRun, record: RoundRecord) -> None:
    """Warn if a round restarts the comparison of scores, unless that drops only the score of the initial model."""
    for ranking in run.progress.rankings:
        change = ranking.sites_in(record).change
        if change and record.round > 1:
            effect = f"earlier values of {ranking.metric} no longer count for the best model or early stopping"
            run.coordinator.warn(SCORES_INCOMPLETE, f"{round_text(record.round)}: {change}; {effect}")
