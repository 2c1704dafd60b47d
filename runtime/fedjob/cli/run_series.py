"""`fedjob run` with `--vary`, `--seeds` or `--baseline`: the jobs of a series one after the other, and their comparison."""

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
from ..errors import FedJobError
from ..jobfile import JobFileError
from ..jobfile.job_series import Member, Series
from ..jobfile.load import load_stored
from ..local import containers
from ..local.mode import Mode
from ..local.paths import usable
from ..local.run import Run
from ..results import run_folder, series_folder
from ..results.report.comparison_figures import list_gains, list_means
from ..results.report.comparison_page import COMPARISON_FILE
from ..results.report.differences import differences
from ..results.report.results import results
from ..results.report.summary import read_outcome
from ..telemetry.records import STATUS_FILE, read_status, to_json
from . import EXIT_INTERRUPTED
from .options import Output
from .report import compare_folders, write_comparison
from .run import EXIT_REFUSED, resume_command, run_and_show

PrepareRun = Callable[[FederatedJob, Path], tuple[Run, Mode]]
"""Returns the run of a job in a run directory, and its mode."""


def run_series(
    series: Series, prepare: PrepareRun, runs: Path, output: Output, *, resume: bool, as_site: bool = False
) -> int:
    """Run the jobs that are not complete, and compare all. A failed job does not stop the others.

    Returns the exit code. Raises FedJobError if the series cannot start or go on.
    """
    with usable(f"--runs {runs}"):
        if resume:
            folder = series_folder.latest(runs, series.name)
            for earlier in filter(None, (series_folder.find_run(folder, member.name) for member in series.members)):
                containers.check_mode(earlier, as_site=as_site)
        else:
            folder = series_folder.claim(runs, series.name, shlex.join(["fedjob", *sys.argv[1:]]))

    failed = []
    for number, member in enumerate(series.members, start=1):
        say_error(f"job {number} of {len(series.members)}: {member.text or 'as in the job file'}")
        code = _run_member(member, prepare, folder, output)
        if code in (EXIT_INTERRUPTED, EXIT_REFUSED):
            return code
        if code != 0:
            failed.append(member.name)

    _conclude(series, folder, output)
    if failed:
        again = resume_command(sys.argv[1:])
        say_error(f"failed: {names_text(failed)}; to run only these again: {again}")
    return 1 if failed else 0


def _run_member(member: Member, prepare: PrepareRun, folder: Path, output: Output) -> int:
    """Run or resume one job, unless it is complete; return its exit code."""
    with usable(str(folder)):
        earlier = series_folder.find_run(folder, member.name)
        if earlier is not None and _is_complete(earlier):
            say_error(f"{member.name} is complete{_describe_changes(earlier, member.job)}")
            return 0
        run, mode = prepare(member.job, earlier or run_folder.claim(folder, member.name))
    code = run_and_show(run, mode, output, resume=earlier is not None, prints_results=False)
    if run.interrupted and code != EXIT_INTERRUPTED:  # the job had ended, but the series has not
        say_error(f"interrupted; resume with: {resume_command(sys.argv[1:])}")
        return EXIT_INTERRUPTED
    return code


def _is_complete(folder: Path) -> bool:
    try:
        status = read_status(folder / STATUS_FILE)
    except ValueError as e:
        raise FedJobError(f"{e}; to run this job again, delete {folder}") from e
    return status is not None and status.state == "Complete"


def _describe_changes(folder: Path, job: FederatedJob) -> str:
    """Return a clause that names the fields in which a complete run differs from today's job; "" if there are none."""
    try:
        changed = [each.field for each in differences([load_stored(folder / run_folder.JOB_FILE), job])]
    except JobFileError:
        return ""  # the comparison says that the run's spec is unknown
    if not changed:
        return ""
    return f", and keeps its earlier {names_text(changed)}; to run it again, delete {folder}"


def _conclude(series: Series, folder: Path, output: Output) -> None:
    """Write the comparison of all jobs, and print it."""
    with usable(str(folder)):
        found = [series_folder.find_run(folder, member.name) for member in series.members]
    folders = [path for path in found if path is not None]
    page = folder / COMPARISON_FILE
    comparison = compare_folders(folders)
    write_comparison(comparison, page, to_stderr=output == "json")
    if output == "json":
        figures = {"means": list_means(comparison), "gains": list_gains(comparison)}
        emit(json.dumps({"comparison": os.fspath(page), **figures, "runs": _list_results(folders)}, indent=2) + "\n")


def _list_results(folders: Sequence[Path]) -> list[object]:
    return [to_json(results(read_outcome(folder), folder, folder / "report.html")) for folder in folders]
