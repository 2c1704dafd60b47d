"""One server process's work on a job: what its steps share, and what follows from its configuration."""

from __future__ import annotations

import math
from dataclasses import dataclass

from ..algorithms import algorithm_for
from ..api import JobSpec
from ..api.config import ServerConfig, exchanged
from ..api.v1alpha1.workflows.overlap import overlaps
from ..errors import JobFailed
from ..model.task_kinds import FOR_SCRIPTS, TaskKind
from ..telemetry.counters import ServerCounters
from ..telemetry.events import Emit, history_file, to_all, values_file
from ..telemetry.own_weights import find_own_weights
from ..telemetry.records import HISTORY_FILE, METRICS_FILE, STATISTICS_FILE, JobRef, SiteData
from ..telemetry.warnings import DEADLINE_TOO_SHORT
from ..workflows.algorithm import AnyAlgorithm
from ..workflows.ranking import Ranking
from .protections import Protections, protect_algorithm
from .rounds.coordinator import Coordinator
from .rounds.limits import Limits
from .statistics_file import statistics_file
from .status import JobProgress


@dataclass(frozen=True)
class JobRun:
    """One server process's work on a job.

    emit: takes what happens. `progress`, `counters` and the files of the run follow it.
    """

    config: ServerConfig
    coordinator: Coordinator
    progress: JobProgress
    counters: ServerCounters
    protections: Protections
    emit: Emit

    @property
    def spec(self) -> JobSpec:
        """The job's spec."""
        return self.config.job.spec

    def site_data(self) -> dict[str, SiteData]:
        """Return what the job says about the data of each site that trains."""
        return {site.name: SiteData(site.data, site.rows_version) for site in self.spec.training_sites}


def new_run(config: ServerConfig, coordinator: Coordinator) -> JobRun:
    """Return a run with nothing done yet."""
    spec = config.job.spec
    job = JobRef(config.job.metadata.name, config.uid, config.attempt)
    progress = JobProgress(job, spec.workflow.rounds, rankings=_new_rankings(spec), own_weights=find_own_weights(spec))
    protections = Protections(config, coordinator, progress)
    protections.load_earlier_attempts()
    coordinator.warnings.withdraw(DEADLINE_TOO_SHORT)  # the deadline may have been edited
    counters = ServerCounters()
    emit = to_all(
        statistics_file(config.run / STATISTICS_FILE),
        history_file(config.run / HISTORY_FILE),
        values_file(config.run / METRICS_FILE),
        counters.apply,
        progress.apply,
    )
    return JobRun(config, coordinator, progress, counters, protections, emit)


def _new_rankings(spec: JobSpec) -> list[Ranking]:
    """Return one ranking for each metric and goal by which the job stops or chooses its best model."""
    rules = [rule for rule in (spec.workflow.stop_when, spec.best) if rule]
    criteria = dict.fromkeys((rule.metric, rule.goal) for rule in rules)
    return [Ranking(metric, goal) for metric, goal in criteria]


def algorithm_of(config: ServerConfig) -> AnyAlgorithm:
    """Return the algorithm of the job's workflow. Raises JobFailed if it is the user's own, and invalid."""
    spec = config.job.spec
    files = (config.workflow_siblings or spec.trainer.files) if config.workflow_code else {}
    algorithm = algorithm_for(spec.workflow.model_dump(), config.workflow_code, files.get)
    return protect_algorithm(algorithm, config)


def task_kinds_of(config: ServerConfig) -> dict[str, TaskKind]:
    """Return the kinds of tasks that the job's workflow has."""
    try:
        return dict(algorithm_of(config).task_kinds)
    except JobFailed:  # `conclude` gets the same error, and tells the sites and the hub
        return FOR_SCRIPTS


def limits_of(spec: JobSpec) -> Limits:
    """Return what a job allows its rounds and results."""
    policy = spec.failure_policy
    return Limits(
        rounds=spec.workflow.rounds,
        round_seconds=spec.workflow.round_timeout_seconds,
        wait_seconds=policy.quorum_timeout_seconds if policy.on_quorum_lost == "Wait" else 0.0,
        site_lost_seconds=policy.site_lost_seconds,
        start_seconds=spec.start_seconds,
        active_seconds=spec.active_deadline_seconds or math.inf,
        needs_every_site=spec.needs_every_site,
        allows_skips=spec.workflow.traits.starts_from_model or spec.workflow.traits.runs_user_code,
        params_type=exchanged(spec.model.exchange, spec.privacy)["params_type"],
        int8_diff=exchanged(spec.model.exchange)["int8_diff"],
        wire_dtype=spec.model.exchange.dtype,
        rounds_stochastically=spec.rounds_stochastically,
        max_bytes=spec.model.exchange.max_size,
        clip=spec.model.exchange.clip,
        max_examples=spec.workflow.max_examples,
        verifies_replay=spec.workflow.traits.runs_user_code,
        accept=spec.accept or (),
        best_metric=spec.best.metric if spec.best else "",
        operating_point=spec.model.operating_point,
        overlaps=overlaps(spec.workflow),
    )
