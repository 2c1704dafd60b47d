"""report.html: the report of a run on one self-contained page."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from fedjob.api.limits import REPORT_NAMES, REPORT_ROWS
from fedjob.base.text.formatting import bytes_text, metric_text, names_text, plural, round_text, seconds_text
from fedjob.jobfile import JobFileError, defaults, loads
from fedjob.results.report.classifier_plots import importance_charts
from fedjob.results.report.estimate_files import render_files
from fedjob.results.report.estimates import count_sample, tabulate_estimates
from fedjob.results.report.forest import draw_forest
from fedjob.results.report.layout import Section, fill, in_rows, write
from fedjob.results.report.matrix import matrix_charts
from fedjob.results.report.picture import write_theme_rules
from fedjob.results.report.plots import LINED_SITES, Chart
from fedjob.results.report.privacy_plots import epsilon_charts
from fedjob.results.report.score_file import write_scores
from fedjob.results.report.score_section import list_blocks
from fedjob.results.report.scores import list_score_sets
from fedjob.results.report.site_differences import describe_comparison, grid
from fedjob.results.report.statistics import histogram, statistics_charts
from fedjob.results.report.summary import ESTIMATES, UPDATES, Outcome, SiteOutcome, read_outcome, short_message
from fedjob.results.report.tables import cells
from fedjob.results.report.time_plots import saving_charts, time_charts, traffic_charts
from fedjob.results.report.value_plots import logged_charts, score_charts
from fedjob.results.report.workflow_plots import workflow_charts
from fedjob.telemetry import missing_sites, privacy
from fedjob.telemetry.own_weights import qualify_model
from fedjob.telemetry.records import HISTORY_FILE, METRICS_FILE, RoundRecord, Status
from fedjob.telemetry.table_csv import DERIVED_FILES, TABLES_FILE, write_csv
from fedjob.trust.approvals.study import Description, describe_study

REPORT_FILE = "report.html"

_METRIC_TILES = 4
_TRAVEL_NOTE = (
    "The table shows the mean traffic per round in both directions, and what it would be in the tensors' original "
    "dtypes, or if frozen and excluded tensors were sent too. The savings of params: Int8Diff count as those of dtype; "
    "params: Diff saves no bytes."
)


@dataclass(frozen=True)
class Tile:
    """A key figure at the top of the page, with a remark below."""

    label: str
    value: str
    remark: str = ""


def build(run_folder: Path, target: Path | None = None) -> Path:
    """Write the report of a run, complete or not, and return its path. target: default: `report.html` in the folder.

    A target with the suffix .csv gets only the run's tables. Replaces the file atomically.
    Raises OSError, and ValueError, naming the file, if a file of the run is corrupt or there are no such tables.
    """
    outcome = read_outcome(run_folder)
    if target is None and outcome.status.ended:  # a full disk may have left the run without them
        _write_missing_files(outcome, run_folder)
    if target is None or target.suffix.lower() != ".csv":
        return write(target or run_folder / REPORT_FILE, _render_folder(outcome, run_folder))
    files = render_tables(outcome)
    if not files:
        raise ValueError(f"{target}: the run has no table of scores or of a regression; write a .html file instead")
    return write(target, files[TABLES_FILE])


def render_tables(outcome: Outcome) -> dict[str, str]:
    """Return the CSV files of a run's tables and scores by name. One of them is tables.csv, unless there is none."""
    files = {TABLES_FILE: write_csv(outcome.tables)} if outcome.published_tables else {}
    if sets := list_score_sets(outcome):
        files[outcome.scores_file] = write_scores(sets)
    return files


def write_reports(run_folder: Path) -> Path:
    """Write report.html, and the files of the run's tables and estimates. Return the former. Raises as `build` does."""
    outcome = read_outcome(run_folder)
    for name in DERIVED_FILES:
        (run_folder / name).unlink(missing_ok=True)  # of an earlier attempt
    _write_missing_files(outcome, run_folder)
    return write(run_folder / REPORT_FILE, _render_folder(outcome, run_folder))


def _write_missing_files(outcome: Outcome, run_folder: Path) -> None:
    files = render_tables(outcome)
    if outcome.estimates:
        files |= render_files(outcome.estimates)
    for name, text in files.items():
        if not (run_folder / name).exists():
            write(run_folder / name, text)


def render(outcome: Outcome, job_file: str = "", study: Description | None = None) -> str:
    """Return the page's HTML. job_file: text of the job file, shown at the end. study: that the job belongs to."""
    many = len(outcome.sites) > LINED_SITES
    blocks, further_blocks = list_blocks(outcome)
    sections = _sections(outcome)
    return fill(
        "report.html.j2",
        outcome=outcome,
        status=outcome.status,
        study=study,
        kind=_name_kind(outcome),
        tiles=_tiles(outcome),
        cost_tiles=_cost_tiles(outcome),
        estimates=tabulate_estimates(outcome.estimates) if outcome.estimates else None,
        forest=draw_forest(outcome.estimates) if outcome.estimates else "",
        forest_theme=write_theme_rules(".forest"),
        compared=describe_comparison(outcome),
        blocks=blocks,
        further_blocks=further_blocks,
        tables=[(table, cells(table, REPORT_ROWS.value)) for table in outcome.tables_beside_scores],
        grid=grid(outcome),
        most_rows=REPORT_ROWS.value,
        sections=sections,
        has_charts=bool(sections) or any(block.curves for block in blocks),
        rounds=[_round_row(record) for record in outcome.records],
        sites=outcome.by_attention if many else outcome.sites,
        ending=_describe_ending(outcome.status),
        shortfall=missing_sites.describe(outcome.missing_sites, "The result"),
        attention=outcome.attention if many else "",
        absences=_describe_absences(outcome) if not many else "",
        metrics=outcome.charted_metrics[: REPORT_NAMES.value],
        keys=outcome.logged_keys[: REPORT_NAMES.value],
        troubled=[site for site in outcome.sites if site.status.message],
        refusals=any(site.refused for site in outcome.sites),
        is_timed=any(site.time.updates for site in outcome.sites),
        restarts=any(site.status.restarts for site in outcome.sites),
        updated=_time_text(outcome.status.updated_at),
        missed=_missed_text,
        privacy=privacy.describe(outcome.status),
        job_file=job_file,
    )


def leading_charts(outcome: Outcome) -> list[Chart]:
    """Return the charts that sum up a run: its histograms, else its scores, its logged values or its rounds' times."""
    histograms = [histogram(feature, feature.histogram) for feature in outcome.statistics if feature.histogram]
    if outcome.only_evaluates and (curves := _list_first_curves(outcome)):
        return curves
    return histograms or score_charts(outcome) or logged_charts(outcome) or time_charts(outcome)[:1]


def _list_first_curves(outcome: Outcome) -> list[Chart]:
    blocks, _ = list_blocks(outcome)
    return next((list(block.curves[0].charts) for block in blocks if block.curves), [])


def _job_file(run_folder: Path) -> str:
    try:
        return (run_folder / "job.yaml").read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""


def _render_folder(outcome: Outcome, run_folder: Path) -> str:
    job_file = _job_file(run_folder)
    return render(outcome, job_file, _read_study(job_file))


def _read_study(job_file: str) -> Description | None:
    try:
        study = loads(job_file, warn=False, defaults_version=defaults.UNRECORDED).spec.study
    except JobFileError:  # the records alone still make a report
        return None
    return describe_study(study.title, study.purpose, study.ethics_reference) if study else None


def _name_kind(outcome: Outcome) -> str:
    if outcome.has_own_models:
        return "Baseline in which each site trains alone"
    if outcome.only_evaluates:
        return "Evaluation of the initial model, without training"
    if outcome.is_analysis:
        return "Federated analysis"
    return "Federated training" if outcome.status.model.digest or outcome.metrics else "Federated job"


def _tiles(outcome: Outcome) -> list[Tile]:
    if outcome.is_analysis and outcome.estimates:
        return [Tile(label, count) for label, count in count_sample(outcome.estimates).items() if count]
    names = [name for name in outcome.metrics if name in outcome.leading_metrics] or list(outcome.metrics)
    tiles = [Tile(name, metric_text(outcome.metrics[name]), _remark(outcome, name)) for name in names[:_METRIC_TILES]]
    if outcome.only_evaluates:
        return [*(tiles or _external_tiles(outcome)), Tile("Sites", str(len(outcome.status.sites)))]
    tiles.append(Tile("Rounds", f"{len(outcome.rounds)} of {outcome.total_rounds}"))
    tiles.append(Tile("Sites", str(len(outcome.sites)), _describe_contributors(outcome)))
    return tiles


def _describe_contributors(outcome: Outcome) -> str:
    absent = sum(not site.contributed for site in outcome.sites)
    remark = f"{absent} never contributed" if absent else "all contributed"
    contributors = {name for record in outcome.rounds for name in record.contributors}
    removed = contributors - {site.status.name for site in outcome.sites}
    return f"{remark}; {len(removed)} more left the job" if removed else remark


def _external_tiles(outcome: Outcome) -> list[Tile]:
    """Return the first metrics of all external sites together, if the run has such."""
    status = outcome.status
    if not (status.external_pooled or len(status.external) == 1):
        return []
    score = (status.external_pooled or status.external)[0]
    remark = f"at {score.site}" if score.site else "pooled"
    return [Tile(name, metric_text(value), remark) for name, value in list(score.metrics.items())[:2]]


def _cost_tiles(outcome: Outcome) -> list[Tile]:
    tiles = []
    traffic = outcome.bytes_in + outcome.bytes_out
    if outcome.records and not outcome.only_evaluates:
        tiles.append(Tile("Time in rounds", seconds_text(outcome.seconds), _mean_round(outcome)))
    if traffic:
        ways = f"in {bytes_text(outcome.bytes_in)}\nout {bytes_text(outcome.bytes_out)}"
        tiles.append(Tile("Traffic", bytes_text(traffic), ways))
    return tiles


def _describe_ending(status: Status) -> str:
    """Return why a job completed, unless it simply ran all its rounds."""
    if status.state != "Complete" or status.reason == "RoundsCompleted":
        return ""
    return ": ".join(filter(None, (status.reason, short_message(status))))


def _describe_absences(outcome: Outcome) -> str:
    absent = [site.name for site in outcome.sites if site.missed]
    return f"Rounds were missed by {names_text(absent)}; the table of rounds has the causes." if absent else ""


def _remark(outcome: Outcome, metric: str) -> str:
    """Return what a metric is, and its first value."""
    is_pooled = outcome.scoring is not None and metric in outcome.scoring.details.metrics
    lines = ["pooled" if is_pooled else "mean of sites"]
    if first := next((record for record in outcome.rounds if metric in record.metrics), None):
        lines.append(f"{metric_text(first.metrics[metric])} in {round_text(first.round)}")
    return "\n".join(lines)


def _mean_round(outcome: Outcome) -> str:
    if not outcome.rounds:
        return ""
    return f"{seconds_text(sum(each.seconds for each in outcome.rounds) / len(outcome.rounds))} per round"


def _sections(outcome: Outcome) -> list[Section]:
    own = outcome.own_weights
    scored = qualify_model(f"{outcome.trained_model} at the start of its round", own.kind, own.tensors)
    scored = f"Each point scores {UPDATES if outcome.scores_updates else scored}"
    if outcome.overlaps and not outcome.scores_updates:
        scored = f"In rounds with overlap, a point scores {ESTIMATES} at the start of its round"
    has_final = outcome.evaluation and outcome.evaluation.metrics
    scored += f"; the last one scores {outcome.name_model('final')}." if has_final else "."
    if outcome.may_score_own_weights:
        scored = f"Each point scores {outcome.scored_model}."
    scored = scored if sum(bool(record.metrics) for record in outcome.records) > 1 else ""  # else there are only bars
    costs = () if outcome.only_evaluates else in_rows([*time_charts(outcome), *traffic_charts(outcome)])
    importance = outcome.records[-1].details.importance if outcome.records else {}
    sections = [
        Section("Cross-site evaluation", "", in_rows(matrix_charts(outcome.matrix))),
        Section("Statistics", "", in_rows(list(statistics_charts(outcome.statistics, list(outcome.differences))))),
        Section("Feature importance", "", in_rows(importance_charts(importance))),
        Section("Scores", scored + _left_out(outcome.charted_metrics, HISTORY_FILE), in_rows(score_charts(outcome))),
        Section("Logged values", _left_out(outcome.logged_keys, METRICS_FILE), in_rows(logged_charts(outcome))),
        Section("Privacy", "", in_rows(epsilon_charts(outcome))),
        Section("Workflow", "", in_rows(workflow_charts(outcome))),
        Section("Time and traffic", "", costs, is_collapsed=outcome.is_analysis),
        Section("Saved traffic", _TRAVEL_NOTE, tuple(saving_charts(outcome)), travel=True),
    ]
    return [section for section in sections if section.charts]


def _left_out(names: Sequence[str], file: str) -> str:
    """Return the note on names that have no chart."""
    more = len(names) - REPORT_NAMES.value
    return f" {plural(more, 'more name')} from fewer sites: see {file}." if more > 0 else ""


def _round_row(record: RoundRecord) -> dict[str, Any]:
    return {
        "label": str(record.round + 1) if record.kind == "Train" else round_text(record.round, record.kind),
        "record": record,
        "of": len(record.contributors) + len(record.missing),
        "missing": [(missing.site, missing.reason, missing.message) for missing in record.missing],
    }


def _missed_text(site: SiteOutcome) -> str:
    return ", ".join(f"{reason} × {count}" if count > 1 else reason for reason, count in site.missed.items())


def _time_text(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC" if seconds else ""
