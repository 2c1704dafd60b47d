"""`fedjob run` with several jobs, one after the other: the steps of a study, and a series with its comparison."""

from __future__ import annotations

import json
import os
import shlex
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from ..api import FederatedJob
from ..base.terminal import emit, say_error
from ..base.text.formatting import names_text
from ..base.text.sanitize import hide_passwords
from ..jobfile.job_series import Member, Series
from ..local import containers, snapshots
from ..local.mode import Mode
from ..local.paths import usable
from ..local.run import Run
from ..results import run_folder, series_folder
from ..results.report.comparison_figures import list_gains, list_means
from ..results.report.comparison_page import COMPARISON_FILE
from ..results.report.results import results
from ..results.report.summary import read_outcome
from ..telemetry.records import to_json
from . import EXIT_INTERRUPTED
from .options import Output
from .report import compare_folders, write_comparison
from .run import EXIT_REFUSED, resume_command, run_and_show

PrepareRun = Callable[[FederatedJob, Path], tuple[Run, Mode]]
"""Returns the run of a job in a run directory, and its mode."""


def run_series(
    series: Series, prepare: PrepareRun, runs: Path, output: Output, *, resume: bool, as_site: bool = False
) -> int:
    """Run the jobs that are not complete, and compare the variants of the last step.

    A failed step stops the study, but a failed variant does not stop the others.

    Returns the exit code. Raises FedJobError if the series cannot start or go on.
    """
    with usable(f"--runs {runs}"):
        if resume:
            folder = series_folder.latest(runs, series.name)
            series_folder.check_order(folder, series.jobs)
            for earlier in filter(None, (series_folder.find_run(folder, member.name) for member in series.members)):
                containers.check_mode(earlier, as_site=as_site)
        else:
            folder = series_folder.claim(runs, series.name, shlex.join(["fedjob", *map(hide_passwords, sys.argv[1:])]))

    variants = series.members[series.earlier_steps :]
    is_compared = len(variants) > 1 or not series.earlier_steps
    again = resume_command(sys.argv[1:])
    failed = []
    for number, member in enumerate(series.members, start=1):
        is_variant = is_compared and number > series.earlier_steps
        label = (member.text or "as in the job file") if is_variant else member.name
        say_error(f"job {number} of {len(series.members)}: {label}")
        code = _run_member(member, prepare, folder, output, prints_results=output != "json" and not is_variant)
        if code in (EXIT_INTERRUPTED, EXIT_REFUSED):
            return code
        if code != 0 and not is_variant:
            say_error(f"the study has stopped at {member.name}; correct the cause, then resume with: {again}")
            if number > 1:
                say_error("if you change data or code that an earlier step has used, start over without --resume")
            _print_steps(series, folder, output)
            return code
        if code != 0:
            failed.append(member.name)

    if not failed:
        snapshots.delete_snapshots(folder)
    if is_compared:
        _conclude(variants, folder, output)
    else:
        _print_steps(series, folder, output)
    if failed:
        say_error(f"failed: {names_text(failed)}; to run only these again: {again}")
    return 1 if failed else 0


def _run_member(member: Member, prepare: PrepareRun, folder: Path, output: Output, *, prints_results: bool) -> int:
    """Run or resume one job, unless it is complete; return its exit code."""
    with usable(str(folder)):
        earlier = series_folder.find_run(folder, member.name)
        if earlier is not None and series_folder.is_complete(earlier):
            say_error(series_folder.describe_complete(earlier, member.job))
            return 0
        run, mode = prepare(member.job, earlier or run_folder.claim(folder, member.name))
    code = run_and_show(run, mode, output, resume=earlier is not None, prints_results=prints_results)
    if run.interrupted and code != EXIT_INTERRUPTED:  # the job had ended, but the series has not
        say_error(f"interrupted; resume with: {resume_command(sys.argv[1:])}")
        return EXIT_INTERRUPTED
    return code


def _find_runs(members: Sequence[Member], folder: Path) -> list[Path]:
    with usable(str(folder)):
        found = [series_folder.find_run(folder, member.name) for member in members]
    return [path for path in found if path is not None]


def _print_steps(series: Series, folder: Path, output: Output) -> None:
    """Print the results of all steps as one document. As a table, each has printed its own."""
    if output == "json":
        emit(json.dumps({"runs": _list_results(_find_runs(series.members, folder))}, indent=2) + "\n")


def _conclude(variants: Sequence[Member], folder: Path, output: Output) -> None:
    """Write the comparison of the variants, and print it."""
    folders = _find_runs(variants, folder)
    page = folder / COMPARISON_FILE
    comparison = compare_folders(folders)
    write_comparison(comparison, page, to_stderr=output == "json")
    if output == "json":
        figures = {"means": list_means(comparison), "gains": list_gains(comparison)}
        emit(json.dumps({"comparison": os.fspath(page), **figures, "runs": _list_results(folders)}, indent=2) + "\n")


def _list_results(folders: Sequence[Path]) -> list[object]:
    return [to_json(results(read_outcome(folder), folder, folder / "report.html")) for folder in folders]
