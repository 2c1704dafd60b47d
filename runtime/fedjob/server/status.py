"""Status and history of a job: status.json while it runs, and a line of history.jsonl for each round."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import islice

from ..api import Best, StopWhen
from ..api.endings import AFTER_LAST_ROUND
from ..api.limits import MATRIX_METRICS, STATUS_CELLS, STATUS_METRICS, STATUS_SITE_METRICS
from ..base.failure import Values
from ..base.text.absences import root_cause
from ..model.task_kinds import EVALUATE, SUBMIT
from ..privacy import attempt_settings
from ..privacy.differential_privacy.server.spent_epsilon import SpentEpsilon
from ..telemetry import coverage, metric_basis, participation
from ..telemetry.contribution import Contributions
from ..telemetry.events import (
    BestPublished,
    Event,
    ExternallyValidated,
    JobEnded,
    ModelPublished,
    RoundCompleted,
    RoundsStarted,
)
from ..telemetry.own_weights import OwnWeights
from ..telemetry.records import (
    Basis,
    BestModel,
    Cell,
    Evaluation,
    ExternalScore,
    FinalModel,
    JobRef,
    JobState,
    JobWarning,
    Metrics,
    Missing,
    Participation,
    PrivacyStatus,
    Progress,
    RoundRecord,
    SiteRound,
    SiteStatus,
    Status,
    Traffic,
    last_rows,
)
from ..workflows.ranking import Ranking
from .rounds.coordinator import Coordinator


@dataclass
class JobProgress:
    """Progress of the job, besides what the coordinator knows."""

    job: JobRef
    total_rounds: int
    completed_rounds: int = 0
    state: JobState = "Starting"
    reason: str = ""
    message: str = ""
    values: Values = field(default_factory=dict)  # of the job's failure
    metrics: dict[str, float] = field(default_factory=dict)
    metric_sites: dict[str, int] = field(default_factory=dict)  # number of sites behind each of `metrics`
    bases: dict[str, Basis] = field(default_factory=dict)  # of `metrics`
    own_weights: OwnWeights = field(default_factory=OwnWeights)
    updates: dict[str, SiteRound] = field(default_factory=dict)  # of the last training round of each site
    site_metrics: dict[str, Metrics] = field(default_factory=dict)  # the newest in the history, by site
    round_seconds: list[float] = field(default_factory=list)
    rankings: list[Ranking] = field(default_factory=list)  # by the metrics of `stopWhen` and `model.best`
    bytes_before: tuple[int, int] = (0, 0)  # in and out, by earlier server processes
    sent_before: dict[str, int] = field(default_factory=dict)  # bytes by site, to earlier server processes
    model: FinalModel = field(default_factory=FinalModel)
    best: BestModel | None = None
    unscored: tuple[Missing, ...] = ()  # sites that did not evaluate the final model
    newest: RoundRecord | None = None  # of the history
    missing_cells: int = 0  # of a cross-site evaluation
    evaluation: Evaluation | None = None  # by this server process, once complete
    external: tuple[ExternalScore, ...] = ()
    external_pooled: tuple[ExternalScore, ...] = ()
    recalled_rounds: int = 0  # completed by earlier server processes
    contributors: int = 0  # sites in the last completed round
    participation: dict[str, Participation] = field(default_factory=dict)  # by site, from its first task on
    contributions: Contributions = field(default_factory=Contributions)
    spent: SpentEpsilon | None = None
    earlier_privacy: attempt_settings.Settings = field(default_factory=dict)  # of earlier attempts
    privacy_changes: tuple[str, ...] = ()  # see `Status`
    script_logs: dict[str, str] = field(default_factory=dict)  # by site; see `SiteStatus`

    def apply(self, event: Event) -> None:
        """Follow an event."""
        match event:
            case RoundsStarted():
                self.state = "Running"
            case RoundCompleted(record):
                self._complete(record)
                if record.kind == "Evaluate":
                    shown = tuple(map(_shorten_cell, last_rows(record.details.matrix, STATUS_CELLS.value)))
                    left_out = len(record.details.matrix) - len(shown)
                    self.evaluation = Evaluation(True, len(record.contributors), record.seconds, shown, left_out)
            case ModelPublished(model):
                self.model = model
            case BestPublished(best):
                self.best = best
            case ExternallyValidated(scores, pooled):
                self.external = scores
                self.external_pooled = pooled
            case JobEnded():
                self.state = event.state
                self.reason = event.reason
                self.message = event.message
                self.values = event.values

    def recall(self, history: Sequence[RoundRecord]) -> None:
        """Restore what earlier server processes have recorded."""
        for record in history:
            self._complete(record)
            self.bytes_before = (self.bytes_before[0] + record.bytes_in, self.bytes_before[1] + record.bytes_out)
            for name, site in record.sites.items():
                self.sent_before[name] = self.sent_before.get(name, 0) + site.bytes_up

    def _complete(self, record: RoundRecord) -> None:
        self.newest = record
        self.contributions.add(record)
        if self.spent:
            self.spent.add(record)
        self.metrics = dict(record.metrics) or self.metrics
        self.metric_sites = {name: len(s) for name, s in coverage.metric_sites(record).items()} or self.metric_sites
        self.bases = metric_basis.find_bases(record, self.updates) or self.bases
        if any(site.keeps_tensors for site in record.sites.values()):
            self.own_weights = replace(self.own_weights, has_further_tensors=True)
        self.site_metrics |= {name: site.metrics for name, site in record.sites.items() if site.metrics}
        self.unscored = record.missing if record.kind == "Evaluate" else ()
        self.missing_cells = sum(not cell.metrics for cell in record.details.matrix)
        if record.kind == "Train":
            self.updates |= record.sites
            self.round_seconds.append(record.seconds)
            self.rankings = [ranking.after(record) for ranking in self.rankings]
            self.contributors = len(record.contributors)
            self.completed_rounds = record.round + 1
            self.participation = participation.after(self.participation, record)

    @property
    def have_scripts_ended(self) -> bool:
        """Whether no site has evaluated the final model, because every script ended after its last round."""
        if not self.unscored or self.newest is None or self.newest.contributors:
            return False
        return all(each.cause is not None and each.cause.reason == AFTER_LAST_ROUND.reason for each in self.unscored)

    @property
    def lacks_final_score(self) -> bool:
        """Whether the training is over, and `metrics` are those of an earlier model than its result."""
        is_evaluated = self.newest is not None and self.newest.kind == "Evaluate"
        is_over = is_evaluated or self.state == "Complete" or self.model != FinalModel()
        return is_over and coverage.lacks_final_score(self.newest, has_model=bool(self.model.digest))

    @property
    def trained_rounds(self) -> int:
        """Number of training rounds in the history."""
        return len(self.round_seconds)

    def ranking(self, rule: Best | StopWhen) -> Ranking:
        """Return the ranking of the training rounds by the metric of one of the job's rules."""
        return next(each for each in self.rankings if (each.metric, each.goal) == (rule.metric, rule.goal))


def status(progress: JobProgress, coordinator: Coordinator) -> Status:
    """Return the job's current status."""
    now = time.monotonic()
    last = progress.round_seconds[-1] if progress.round_seconds else 0.0
    details = progress.contributions.last
    earlier_in, earlier_out = progress.bytes_before
    warnings, warnings_left_out = coordinator.warnings.shown()
    training = set(coordinator.clients)
    metrics = {} if progress.lacks_final_score else progress.metrics
    found = Status(
        job=progress.job,
        state=progress.state,
        reason=progress.reason,
        message=progress.message,
        conditions=coordinator.list_conditions(),
        progress=Progress(
            current_round=min(coordinator.round, max(progress.total_rounds - 1, 0)),
            completed_rounds=progress.completed_rounds,
            recalled_rounds=progress.recalled_rounds,
            contributors=progress.contributors,
            leader=details.leader,
            term=details.term,
            order=details.order,
            total_rounds=progress.total_rounds,
            round_elapsed_seconds=round(coordinator.round_seconds(), 2),
            last_round_seconds=last,
            eta_seconds=_eta_seconds(progress, coordinator),
        ),
        bytes=Traffic(earlier_in + coordinator.bytes_in, earlier_out + coordinator.bytes_out),
        metrics=dict(list(metrics.items())[: STATUS_METRICS.value]),
        metric_sites={
            name: count
            for name, count in list(progress.metric_sites.items())[: STATUS_METRICS.value]
            if count < len(coordinator.clients) and name in metrics
        },
        metrics_left_out=max(len(metrics) - STATUS_METRICS.value, 0),
        sites=tuple(
            SiteStatus(
                name=s.name,
                state=s.shown(now),
                done_bytes=s.done_bytes,
                total_bytes=s.total_bytes,
                bytes_sent=progress.sent_before.get(s.name, 0) + s.bytes_sent,
                examples=s.examples,
                metrics=select_metrics(s.metrics or progress.site_metrics.get(s.name, {}), progress.metrics),
                message=s.message,
                cause=root_cause(s.why) if s.why else None,
                rounds=progress.participation.get(s.name, Participation()),
                contribution=progress.contributions.of(s.name),
                script_log=progress.script_logs.get(s.name, ""),
                evaluate_only=s.name not in training,
            )
            for s in coordinator.sites()
        ),
        model=progress.model,
        initial_model=coordinator.record.origin,
        best=progress.best,
        updated_at=time.time(),
        evaluation=progress.evaluation or _open_evaluation(progress, coordinator),
        external=_shorten_external(progress.external, progress.state),
        external_pooled=_shorten_external(progress.external_pooled, progress.state),
        warnings=warnings,
        warnings_left_out=warnings_left_out,
        accepted={str(entry): entry.describe_effect() for entry in coordinator.limits.accept},
        privacy=_privacy(progress, warnings, warnings_left_out),
        privacy_changes=progress.privacy_changes,
        kept=progress.own_weights.kind,
    )
    known = (name for name in found.metrics if name in progress.bases)
    return replace(found, bases={name: metric_basis.qualify(progress.bases[name], found) for name in known})


def _shorten_cell(cell: Cell) -> Cell:
    return replace(cell, metrics=dict(islice(cell.metrics.items(), MATRIX_METRICS.value)))


def _shorten_external(scores: tuple[ExternalScore, ...], state: JobState) -> tuple[ExternalScore, ...]:
    """Leave out the tables, which can have 300 KB for each site, while the status is still rewritten and polled."""
    return tuple(replace(score, scores=()) for score in scores) if state == "Running" else scores


def _privacy(progress: JobProgress, warnings: Sequence[JobWarning], left_out: int) -> PrivacyStatus | None:
    if progress.spent is None:
        return None
    complete = progress.state == "Complete"
    return progress.spent.status(warnings, left_out, complete=complete, earlier=progress.earlier_privacy)


def _open_evaluation(progress: JobProgress, coordinator: Coordinator) -> Evaluation | None:
    if progress.external or coordinator.last_task().kind not in (EVALUATE.name, SUBMIT.name):
        return None
    return Evaluation(seconds=round(coordinator.round_seconds(), 2))


def _eta_seconds(progress: JobProgress, coordinator: Coordinator) -> float | None:
    """Estimate how long the remaining rounds take, from the last five; None if there is no estimate.

    There is none during the final evaluation, which has no precedent, and in a last round that takes longer
    than the others.
    """
    left, recent = progress.total_rounds - progress.completed_rounds, progress.round_seconds[-5:]
    if progress.state != "Running" or not recent or left <= 0 or progress.model != FinalModel():
        return None
    mean = sum(recent) / len(recent)
    running = coordinator.round >= progress.completed_rounds  # else the coordinator is still at the completed round
    seconds = (left - 1) * mean + max(mean - (coordinator.round_seconds() if running else 0.0), 0.0)
    return seconds or None


def select_metrics(own: Metrics, shared: Metrics, most: int = STATUS_SITE_METRICS.value) -> Metrics:
    """Select the metrics of a site that a status shows: first those that most sites sent."""
    names = [*(name for name in shared if name in own), *(name for name in own if name not in shared)]
    return {name: own[name] for name in names[:most]}
