"""Results of a run: the files of a run folder, joined per site, for the final table and the report."""

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from fedjob.api import JobSpec
from fedjob.api.v1alpha1.traits import Schedule
from fedjob.base.text.formatting import names_text, round_text
from fedjob.jobfile import JobFileError
from fedjob.jobfile.load import load_stored
from fedjob.results.report import external, score_metrics
from fedjob.telemetry import coverage, missing_sites
from fedjob.telemetry.contribution import has_example_counts, summed
from fedjob.telemetry.missing_sites import MissingSite
from fedjob.telemetry.own_weights import OwnWeights, find_own_weights, qualify_model
from fedjob.telemetry.records import (
    HISTORY_FILE,
    METRICS_FILE,
    STATUS_FILE,
    Cell,
    Comparison,
    Contribution,
    Difference,
    Estimates,
    FeatureStatistics,
    JobRef,
    LoggedValue,
    Metrics,
    RoundRecord,
    ScoreRow,
    SiteRound,
    SiteStatus,
    Status,
    Table,
    read_history,
    read_metrics,
    read_status,
)
from fedjob.telemetry.site_time import SiteTime
from fedjob.telemetry.table_csv import SCORES_FILE, TABLES_FILE
from fedjob.telemetry.warnings import MODEL_NOT_LOADED

# Reasons for which a site sent no result. Every other reason means that its result was refused.
_SENT_NOTHING = frozenset({"PeerLost", "DeadlineExceeded", "Declined"})
IN_TROUBLE = frozenset({"Lost", "Refused", "Declined"})  # states of a site
ALL_SITES = "all sites"  # no site can have this name
ESTIMATES = "the sites' estimates of the global model"
UPDATES = "each site's model after its local training"
_OWN_WEIGHTS = "the weights that each script held, which may not be the job's"
_ROUNDS_THEN_SITES = re.compile(r"( of [\d,]+ rounds?); .*")  # the end of a complete job's message


@dataclass(frozen=True)
class Travel:
    """Traffic of a site in bytes, both ways over its rounds, and what `model.exchange` saved of it.

    moved: transferred. dtype: saved by the wire dtype of included tensors, and by int8 updates.
    include: saved by excluded tensors. int8: the part of dtype that int8 updates saved. deltas: saved by lossless deltas.
    """

    rounds: int = 0
    moved: int = 0
    dtype: int = 0
    include: int = 0
    int8: int = 0
    deltas: int = 0

    @property
    def plain(self) -> int:
        """Traffic without lossless deltas."""
        return self.moved + self.deltas

    @property
    def whole(self) -> int:
        """Traffic without `model.exchange`: all tensors, each in its own dtype, uncompressed."""
        return self.plain + self.dtype + self.include

    @property
    def share(self) -> float:
        """Share of `whole` that was transferred, 0 to 1."""
        return self.moved / self.whole if self.whole else 1.0

    def __add__(self, other: Travel) -> Travel:
        dtype, include = self.dtype + other.dtype, self.include + other.include
        int8, deltas = self.int8 + other.int8, self.deltas + other.deltas
        return Travel(max(self.rounds, other.rounds), self.moved + other.moved, dtype, include, int8, deltas)


@dataclass(frozen=True)
class SiteOutcome:
    """Results of one site over the whole run.

    examples: number of training examples in its last update, 0 without one. contributed: number of rounds with its
    update. missed: reason -> number of rounds. metrics: of the newest global model that it scored. logged: last value
    of each key. removed: the job no longer has the site.
    """

    status: SiteStatus
    examples: float = 0.0
    contributed: int = 0
    missed: Mapping[str, int] = field(default_factory=dict)
    metrics: Metrics = field(default_factory=dict)
    logged: Metrics = field(default_factory=dict)
    bytes_down: int = 0
    bytes_up: int = 0
    seconds: float = 0.0
    travel: Travel = Travel()
    contribution: Contribution = field(default_factory=Contribution)
    removed: bool = False
    time: SiteTime = field(default_factory=SiteTime)

    @property
    def name(self) -> str:
        """Name of the site."""
        return self.status.name

    @property
    def state(self) -> str:
        """State of the site, which may be "Removed"."""
        return "Removed" if self.removed else self.status.state

    @property
    def asked(self) -> int:
        """Number of rounds in which the site had a task."""
        return self.contributed + sum(self.missed.values())

    @property
    def in_trouble(self) -> bool:
        """Whether the site has missed a round, has restarted, or is lost or without a result now."""
        return bool(self.missed or self.status.restarts) or self.status.state in IN_TROUBLE

    @property
    def refused(self) -> int:
        """Number of rounds in which the site's update was refused."""
        return sum(count for reason, count in self.missed.items() if reason not in _SENT_NOTHING)


@dataclass(frozen=True)
class Outcome:
    """Results of a whole run. rounds: the Train records, oldest first. evaluation: the last Evaluate record.

    spec: of the job; None if the run folder does not show it.
    """

    status: Status
    rounds: tuple[RoundRecord, ...]
    evaluation: RoundRecord | None
    logged: tuple[LoggedValue, ...]
    sites: tuple[SiteOutcome, ...]
    spec: JobSpec | None = None

    @property
    def own_weights(self) -> OwnWeights:
        """What the sites keep to themselves."""
        stated = find_own_weights(self.spec) if self.spec else OwnWeights()
        return replace(stated, has_further_tensors=self.status.kept == "ScriptState")

    @property
    def schedule(self) -> Schedule:
        """That of the job's workflow, as far as the run folder shows it."""
        return self.spec.workflow.traits.schedule if self.spec else Schedule.SYNCHRONOUS

    @property
    def only_evaluates(self) -> bool:
        """Whether the job scores its initial model instead of training."""
        if self.spec:
            return self.spec.workflow.only_evaluates
        return self.status.initial_model is not None and not (self.total_rounds or self.matrix)

    @property
    def final_name(self) -> str:
        """The adjective for the model that the job ends with."""
        return "initial" if self.only_evaluates else "final"

    @property
    def scores_file(self) -> str:
        """The name of the file with the table of scores. Programs that read a workflow's tables expect no other."""
        return SCORES_FILE if self.published_tables else TABLES_FILE

    @property
    def records(self) -> tuple[RoundRecord, ...]:
        """All records, the evaluation last."""
        return self.rounds + ((self.evaluation,) if self.evaluation else ())

    @property
    def matrix(self) -> tuple[Cell, ...]:
        """The cells of a cross-site evaluation, if any."""
        return self.evaluation.details.matrix if self.evaluation else ()

    @property
    def statistics(self) -> tuple[FeatureStatistics, ...]:
        """The newest federated statistics, if any."""
        return self.rounds[-1].details.statistics if self.rounds else ()

    @property
    def tables(self) -> tuple[Table, ...]:
        """The newest tables that the workflow has published, and that of the external validation."""
        published = self.published_tables
        if not self.status.external:
            return published
        return (*published, external.tabulate(self.status.external, self.final_name))

    @property
    def tables_beside_scores(self) -> tuple[Table, ...]:
        """`shown_tables` for a view that has the tables of scores too, whose figures they do not repeat."""
        published = self.shown_tables[: len(self.published_tables)]
        scores = self.status.external
        if not any(each.failure or score_metrics.select_others(each.metrics, each.scores) for each in scores):
            return published
        return (*published, external.tabulate_others(scores, self.final_name))

    @property
    def published_tables(self) -> tuple[Table, ...]:
        """The newest tables that the workflow has published."""
        return next((record.details.tables for record in reversed(self.rounds) if record.details.tables), ())

    @property
    def shown_tables(self) -> tuple[Table, ...]:
        """`tables` for a view that shows them below `estimates`, whose title they do not repeat."""
        return tuple(replace(t, title="Coefficients") if self.holds_coefficients(t) else t for t in self.tables)

    @property
    def estimates(self) -> Estimates | None:
        """The newest fitted statistical model, if any."""
        return next((record.details.estimates for record in reversed(self.rounds) if record.details.estimates), None)

    def holds_coefficients(self, table: Table) -> bool:
        """Return whether a table has the coefficients behind `estimates`."""
        return self.estimates is not None and table.title == self.estimates.title

    @property
    def is_analysis(self) -> bool:
        """Whether the run's results are statistics or tables instead of a trained model."""
        has_figures = bool(self.estimates or self.statistics or self.published_tables)
        return has_figures and not self.status.model.digest and not self.metrics

    @property
    def differences(self) -> Mapping[Difference, int]:
        """The gross differences between the sites' data, each with the first round that has found it."""
        found: dict[Difference, int] = {}
        for record in self.rounds:
            for difference in record.details.comparison.differences if record.details.comparison else ():
                found.setdefault(difference, record.round)
        return found

    @property
    def comparison(self) -> Comparison | None:
        """The newest comparison of the sites' data, if any."""
        return next((each.details.comparison for each in reversed(self.rounds) if each.details.comparison), None)

    @property
    def total_rounds(self) -> int:
        """Number of rounds that the job is to run."""
        return self.status.progress.total_rounds or len(self.rounds)

    def round_text(self, number: int) -> str:
        """Return a round in words, and so the final evaluation, which has the number after that of the last round."""
        final = self.evaluation.round if self.evaluation else self.status.progress.total_rounds
        return round_text(number, "Evaluate" if final and number >= final else "Train")

    @property
    def scoring(self) -> RoundRecord | None:
        """The newest record that has global scores."""
        return next((record for record in reversed(self.records) if record.metrics), None)

    @property
    def metrics(self) -> Metrics:
        """The newest global scores."""
        return self.scoring.metrics if self.scoring else self.status.metrics

    @property
    def lacks_final_score(self) -> bool:
        """Whether the run is complete, and `metrics` do not score its result."""
        last = self.records[-1] if self.records else None
        has_model = bool(self.status.model.digest)
        return self.status.state == "Complete" and coverage.lacks_final_score(last, has_model=has_model)

    @property
    def result_metrics(self) -> Metrics:
        """`metrics` for a reader that cannot be told which model they score: none if the final model has no score."""
        return {} if self.lacks_final_score else self.metrics

    @property
    def result_metric_sites(self) -> Mapping[str, tuple[str, ...]]:
        """The sites behind each of `result_metrics`."""
        return {} if self.lacks_final_score else self.metric_sites

    def select_result_metrics(self, site: SiteOutcome) -> Metrics:
        """Return a site's part in `result_metrics`: none if the run is complete, and they score an earlier model."""
        has_missed_evaluation = self.status.state == "Complete" and site.name in self.older_scores
        return {} if self.lacks_final_score or (self.evaluation and has_missed_evaluation) else site.metrics

    @property
    def metric_sites(self) -> Mapping[str, tuple[str, ...]]:
        """The sites behind each of `metrics`."""
        return coverage.metric_sites(self.scoring) if self.scoring else {}

    @property
    def metric_notes(self) -> list[str]:
        """Sentences on which of `metrics` are pooled and which are means, and on the sites and rows behind them."""
        if (record := self.scoring) is None:
            return []
        everyone = [*record.sites, *(missing.site for missing in record.missing)]
        if len(everyone) < self.job_sites(record):  # some had no task
            everyone = _distinct([*everyone, *(site.name for site in self.sites if not site.removed)])
        pooled = coverage.pooled_notes(record, everyone)
        return [*pooled, *coverage.mean_notes(record, self.rounds), *coverage.metric_notes(record, everyone)]

    @property
    def weight_notes(self) -> list[str]:
        """Sentences on weights that the sites' scores rest on, and that the model's file lacks."""
        has_external = any(score.metrics for score in self.status.external)
        return self.own_weights.describe(has_external=has_external) if self.metrics or has_external else []

    @property
    def missing_sites(self) -> list[MissingSite]:
        """The sites that the result lacks, in some or all rounds."""
        return missing_sites.find_in_records(self.status, self.records)

    def job_sites(self, record: RoundRecord) -> int:
        """Return the number of sites that the job had in a round."""
        return record.job_sites or len(self.sites)

    def has_warning(self, reason: str) -> bool:
        """Return whether the job has a warning with this reason."""
        return any(warning.reason == reason for warning in self.status.warnings)

    @property
    def has_weights(self) -> bool:
        """Whether the workflow records each site's share in the model."""
        return any(site.contribution.share is not None for site in self.sites)

    @property
    def may_score_own_weights(self) -> bool:
        """Whether the metrics may be of other weights than the job's."""
        return coverage.may_score_own_weights(self.status)

    @property
    def scores_updates(self) -> bool:
        """Whether a script has evaluated only after training in the last round with metrics."""
        scored = [record for record in self.rounds if record.metrics]
        return bool(scored) and any(part.scores_update for part in scored[-1].sites.values())

    @property
    def scored_model(self) -> str:
        """The model that `metrics` scores, in words."""
        if self.may_score_own_weights:
            return f"{_OWN_WEIGHTS} (see {MODEL_NOT_LOADED})"
        if self.scoring is None:
            return "the global model"
        if self.scoring.kind == "Evaluate":
            return "each site's own final model" if self.has_own_models else self.name_model(self.final_name)
        if self.scores_updates:
            return f"{UPDATES}, not the global model"
        model = ESTIMATES if self.scores_estimates else self.trained_model
        earlier = f"{model} at the start of {round_text(self.scoring.round)}"
        if self.schedule is Schedule.LOCKSTEP:
            earlier = f"the network while it trained in {round_text(self.scoring.round)}"
        earlier = qualify_model(earlier, self.own_weights.kind, self.own_weights.tensors)
        return f"{earlier}, not the final model" if self.lacks_final_score else earlier

    def name_model(self, adjective: str, *, is_external: bool = False) -> str:
        """Return in words what a site scores when it receives the final, the best or the initial model."""
        own = self.own_weights
        return qualify_model(f"the {adjective} model", own.kind, own.tensors, is_external=is_external)

    @property
    def has_own_models(self) -> bool:
        """Whether each site trains and scores a model of its own."""
        return any(record.details.own_models for record in self.rounds)

    @property
    def overlaps(self) -> bool:
        """Whether sites have trained from their estimates of the global model, and scored those."""
        return any(record.details.overlaps for record in self.rounds)

    @property
    def scores_estimates(self) -> bool:
        """Whether `metrics` scores the sites' estimates of the global model."""
        return self.scoring is not None and self.scoring.details.overlaps

    @property
    def total_label(self) -> str:
        """The label of `metrics` beside those of the sites."""
        return ALL_SITES if self.scores_estimates else "global"

    @property
    def trained_model(self) -> str:
        """The model that a site receives in a round, in words."""
        are_separate = self.has_own_models or self.schedule is Schedule.SEPARATE_MODELS
        return "each site's own model" if are_separate else "the global model"

    @property
    def older_scores(self) -> list[str]:
        """Sites whose newest scores are of an older model than `scored_model`, as they missed that round."""
        scoring = self.scoring
        if scoring is None:
            return []
        return [
            site.name
            for site in self.sites
            if site.metrics and not (site.name in scoring.sites and scoring.sites[site.name].metrics)
        ]

    @property
    def by_attention(self) -> list[SiteOutcome]:
        """The sites: first those in trouble, by the number of rounds that they have missed."""
        return sorted(self.sites, key=lambda site: (not site.in_trouble, -sum(site.missed.values())))

    @property
    def attention(self) -> str:
        """A sentence that counts the sites by their trouble."""
        causes = Counter(reason for site in self.sites for reason in site.missed)
        why = names_text([f"{count} {reason}" for reason, count in causes.most_common()])
        counts = [f"{sum(bool(site.missed) for site in self.sites)} missed rounds ({why})"] if causes else []
        states = Counter(site.state for site in self.sites if site.state in ("Lost", "Absent", "Removed"))
        counts += [f"{count} {state.lower()}" for state, count in states.items()]
        if restarted := sum(bool(site.status.restarts) for site in self.sites):
            counts.append(f"{restarted} restarted")
        return f"Of {len(self.sites)} sites, {names_text(counts, 5) or 'none missed a round'}."

    @property
    def metric_names(self) -> list[str]:
        """All metrics, those of the most sites first, so that many names of one site displace no common one."""
        return _by_sites(
            (name, site)
            for record in self.records
            for site, metrics in [("", record.metrics), *((s, part.metrics) for s, part in record.sites.items())]
            for name in metrics
        )

    @cached_property
    def charted_metrics(self) -> list[str]:
        """`metric_names` without the details of classes and subgroups, which the tables of scores have."""
        return self._omit_metrics(score_metrics.name_details(self._score_rows))

    @cached_property
    def leading_metrics(self) -> list[str]:
        """`metric_names` with only the leading figures of each outcome in the tables of scores."""
        return self._omit_metrics(score_metrics.name_minor(self._score_rows))

    @property
    def _score_rows(self) -> list[ScoreRow]:
        """The newest row of each class. An earlier round may have a class that the last one lacks."""
        rows = (row for record in self.records for row in record.details.scores if row.figures)
        return list({(row.task, row.name, row.measure, row.column): row for row in rows}.values())

    def _omit_metrics(self, names: set[str]) -> list[str]:
        """Return `metric_names` without these, except the one that has chosen the best model."""
        deciding = self.status.best.metric if self.status.best else None
        return [name for name in self.metric_names if name == deciding or name not in names]

    @property
    def logged_keys(self) -> list[str]:
        """All logged keys, those of the most sites first."""
        return _by_sites((value.key, value.site) for value in self.logged)

    @property
    def examples(self) -> float:
        """Number of examples of all sites."""
        return sum(site.examples for site in self.sites)

    @property
    def has_example_counts(self) -> bool:
        """Whether any site reports a number of examples other than the default, 1."""
        return has_example_counts(site.examples for site in self.sites)

    @property
    def weighting_note(self) -> str:
        """A sentence on how the sites with the default number of examples count; "" if there is nothing to say."""
        defaulting = [site.name for site in self.sites if site.examples == 1]
        if not defaulting:
            return ""
        # Under differential privacy the numbers come from the job file, not from the script.
        from_script = not (self.status.privacy and self.status.privacy.unit)
        if self.has_example_counts:
            note = f"num_examples is 1 at {names_text(defaulting)}; that is the default if a script does not set it."
            return note if from_script else ""
        if len(defaulting) == 1 or not all(map(_has_equal_weights, self.rounds)):
            return ""
        return "Sites count equally in each round" + (
            ": num_examples is 1, its default, at every site." if from_script else "."
        )

    @property
    def travel(self) -> Travel:
        """Traffic of all sites."""
        return sum((site.travel for site in self.sites), Travel())

    @property
    def seconds(self) -> float:
        """Duration of all rounds, without start-up and rounds that a crash discarded."""
        return sum(record.seconds for record in self.records)

    @property
    def bytes_in(self) -> int:
        """Bytes from the sites to the server."""
        return self.status.bytes.in_ or sum(record.bytes_in for record in self.records)

    @property
    def bytes_out(self) -> int:
        """Bytes from the server to the sites."""
        return self.status.bytes.out or sum(record.bytes_out for record in self.records)


def short_message(status: Status) -> str:
    """Return a job's message without the sites' participation, for a view that shows this itself."""
    return _ROUNDS_THEN_SITES.sub(r"\1", status.message) if status.state == "Complete" else status.message


def _has_equal_weights(record: RoundRecord) -> bool:
    """Return whether a round is known to have given each update the same weight."""
    weights = record.details.weights.values()
    # In an asynchronous job, fast sites are in more rounds.
    return bool(weights) and not record.details.staleness and math.isclose(min(weights), max(weights))


def read_outcome(run_folder: Path) -> Outcome:
    """Read a run folder, complete or not. Raises ValueError, naming the file, if one of its files is corrupt."""
    history = read_history(run_folder / HISTORY_FILE)
    logged = read_metrics(run_folder / METRICS_FILE)
    status = read_status(run_folder / STATUS_FILE) or Status(
        job=JobRef(run_folder.name),
        state="Interrupted",
        reason="NoStatus",
        message="The run folder has no status.json: the server stopped before it could write one. See logs/server.log.",
    )
    try:
        spec = load_stored(run_folder / "job.yaml").spec
    except JobFileError:  # the records alone still make a report
        spec = None
    return join_records(status, history, logged, spec)


def join_records(
    status: Status, history: Sequence[RoundRecord], logged: Sequence[LoggedValue], spec: JobSpec | None
) -> Outcome:
    """Return the results of the run that has these records."""
    seen = [name for record in history for name in (*record.sites, *(missing.site for missing in record.missing))]
    known = {site.name: site for site in status.training_sites}
    evaluators = {site.name for site in status.sites if site.evaluate_only}
    logged = [value for value in logged if value.site not in evaluators]  # no mean or chart may include them
    names = _distinct([*known, *sorted(seen), *(value.site for value in logged)])
    last_logged: dict[str, dict[str, float]] = {name: {} for name in names}
    for value in logged:
        last_logged[value.site][value.key] = value.value
    totals = summed(history)
    return Outcome(
        status=status,
        rounds=tuple(record for record in history if record.kind == "Train"),
        evaluation=next((record for record in reversed(history) if record.kind == "Evaluate"), None),
        logged=tuple(logged),
        sites=tuple(
            replace(
                _site_outcome(known.get(name, SiteStatus(name)), history, last_logged[name]),
                contribution=totals.of(name),
                removed=bool(known) and name not in known,
                time=_sum_time(name, history, is_in_job=name in known),
            )
            for name in names
        ),
        spec=spec,
    )


def _site_outcome(site: SiteStatus, history: Sequence[RoundRecord], logged: Metrics) -> SiteOutcome:
    """Return the results of one site, summed over the records of a run."""
    answered = [record for record in history if site.name in record.sites]
    parts = [record.sites[site.name] for record in answered]
    training = [record for record in history if record.kind == "Train"]
    return SiteOutcome(
        status=site,
        examples=_newest_examples(site, training),
        contributed=sum(site.name in record.contributors for record in training),
        missed=_count_missed_rounds(site.name, training),
        metrics=_newest_metrics(site, parts),
        logged=logged,
        bytes_down=sum(part.bytes_down for part in parts),
        bytes_up=sum(part.bytes_up for part in parts),
        seconds=sum(part.seconds_down + part.seconds_train + part.seconds_up for part in parts),
        travel=_travel(site.name, answered),
    )


def _sum_time(name: str, history: Sequence[RoundRecord], *, is_in_job: bool) -> SiteTime:
    """Return how a site has spent its time. One that was removed has not waited since its last update."""
    time = SiteTime()
    for record in history:
        time = time.add_round(name, record)
    return time if is_in_job else replace(time, unasked_seconds=None)


def _newest_examples(site: SiteStatus, training: Sequence[RoundRecord]) -> float:
    """Return the examples in a site's last update, 0 without one. Before any round has closed, its status counts."""
    if not training:
        return site.examples
    for record in reversed(training):
        if site.name in record.sites:
            return record.sites[site.name].examples
    return 0.0


def _count_missed_rounds(name: str, training: Sequence[RoundRecord]) -> Counter[str]:
    """Return the number of rounds that a site has missed, by reason."""
    missed = Counter[str]()
    for record in training:
        missed.update(missing.reason for missing in record.missing if missing.site == name)
    return missed


def _newest_metrics(site: SiteStatus, parts: Sequence[SiteRound]) -> Metrics:
    """Return the last scores that a site has sent in a round, or else those of its status."""
    for part in reversed(parts):
        if part.metrics:
            return part.metrics
    return site.metrics


def _travel(name: str, records: Sequence[RoundRecord]) -> Travel:
    parts = [record.sites[name] for record in records]
    whole = max((part.bytes_whole for part in parts), default=0)  # 0 in an evaluation, which sends no model
    # The server knows no size of a model that stays at the sites.
    ways = [(2 if record.kind == "Train" else 1) if record.bytes_included else 0 for record in records]
    int8 = sum(record.bytes_wire - record.bytes_int8 for record in records if record.bytes_int8)
    return Travel(
        rounds=len(records),
        moved=sum(part.bytes_down + part.bytes_up for part in parts),
        dtype=sum(
            n * max(record.bytes_included - record.bytes_wire, 0) for n, record in zip(ways, records, strict=True)
        )
        + int8,
        int8=int8,
        deltas=sum(part.bytes_saved for part in parts),
        include=sum(
            n * max(whole - record.bytes_included, 0) for n, record in zip(ways, records, strict=True) if whole
        ),
    )


def _by_sites(sent: Iterable[tuple[str, str]]) -> list[str]:
    """Return distinct names, those of the most sites first, else in order of appearance. sent: (name, site) pairs."""
    sites = Counter(name for name, _ in dict.fromkeys(sent))
    return sorted(sites, key=lambda name: -sites[name])


def _distinct(names: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(names))
