"""Records of a run: history.jsonl, metrics.jsonl and status.json.

The server writes these files; the live view, the report and the operator read them, all with these dataclasses.
Attribute names are snake_case here and camelCase in JSON, as in the resource's status; `in_` is `in`.

This module must be fast to import, as the server loads it first. Text is sanitized when it is read
(`text.one_line`): a run folder may come from elsewhere.

Numbers that JSON lacks, such as a loss that became NaN, are written as the strings "NaN", "Infinity" and
"-Infinity", so that every line is valid JSON and the value survives.
"""

import json
import math
import os
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, fields, is_dataclass, replace
from functools import cache, lru_cache
from pathlib import Path
from types import UnionType
from typing import Any, Literal, TypeVar, get_args, get_origin

from ..base.failure import Failure
from ..base.files import atomic_write
from ..base.text.formatting import plural, version_text
from ..base.text.sanitize import one_line
from .legacy import upgrade_record

VERSION = 1  # in each record of these files; raised only for a change that older readers would misread
HISTORY_FILE = "history.jsonl"
METRICS_FILE = "metrics.jsonl"
STATUS_FILE = "status.json"
BEST_FILE = "best.safetensors"
SITE_MODELS_FOLDER = "models"
STATISTICS_FILE = "statistics.json"
LINEAGE_FILE = "lineage.json"  # only in an export
IMAGES_FILE = "images.json"  # only in the download of a run on a cluster: its images by role
INPUTS_FOLDER = "inputs"  # has a folder for each entry of spec.inputs

RoundKind = Literal["Train", "Evaluate"]
ScoredModel = Literal["final", "best"]
Combination = Literal["", "Pooled", "Mean", "Site"]
KeptWeights = Literal["", "Tensors", "PersonalModel", "ScriptState"]
ModelKind = Literal[
    "", "Final", "Best", "Initial", "OwnFinal", "Global", "Own", "Received", "Estimated", "Updated", "Unverified"
]
ScoreTask = Literal["Binary", "MultiClass", "MultiLabel", "Regression", "Cases"]
JobState = Literal["Starting", "Running", "Complete", "Failed", "Interrupted"]
SiteState = Literal[
    "Absent",  # not connected yet
    "Waiting",  # connected, without a task
    "Downloading",
    "Training",
    "Uploading",
    "Answered",  # its result for this round was accepted
    "Declined",  # the script skipped this round
    "Refused",  # its result for this round was refused
    "Lost",  # disconnected, may return
    "Left",  # departed, or the job has ended
]

Metrics = Mapping[str, float]


@dataclass(frozen=True)
class Curve:
    """Some points of a curve. thresholds: from which a probability counts as positive at each point, if it has any."""

    x: tuple[float, ...] = ()
    y: tuple[float, ...] = ()
    thresholds: tuple[float, ...] = ()


@dataclass(frozen=True)
class AucInterval:
    """DeLong's 95 % confidence interval of an AUC.

    reason, message: why there is none, or a remark on it; in CamelCase and as a clause.
    """

    low: float | None = None
    high: float | None = None
    standard_error: float | None = None
    reason: str = ""
    message: str = ""


@dataclass(frozen=True)
class Curves:
    """A binary classifier on the rows of several sites together.

    roc: true by false positive rate. precision_recall: precision by recall. calibration: share of positives by mean
    score. error: the most by which binning the scores can have changed the AUC or the average precision.
    sites: whose rows they are; none stands for the round's contributors. auc_interval: None in records of earlier
    versions.
    """

    roc: Curve = field(default_factory=Curve)
    precision_recall: Curve = field(default_factory=Curve)
    calibration: Curve = field(default_factory=Curve)
    positives: int = 0
    negatives: int = 0
    error: float = 0.0
    sites: tuple[str, ...] = ()
    auc_interval: AucInterval | None = None


@dataclass(frozen=True)
class Figure:
    """A score, with its 95 % confidence interval if it has one."""

    value: float
    low: float | None = None
    high: float | None = None


@dataclass(frozen=True)
class ScoreRow:
    """The scores of one class, label, target or structure, or of all of them together: a row of a paper's table.

    name: of the subgroup or outcome, as the script has given it. measure: what the scores of single cases measure, such
    as "dice". column: the class, label, target or structure; "" for the only one, or for the average of several.
    rows: behind the figures. positives: those of them that belong to the class; None unless the row has one.
    figures: by name; those that the rows do not define are absent. threshold: of sensitivity, specificity, ppv and npv;
    None where the most probable class counts. confusion: rows by true and by predicted class, negatives first.
    sites: number of those whose rows count. withheld: number of further sites, which found the group too small to send.
    note: sentences on what qualifies the figures.
    """

    task: ScoreTask
    name: str = ""
    measure: str = ""
    column: str = ""
    rows: int = 0
    positives: int | None = None
    figures: Mapping[str, Figure] = field(default_factory=dict)
    threshold: float | None = None
    confusion: tuple[tuple[int, ...], ...] = ()
    curves: Curves | None = None
    sites: int = 1
    withheld: int = 0
    note: str = ""

    @property
    def is_averaged(self) -> bool:
        """Whether the row of a class, a target or a structure counts in the macro averages."""
        return not self.figures.keys().isdisjoint(("auc", "mae", "mean"))

    def name_metric(self, figure: str) -> str:
        """Return the name of a figure among a round's metrics, such as "female/auc_effusion" or "dice_liver"."""
        metric = {"mean": self.measure, "ppv": "precision", "sensitivity": "recall"}.get(figure, figure)
        if self.column:
            metric = f"{metric}_{self.column}"
        if self.name:
            metric = f"{self.name}/{metric}"
        return "_".join(metric.split())  # a job can name only a metric without spaces


@dataclass(frozen=True)
class Clipped:
    """What a site's clip has done to the Weights, Buffers or Integers of its update. tensors: the largest changes."""

    part: str
    factor: float = 1.0
    tensors: tuple[str, ...] = ()


@dataclass(frozen=True)
class SiteRound:
    """One site's part in one round. metrics: scores of the model that the site received.

    bytes_whole: size of all tensors that the script returned, in their own dtypes, before `model.exchange` selects
    some. 0 if unknown. bytes_saved: by lossless deltas, in both directions; bytes_down and bytes_up are what was sent.
    evaluated: the number of rows behind each metric, where it is known.
    activities: seconds of "download", "train", "upload" and "idle" since the site's previous update. Empty if the
    server could not time them, and in records of earlier versions.
    fallback: what `examples` counts if the script has stated none: Steps or Default.
    scores_update: the site has found that its script evaluates only after training.
    keeps_tensors: the site has tensors that it does not send, and on which its scores may rest.
    scores: of the site's own rows in a final evaluation, unless masks hide them.
    """

    examples: float = 0.0
    metrics: Metrics = field(default_factory=dict)
    bytes_down: int = 0
    bytes_up: int = 0
    seconds_down: float = 0.0
    seconds_train: float = 0.0
    seconds_up: float = 0.0
    bytes_whole: int = 0
    clipped: tuple[Clipped, ...] = ()
    bytes_saved: int = 0
    evaluated: Metrics = field(default_factory=dict)
    activities: Mapping[str, float] = field(default_factory=dict)
    fallback: str = ""
    scores_update: bool = False
    scores: tuple[ScoreRow, ...] = ()
    keeps_tensors: bool = False


@dataclass(frozen=True)
class Missing:
    """A site that had a task in a round but no accepted result.

    reason: CamelCase. message: a sentence. cause: the failure that the message quotes, such as the site's departure.
    """

    site: str
    reason: str
    message: str = ""
    cause: Failure | None = field(default=None, compare=False)


@dataclass(frozen=True)
class Transfer:
    """Tensors that one site has received from another, as the receiver reports. relayed: through the server."""

    sender: str
    receiver: str
    bytes: int = 0
    relayed: bool = False


@dataclass(frozen=True)
class Cell:
    """The scores of a model at a site. model: name of its site, or "server". reason, message: why there are none."""

    model: str
    site: str
    metrics: Metrics = field(default_factory=dict)
    reason: str = ""
    message: str = ""


@dataclass(frozen=True)
class Moments:
    """Count, mean and sample variance (divided by count - 1) of some values.

    count_is_bound: whether the count is a lower bound, which hides a small number of missing values.
    """

    count: int
    mean: float
    variance: float
    count_is_bound: bool = False


@dataclass(frozen=True)
class Histogram:
    """Counts of values: between the edges, outside them, and in cells that sites have suppressed.

    quantiles: by level, of all these values; None if unknown. quantile_bounds: two edges
    between which each lies; None for an end outside the range. left_out: sites whose values are not counted, and why.
    """

    edges: tuple[float, ...]
    counts: tuple[int, ...]
    below: int = 0
    above: int = 0
    suppressed: int = 0
    quantiles: Mapping[str, float | None] = field(default_factory=dict)
    quantile_bounds: Mapping[str, tuple[float | None, ...]] = field(default_factory=dict)
    left_out: tuple[Missing, ...] = ()


@dataclass(frozen=True)
class FeatureStatistics:
    """Statistics of a feature.

    overall: of `sites` together; None without one, or if a site is left out because of what its values are.
    left_out: the job's other sites, and why. suppressed_at: those of them that withheld their moments. unit: "" for
    plain numbers. missing_at_least: rows of `sites` without a value; each site rounds its number down.
    """

    name: str
    overall: Moments | None = None
    sites: Mapping[str, Moments] = field(default_factory=dict)
    suppressed_at: tuple[str, ...] = ()
    histogram: Histogram | None = None
    left_out: tuple[Missing, ...] = ()
    unit: str = ""
    missing_at_least: int = 0


@dataclass(frozen=True)
class Table:
    """A result of a workflow, as a table of numbers. Raises ValueError if its columns and rows differ in length.

    columns: by name, a sequence or array with a number for each row. rows: their names, if they have any.
    note: a sentence below the title. text: columns of formatted cells, such as "54.3 (9.1)". If there are any, the
    terminal and the report show them instead of the numbers.
    """

    title: str
    columns: Mapping[str, tuple[float, ...]]
    rows: tuple[str, ...] = ()
    note: str = ""
    text: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Copy the values, which may be arrays, and check their lengths."""
        columns = {str(name): tuple(map(float, values)) for name, values in self.columns.items()}
        object.__setattr__(self, "columns", columns)
        object.__setattr__(self, "rows", tuple(map(str, self.rows)))
        text = {str(name): tuple(map(str, cells)) for name, cells in self.text.items()}
        object.__setattr__(self, "text", text)
        lengths = [*map(len, columns.values()), *map(len, text.values()), *([len(self.rows)] if self.rows else [])]
        if not columns or len(set(lengths)) > 1:
            raise ValueError(f"table {self.title!r}: expected columns and rows of one length, found {lengths}")

    @property
    def length(self) -> int:
        """Number of rows."""
        return len(next(iter(self.columns.values())))


@dataclass(frozen=True)
class Difference:
    """A column in which some sites differ grossly from the others. kind: CamelCase. message: a sentence.

    distorts: whether it is a proven error that distorts the result. source: the job's column, if `column` names only
    some of its categories.
    """

    column: str
    kind: str
    sites: tuple[str, ...]
    message: str = ""
    distorts: bool = False
    source: str = ""


@dataclass(frozen=True)
class Comparison:
    """The result of comparing the sites' data. skipped: why there was no comparison, as a sentence; else "".

    columns, sites: that were compared; empty if the workflow does not say. gaps: what was not compared, as sentences.
    """

    differences: tuple[Difference, ...] = ()
    skipped: str = ""
    columns: tuple[str, ...] = ()
    sites: tuple[str, ...] = ()
    gaps: str = ""


@dataclass(frozen=True)
class Estimate:
    """The effect of a predictor, or of one of its categories. A reference category has no numbers.

    term: the name of its coefficient. value, low, high: the ratio or the coefficient, with its confidence interval.
    """

    term: str
    predictor: str
    category: str = ""
    value: float | None = None
    low: float | None = None
    high: float | None = None
    p: float | None = None


@dataclass(frozen=True)
class Estimates:
    """A fitted model, as a paper reports it. Its coefficients are in the `Table` of the same title.

    ratio: OR, RR or HR; "" if the effects are coefficients. effects: without the intercept. rows: number of those in
    the fit. events: None if the outcome has none, or if their number is suppressed. sites: whose rows are in the fit.
    omitted: the job's other sites, and why. note: sentences on the method and on incomplete rows.
    covariance: of the coefficients, in the order of `terms`; NaN where it is withheld, for the reason in the note.
    within_sites: the same effects with an intercept for each site, or none; NaN for a term that is constant within sites.
    """

    title: str
    ratio: str = ""
    confidence: float = 0.95
    effects: tuple[Estimate, ...] = ()
    rows: int = 0
    events: int | None = None
    sites: tuple[str, ...] = ()
    omitted: tuple[Missing, ...] = ()
    note: str = ""
    terms: tuple[str, ...] = ()
    covariance: tuple[tuple[float, ...], ...] = ()
    within_sites: tuple[Estimate, ...] = ()


@dataclass(frozen=True)
class Details:
    """A round in the terms of its workflow. Mappings are by site; what does not apply is empty.

    leader: the site that aggregated. term: number of leaders that failed before it. order: in which the sites
    trained, if one after the other. weights: share of each update in the new model. staleness: number of models that
    were made while the site trained. drift: Euclidean distance of each update from the model that it was trained from.
    matrix: of a cross-site evaluation, row by row. statistics: of the sites' data. metrics: by name, of the rows of all
    sites together, for the model with which the round began; they replace means of the same name. scores: the table
    behind these metrics, with curves only in a final evaluation. scored_sites: whose rows these are; none stands for the
    round's contributors. curves: of the binary outcome without a name, if there is one. importance: by feature, its share of a model's total gain.
    tables: results to show at the end of the job; those of the last round that has any count.
    comparison: of the sites' data, if the round has one. site_metrics: that the server has computed from each site's
    sums; the history has them in `RoundRecord.sites`. changed_rows: sites whose rows differ from those of their last
    round, if the workflow can tell. own_models: each site has scored a model of its own, and there is no global one.
    estimates: of a fitted statistical model, for the report's table and forest plot.
    overlaps: each site has started from its own estimate of the global model, and its metrics score that.
    """

    leader: str = ""
    term: int = 0
    order: tuple[str, ...] = ()
    weights: Mapping[str, float] = field(default_factory=dict)
    staleness: Mapping[str, int] = field(default_factory=dict)
    drift: Mapping[str, float] = field(default_factory=dict)
    matrix: tuple[Cell, ...] = ()
    statistics: tuple[FeatureStatistics, ...] = ()
    metrics: Metrics = field(default_factory=dict)
    importance: Mapping[str, float] = field(default_factory=dict)
    curves: Curves | None = None
    tables: tuple[Table, ...] = ()
    comparison: Comparison | None = None
    site_metrics: Mapping[str, Metrics] = field(default_factory=dict)
    changed_rows: tuple[str, ...] = ()
    own_models: bool = False
    estimates: Estimates | None = None
    scores: tuple[ScoreRow, ...] = ()
    scored_sites: tuple[str, ...] = ()
    overlaps: bool = False


@dataclass(frozen=True)
class SiteData:
    """A site's `data` and `dataVersion` in the job."""

    data: str | None = None
    data_version: str | None = None


@dataclass(frozen=True)
class RoundRecord:
    """One completed round: a line of history.jsonl.

    contributors: sites with an accepted result.
    metrics: weighted mean over the contributors. In a Train round it scores the model at the start of the
    round; in an Evaluate round, the final model.
    phases: seconds of "train", "aggregate", "checkpoint"; their sum is `seconds` or slightly less.
    bytes_in, bytes_out: traffic at the server (in: from the sites).
    bytes_included, bytes_wire: size of the tensors sent to each site, in their own dtypes and in the wire dtype.
    bytes_int8: size of the tensors of each update with `params: Int8Diff`, else 0.
    model_digest: hex digest of the server's model after this round.
    time: when the round was recorded, in seconds since the epoch; 0 in records of earlier versions.
    data: of the contributors for which the job named any at that time; None in records of earlier versions.
    job_sites: number of the job's sites at that time, with or without a task; 0 in records of earlier versions.
    job_sites_digest: of the names and data of those sites; "" in records of earlier versions.
    """

    round: int
    kind: RoundKind = "Train"
    seconds: float = 0.0
    phases: Mapping[str, float] = field(default_factory=dict)
    contributors: tuple[str, ...] = ()
    missing: tuple[Missing, ...] = ()
    sites: Mapping[str, SiteRound] = field(default_factory=dict)
    metrics: Metrics = field(default_factory=dict)
    bytes_in: int = 0
    bytes_out: int = 0
    bytes_included: int = 0
    bytes_wire: int = 0
    bytes_int8: int = 0
    model_digest: str = ""
    details: Details = field(default_factory=Details)
    transfers: tuple[Transfer, ...] = ()
    time: float = field(default=0.0, compare=False)
    data: Mapping[str, SiteData] | None = None
    job_sites: int = 0
    job_sites_digest: str = ""


@dataclass(frozen=True)
class LoggedValue:
    """A scalar that a script logged: a line of metrics.jsonl. step: None if the script gave none.

    time: of the call, in seconds since the epoch by the site's clock; 0 in records of earlier versions. process: ID of
    the site's process, which numbers its values from 0; "" and no number in records of earlier versions.
    """

    site: str
    round: int
    step: int | None
    key: str
    value: float
    time: float = 0.0
    process: str = ""
    number: int | None = None


@dataclass(frozen=True)
class JobRef:
    """A job and its attempt, counted from 1."""

    name: str = ""
    uid: str = ""
    attempt: int = 1


@dataclass(frozen=True)
class Progress:
    """Progress of a job. current_round: counted from 0. eta_seconds: None until a round completes.

    recalled_rounds: number of rounds completed by earlier server processes. contributors: number of sites with a result
    in the last completed round. leader, term, order: of that round, see `Details`.
    """

    current_round: int = 0
    completed_rounds: int = 0
    total_rounds: int = 0
    round_elapsed_seconds: float = 0.0
    last_round_seconds: float = 0.0
    eta_seconds: float | None = None
    recalled_rounds: int = 0
    contributors: int = 0
    leader: str = ""
    term: int = 0
    order: tuple[str, ...] = ()


@dataclass(frozen=True)
class Evaluation:
    """The final evaluation. contributors: number of sites with a result. seconds: its running time until now.

    matrix: the last rows of a cross-site evaluation. cells_left_out: number of further cells.
    """

    complete: bool = False
    contributors: int = 0
    seconds: float = 0.0
    matrix: tuple[Cell, ...] = ()
    cells_left_out: int = 0


@dataclass(frozen=True)
class ExternalScore:
    """The metrics of a published model at a site that only evaluates.

    examples: that the site has evaluated; 1 if it has not said. reason, message: why there are no metrics.
    may_have_trained: the script changed the weights, so its metrics may be of a fine-tuned model.
    scores: the table of what the script has added to a pooled evaluation.
    """

    site: str
    model: ScoredModel = "final"
    examples: float = 0.0
    metrics: Metrics = field(default_factory=dict)
    reason: str = ""
    message: str = ""
    may_have_trained: bool = False
    scores: tuple[ScoreRow, ...] = ()

    @property
    def failure(self) -> Failure | None:
        """Why there are no metrics; None if there are some."""
        return Failure(self.reason, self.message) if self.reason else None


@dataclass(frozen=True)
class Basis:
    """What a metric rests on. What is unknown is empty, as in the status of earlier versions.

    sites, rows: number of those behind it. round: in which it was measured; None after the last.
    `metric_basis` has the meaning of each combination and model. kept: see `own_weights`.
    """

    combination: Combination = ""
    sites: int = 0
    rows: int | None = None
    model: ModelKind = ""
    round: int | None = None
    kept: KeptWeights = ""


@dataclass(frozen=True)
class ExternalHeadline:
    """The first metrics of an `ExternalScore`, with their bases instead of its table."""

    score: ExternalScore
    bases: Mapping[str, Basis] = field(default_factory=dict)


def last_rows(matrix: tuple[Cell, ...], cells: int) -> tuple[Cell, ...]:
    """Return as many whole rows from the end of a matrix as have at most so many cells."""
    width = len({cell.site for cell in matrix}) or 1
    return matrix[max(len(matrix) - cells // width * width, 0) :]


@dataclass(frozen=True)
class Traffic:
    """Bytes at the server since the job began, including earlier server processes."""

    in_: int = 0
    out: int = 0


@dataclass(frozen=True)
class Participation:
    """One site's part in the completed rounds.

    asked, answered: number of rounds with a task, and with a result. missed: number of rounds since its last result.
    why: the reason and the message of its last absence. cause: the failure at the root of that.
    """

    asked: int = 0
    answered: int = 0
    missed: int = 0
    why: str = ""
    cause: Failure | None = field(default=None, compare=False)


@dataclass(frozen=True)
class Contribution:
    """One site's part in the completed rounds, in the terms of the workflow. None: does not apply.

    share: sum of its weights, divided by that of all sites. staleness, drift: of its last update, see `Details`.
    bytes_direct, bytes_relayed: sent to other sites.
    """

    share: float | None = None
    rounds_led: int = 0
    staleness: int | None = None
    drift: float | None = None
    bytes_direct: int = 0
    bytes_relayed: int = 0


@dataclass(frozen=True)
class SiteStatus:
    """Current state of a site. done_bytes, total_bytes: of its current transfer, both 0 without one.

    bytes_sent: to the server since the job began; of earlier server processes, only completed rounds count.
    cause: the failure at the root of `message`.
    """

    name: str
    state: SiteState = "Absent"
    done_bytes: int = 0
    total_bytes: int = 0
    bytes_sent: int = 0
    restarts: int = 0
    examples: float = 0.0
    metrics: Metrics = field(default_factory=dict)
    message: str = ""
    rounds: Participation = field(default_factory=Participation)
    contribution: Contribution = field(default_factory=Contribution)
    script_log: str = ""  # Sent or Stopped, once the site has sent its script's log
    cause: Failure | None = field(default=None, compare=False)
    evaluate_only: bool = False


@dataclass(frozen=True)
class Condition:
    """A problem that lasts, e.g. of type DiskFull.

    type, reason: CamelCase; there is at most one condition per type. message: a sentence.
    """

    type: str
    reason: str = ""
    message: str = ""

    @property
    def text(self) -> str:
        """Type, reason and message in one line."""
        return ": ".join(part for part in (self.type, self.reason, self.message) if part)


@dataclass(frozen=True)
class JobWarning:
    """A problem that did not fail the job. reason: CamelCase. sites: that it is about; none for the job as a whole."""

    reason: str
    message: str = ""
    sites: tuple[str, ...] = ()


@dataclass(frozen=True)
class FinalModel:
    """The file model.safetensors. digest: as printed by `fedjob digest`; "" until the file exists."""

    digest: str = ""
    size: int = 0


@dataclass(frozen=True)
class InitialModel:
    """The model of spec.model.initial. digest: as printed by `fedjob digest`.

    Its source is one of: file, without its folder; job and job_uid, of an earlier job; object, without arguments.
    """

    digest: str = ""
    file: str = ""
    job: str = ""
    job_uid: str = ""
    object: str = ""

    @property
    def source(self) -> str:
        """Where it comes from, in words."""
        return f"the final model of job {self.job}" if self.job else self.file or self.object

    @property
    def text(self) -> str:
        """Its source and the beginning of its digest."""
        return f"{self.source} (digest {self.digest[:16]}…)" if self.digest else self.source


@dataclass(frozen=True)
class BestModel:
    """The file best.safetensors: the global model after so many `rounds`, whose `metric` has the best `value`.

    sites: number of those whose scores the value is the mean of. digest, size: as of a `FinalModel`.
    """

    metric: str = ""
    goal: str = ""
    value: float = 0.0
    rounds: int = 0
    sites: int = 0
    digest: str = ""
    size: int = 0

    @property
    def text(self) -> str:
        """Which model it is and its score, in one line."""
        which = f"after round {self.rounds}" if self.rounds else "the initial model"
        return f"{which}, {self.metric} {self.value:.4g} at {plural(self.sites, 'site')}"


@dataclass(frozen=True)
class SiteEpsilon:
    """An upper bound on the ε that a site has spent, and the mechanism of one of its rounds."""

    epsilon: float
    multiplier: float = 0.0
    sample_rate: float = 1.0
    steps: int = 1


@dataclass(frozen=True)
class PrivacyStatus:
    """What has protected every round of a job.

    unit, epsilon, delta: of its differential privacy; the unit is "" without it. outside: what leaves the sites beside
    the noised or masked updates. colluding_sites: that its masks tolerate; None unless every round was masked.
    unverified: whether sites may have trained without the probes that check what ε assumes.
    """

    unit: str = ""
    epsilon: float = 0.0
    delta: float = 0.0
    sites: Mapping[str, SiteEpsilon] = field(default_factory=dict)
    outside: tuple[str, ...] = ()
    colluding_sites: int | None = None
    unverified: bool = False


@dataclass(frozen=True)
class Status:
    """Contents of status.json. conditions: sorted by type. updated_at: seconds since the epoch.

    metrics: the newest, those of the most sites first. bases: of each. metrics_left_out: number of further metrics.
    evaluation: None before the final evaluation. warnings: oldest first. warnings_left_out: number of further ones.
    best: None until the job has published such a model. initial_model: None if a site offers it.
    privacy_changes: the fields of `spec.privacy` whose present value has not applied to every round.
    external_pooled: for each model, the rows of several external sites together; `site` is "". It and `external` have
    no tables while the job is running.
    """

    job: JobRef = field(default_factory=JobRef)
    state: JobState = "Starting"
    reason: str = ""
    message: str = ""
    conditions: tuple[Condition, ...] = ()
    progress: Progress = field(default_factory=Progress)
    bytes: Traffic = field(default_factory=Traffic)
    metrics: Metrics = field(default_factory=dict)
    metrics_left_out: int = 0
    sites: tuple[SiteStatus, ...] = ()
    model: FinalModel = field(default_factory=FinalModel)
    updated_at: float = 0.0
    evaluation: Evaluation | None = None
    warnings: tuple[JobWarning, ...] = ()
    warnings_left_out: int = 0
    best: BestModel | None = None
    metric_sites: Mapping[str, int] = field(default_factory=dict)  # number behind each mean that lacks some
    privacy: PrivacyStatus | None = None
    tracking: Condition | None = None  # of the sidecar for spec.tracking; only in reports to the hub
    initial_model: InitialModel | None = None
    privacy_changes: tuple[str, ...] = ()
    external: tuple[ExternalScore, ...] = ()  # once the external validation is over
    accepted: Mapping[str, str] = field(default_factory=dict)  # each entry of spec.accept, with its meaning
    external_pooled: tuple[ExternalScore, ...] = ()
    bases: Mapping[str, Basis] = field(default_factory=dict)
    external_headlines: tuple[ExternalHeadline, ...] = ()  # only in reports to the hub, which have no `external`
    kept: KeptWeights = ""  # what the sites add to the job's model when they score it

    def __post_init__(self) -> None:
        # In stored runs, and from images of fedjob 0.5, only a warning records this.
        if self.privacy and any(warning.reason == "ProbesSkipped" for warning in self.warnings):
            object.__setattr__(self, "privacy", replace(self.privacy, unverified=True))

    @property
    def training_sites(self) -> tuple[SiteStatus, ...]:
        """The sites that take part in rounds."""
        return tuple(site for site in self.sites if not site.evaluate_only)

    @property
    def ended(self) -> bool:
        """Whether the job is in a final state, which only a resume leaves."""
        return self.state in ("Complete", "Failed", "Interrupted")


Record = TypeVar("Record")  # a public name, so not a type parameter


def to_json(record: object) -> dict[str, Any]:
    """Convert a record to a dict for `json.dumps`, with the names and number formats of the files."""
    found = {name: _encode(getattr(record, attribute)) for attribute, name, _ in _layout(type(record))}
    if "cause" in found and found["cause"] is None:
        del found["cause"]
    if found.get("evaluateOnly") is False:  # a report to the hub has little room for each site
        del found["evaluateOnly"]
    if found.get("countIsBound") is False:
        del found["countIsBound"]
    if found.get("fallback") == "":
        del found["fallback"]
    for name in ("scoresUpdate", "keepsTensors", "kept", "scores", "scoredSites"):
        if name in found and not found[name]:
            del found[name]
    return found


def from_json(kind: type[Record], data: object) -> Record:  # noqa: UP047
    """Create a `kind` from parsed JSON.

    Ignores unknown keys and uses defaults for missing ones, so that files of newer and older versions stay readable.
    Raises ValueError if a key without a default is missing or a value has the wrong type.
    """
    if not isinstance(data, Mapping):
        raise ValueError(f"a {kind.__name__} is a JSON object, not {data!r}")  # noqa: TRY004  # bad data, not a bug
    data = upgrade_record(kind.__name__, data)
    present = {
        attribute: _decode(annotation, data[name], f"{kind.__name__}.{name}")
        for attribute, name, annotation in _layout(kind)
        if name in data
    }
    try:
        return kind(**present)
    except TypeError as exc:
        raise ValueError(str(exc).replace("__init__()", "JSON")) from exc


def append(path: Path, *records: RoundRecord | LoggedValue) -> None:
    """Append records to a .jsonl file, one line each, in a single write.

    First removes an incomplete last line, left by a process killed while writing, which would corrupt the new line as
    well. Only one process may append to a file. Raises OSError.
    """
    lines = "".join(_dumps(record) + "\n" for record in records).encode()
    with path.open("a+b") as file:
        _mend_tail(path, file.fileno())
        file.write(lines)


def read_history(path: Path) -> list[RoundRecord]:
    """Read history.jsonl, oldest round first; empty if there is no file.

    A server that dies between writing the line and the checkpoint runs the round again, so the last record of each
    (round, kind) counts. A final evaluation does not if the job was resumed with more rounds. Raises ValueError with
    file and line for an invalid line, unless it is an incomplete last one.
    """
    found: dict[tuple[int, str], RoundRecord] = {}
    for record in _read_lines(path, RoundRecord):
        if record.kind == "Train":
            found.pop((record.round, "Evaluate"), None)
        found[record.round, record.kind] = record
    return list(found.values())


def read_metrics(path: Path) -> list[LoggedValue]:
    """Read metrics.jsonl in the order of logging; empty if there is no file. Raises ValueError as `read_history`.

    A repeated round logs the same site, round, step and key again: the last value counts. Values without a step are all
    kept, unless a restarted script repeats the round: its n-th value of a key replaces that of the earlier process.
    """
    values: dict[tuple[object, ...], LoggedValue] = {}
    counts = Counter[tuple[object, ...]]()
    for value in _read_lines(path, LoggedValue):
        place = value.site, value.round, value.key, value.step
        counts[place, value.process] += value.step is None
        values[place, counts[place, value.process]] = value
    return list(values.values())


def write_status(path: Path, status: Status) -> None:
    """Replace status.json atomically. Raises OSError.

    Without fsync: it is written up to five times a second, and nothing needs it after a crash of the machine.
    """
    atomic_write(path, f"{_dumps(status)}\n".encode(), durable=False)


def read_status(path: Path) -> Status | None:
    """Read status.json; None if it does not exist yet. Raises ValueError, naming the file, if it is corrupt."""
    try:
        text = path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    return _parse_status(text, str(path))


@lru_cache(maxsize=1)
def _parse_status(text: str, where: str) -> Status:
    """A live view reads the file more often than it changes."""
    return _parse(Status, text, where)


def _dumps(record: object) -> str:
    text = json.dumps(
        {**to_json(record), "version": VERSION}, ensure_ascii=False, allow_nan=False, separators=(",", ":")
    )
    return text.encode(errors="backslashreplace").decode()  # lone surrogates, from paths that are not UTF-8


def _parse(kind: type[Record], text: str | bytes, where: str) -> Record:  # noqa: UP047
    try:
        data = json.loads(text)
        if isinstance(data, dict) and data.get("version", VERSION) != VERSION:
            raise ValueError(one_line(version_text(data["version"], VERSION), 200))
        return from_json(kind, data)
    except (ValueError, RecursionError) as exc:  # RecursionError: deeply nested brackets
        raise ValueError(f"{where}: {exc}") from exc


def _read_lines(path: Path, kind: type[Record]) -> Iterator[Record]:  # noqa: UP047
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return
    *lines, tail = content.split(b"\n")
    for number, line in enumerate(lines, start=1):
        if line.strip():
            yield _parse(kind, line, f"{path}, line {number}")
    if _is_json(tail):  # complete but for its newline
        yield _parse(kind, tail, f"{path}, line {len(lines) + 1}")


def _mend_tail(path: Path, descriptor: int) -> None:
    size = os.fstat(descriptor).st_size
    if size == 0 or os.pread(descriptor, 1, size - 1) == b"\n":
        return
    *lines, tail = path.read_bytes().split(b"\n")
    if _is_json(tail):
        os.write(descriptor, b"\n")
    else:
        os.ftruncate(descriptor, sum(len(line) + 1 for line in lines))


def _is_json(line: bytes) -> bool:
    try:
        json.loads(line)
    except ValueError, RecursionError:
        return False
    return True


def _fields_of(kind: type) -> list[tuple[str, str, Any]]:
    """Return (attribute, JSON name, type) of each field of a record's class."""
    return [(each.name, _camel(each.name), each.type) for each in fields(kind)]


_layout: Callable[[type], list[tuple[str, str, Any]]] = cache(_fields_of)


def _camel(attribute: str) -> str:
    head, *rest = attribute.rstrip("_").split("_")
    return head + "".join(word.capitalize() for word in rest)


def _encode(value: Any) -> Any:
    if value is None or isinstance(value, (str, int)) or (type(value) is float and math.isfinite(value)):
        return value
    if is_dataclass(value):
        return to_json(value)
    if isinstance(value, Mapping):
        return {key: _encode(item) for key, item in value.items()}
    if isinstance(value, tuple | list):
        return [_encode(item) for item in value]
    number = float(value)  # also converts numpy's scalars, which json does not support
    if math.isfinite(number):
        return number
    return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"


def _decode(annotation: Any, value: Any, where: str) -> Any:
    if type(value) is annotation:  # most values; a run of many sites has millions
        return one_line(value) if annotation is str else value
    if is_dataclass(annotation):
        return from_json(annotation, value)  # type: ignore[arg-type]  # a dataclass, not an instance
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is UnionType:  # X | None
        return None if value is None else _decode(arguments[0], value, where)
    try:
        if origin is tuple:
            if isinstance(value, str):  # would become an entry per character
                raise ValueError(f"{where}: found text, expected a list")
            return tuple(_decode(arguments[0], item, where) for item in value)
        if origin is Mapping:
            return {one_line(key): _decode(arguments[1], item, f"{where}.{key}") for key, item in value.items()}
        if origin is Literal or annotation is str:  # keeps states that only a newer version knows
            return one_line(str(value))
        return annotation(value)
    except (TypeError, AttributeError, OverflowError) as exc:  # OverflowError: int(inf), or a float of 400 digits
        raise ValueError(f"{where}: {value!r} is not valid") from exc
