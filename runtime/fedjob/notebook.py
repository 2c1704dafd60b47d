"""`fedjob.run`: a job as a Python object, for notebooks and tests."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from .base.screen import console
from .base.terminal import say_error
from .base.text.sanitize import one_line
from .errors import JobFailed
from .jobfile import Override, defaults, validate
from .jobfile.job_series import SeriesOptions, plan_series
from .jobfile.load import text_of
from .local import execution
from .local.mode import Mode
from .local.paths import parse_data, usable
from .local.policy_files import for_run
from .local.run import Run
from .local.snapshots import delete_snapshots
from .pretrained.pinning import pin_base
from .results import run_folder, series_folder
from .results.compared_runs import distinct, labels, read_comparison
from .results.complete_run import CompleteRun
from .results.report import comparison_page
from .results.report.comparison import Comparison
from .results.report.comparison_figures import list_gains, list_means
from .results.report.comparison_plots import logged_charts, score_charts
from .results.report.layout import write
from .results.report.picture import svg
from .results.trackers.companion import Companion
from .results.views.comparison_text import summary
from .telemetry.records import HISTORY_FILE

log = logging.getLogger("fedjob.local")


class ComparedRuns:
    """Several runs side by side. A notebook shows their curves, and `print` their last values and what differs."""

    def __init__(self, comparison: Comparison) -> None:
        self._comparison = comparison

    @property
    def metrics(self) -> dict[str, dict[str, float]]:
        """The last global value of each metric, by run. A run whose final model has no score has none."""
        return {
            run.label: {name: own[-1].value for name, own in run.scores.items() if not run.outcome.lacks_final_score}
            for run in self._comparison.runs
        }

    @property
    def external(self) -> dict[str, list[dict[str, Any]]]:
        """The external validation of each run: the entries of its `external`, and then those of `external_pooled`."""
        statuses = {run.label: run.outcome.status for run in self._comparison.runs}
        return {label: list(map(asdict, (*each.external, *each.external_pooled))) for label, each in statuses.items()}

    @property
    def differences(self) -> dict[str, dict[str, str | None]]:
        """The fields of the spec that differ, with each run's value as text; None where it is not set."""
        labels = self._comparison.specified
        return {each.field: dict(zip(labels, each.values, strict=True)) for each in self._comparison.differences}

    @property
    def means(self) -> dict[str, dict[str, dict[str, str | float | None]]]:
        """The `mean`, `std`, `runs` and `note` of each metric's last value, by the settings that runs share.

        The note says what a mean lacks. The mean is None if a run has a value that is not finite.
        """
        return list_means(self._comparison)

    @property
    def gains(self) -> list[dict[str, str | float | None]]:
        """Each site's gain over training alone: a row for each federated setting, metric and site, for a DataFrame."""
        return list_gains(self._comparison)

    def save(self, path: str | os.PathLike[str]) -> Path:
        """Write the page that `fedjob report` writes, and return its path. Raises OSError.

        path: of the HTML file.
        """
        return write(Path(path).expanduser(), comparison_page.render(self._comparison))

    def __repr__(self) -> str:
        """Return the summary that `fedjob report` prints."""
        return summary(self._comparison)

    def _repr_svg_(self) -> str | None:
        """Return the picture that a notebook shows."""
        return svg(score_charts(self._comparison) or logged_charts(self._comparison))


RunOrFolder = CompleteRun | str | os.PathLike[str]


def compare(
    runs: Iterable[RunOrFolder] | Mapping[str, RunOrFolder] | os.PathLike[str], over: Sequence[str] = ()
) -> ComparedRuns:
    """Read runs for a comparison. Arguments and errors are those of `fedjob.compare`."""
    if isinstance(runs, str | os.PathLike) and series_folder.is_series(Path(runs).expanduser()):
        runs = series_folder.list_runs(Path(runs).expanduser())
    if isinstance(runs, CompleteRun | str | os.PathLike):
        raise TypeError(f"compare(): runs is {runs!r}, expected a list of runs, such as compare([first, second])")
    if isinstance(runs, Mapping):
        named = {one_line(str(label)): _folder_of(each) for label, each in runs.items()}
    else:
        folders = distinct([_folder_of(each) for each in runs])
        named = dict(zip(labels(folders), folders, strict=True))
    if not named:
        raise ValueError("compare(): runs is empty, expected results of fedjob.run or run folders")
    return ComparedRuns(read_comparison(named, [over] if isinstance(over, str) else over))


def _folder_of(run: RunOrFolder) -> Path:
    folder = run.folder if isinstance(run, CompleteRun) else Path(run).expanduser()
    if not run_folder.is_run(folder):
        raise ValueError(f"compare(): {folder} is not a run folder (no {HISTORY_FILE})")
    return folder


def run(
    job: str | os.PathLike[str] | Mapping[str, Any],
    overrides: Sequence[Override],
    data: Mapping[str, str | os.PathLike[str]],
    runs: str | os.PathLike[str],
    *,
    resume: bool,
    in_place: bool = False,
    policies: Sequence[str] = (),
    sites: int | None = None,
) -> CompleteRun:
    """Run a job and show its progress. Arguments and errors are those of `fedjob.run`."""
    if isinstance(job, Mapping):
        version = None if resume else defaults.CURRENT  # a resumed run has recorded its own
        jobs = [
            validate(
                dict(job), overrides=overrides, sites=sites, warn=True, defaults_version=version, reads_queries=True
            )
        ]
        source = Path.cwd()
    else:
        jobs = plan_series(text_of(job), os.fspath(job), overrides, SeriesOptions(), sites, resume=resume).jobs
        source = Path(job).resolve().parent
    jobs = [pin_base(each, source, say_error) for each in jobs]
    admitting = [for_run(policies, each) for each in jobs]
    paths = {name: parse_data(path) for name, path in data.items()}
    parent = Path(runs).expanduser()
    is_study = len(jobs) > 1
    if is_study:
        name = jobs[-1].metadata.name
        with usable(f"runs {runs}"):
            parent = series_folder.latest(parent, name) if resume else series_folder.claim(parent, name, "fedjob.run")
            series_folder.check_order(parent, jobs)

    for parsed, own_policies in zip(jobs, admitting, strict=True):
        name = parsed.metadata.name
        with usable(f"runs {runs}"):
            resumes = series_folder.find_run(parent, name) is not None if is_study else resume
            shown = execution.choose_directory(parent, name, resume=resumes)
        if is_study and resumes and series_folder.is_complete(shown):
            say_error(series_folder.describe_complete(shown, parsed))
            continue
        mode = execution.choose_mode(in_place=in_place, has_generated_sites=sites is not None)
        _execute(Run(parsed, shown.resolve(), source, paths, policies=own_policies), mode, shown, resume=resumes)
    if is_study:
        delete_snapshots(parent)
    return CompleteRun(shown.resolve())


def _execute(this: Run, mode: Mode, shown: Path, *, resume: bool) -> None:
    """Run one job to its end, and show its progress. Raises JobFailed."""
    screen = console()
    if screen.is_jupyter:  # it has no cursor to move, and rich's live view there needs ipywidgets
        screen = console(force_jupyter=False, force_terminal=False)
    say = partial(screen.print, highlight=False, markup=False, emoji=False, soft_wrap=True)

    execution.announce(this, mode, shown, say, resume=resume)
    try:
        with Companion(this.job, this.folder, say) as trackers:
            code = execution.execute(this, mode, trackers, screen, resume=resume)
    except KeyboardInterrupt:
        say("interrupted; continue with resume=True" if this.folder.exists() else "interrupted")
        raise
    execution.write_results(this, this.folder)
    if this.unwritten:
        log.warning("could not write %s", this.unwritten)
    if code != 0:
        raise _failure(this)


def _failure(this: Run) -> JobFailed:
    status = this.status() or this.first_status()
    error = JobFailed(status.reason or status.state, status.message)
    error.add_note(f"logs: {this.folder / 'logs'}")
    return error
