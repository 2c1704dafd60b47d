"""`fedjob run`: a job on this machine, with its live view, its results and the command to resume it."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from ..api.endings import NEW_RUN
from ..api.v1alpha1.defects import KINDS
from ..base.screen import console
from ..base.terminal import discard_output, emit, say, say_error
from ..base.text.formatting import names_text, plural
from ..base.text.sanitize import hide_passwords
from ..errors import FedJobError
from ..local import execution
from ..local.containers import InContainers
from ..local.mode import Mode
from ..local.run import Run
from ..results.report.results import results
from ..results.report.summary import read_outcome
from ..results.trackers.companion import Companion
from ..results.views.live import final_table, saving_text
from ..telemetry import logs, privacy
from ..telemetry.records import BEST_FILE, SITE_MODELS_FOLDER, STATISTICS_FILE, STATUS_FILE, read_status, to_json
from ..telemetry.table_csv import ESTIMATES_FILE, FOREST_FILE, SCORES_FILE, TABLES_FILE
from . import EXIT_INTERRUPTED
from .options import Output

EXIT_REFUSED = 2
# What must change before a resume, as the same job would fail in the same way.
_BEFORE_RESUME = {
    **dict.fromkeys(("WorkflowFailed", "OutOfRange", *KINDS), "correct the cause, then "),
    "DeadlineExceeded": "raise or remove spec.activeDeadlineSeconds, then ",
}
_RESULT_FILES = {
    "model": "model.safetensors",
    "models": SITE_MODELS_FOLDER,
    "result": STATISTICS_FILE,
    "tables": TABLES_FILE,
    "scores": SCORES_FILE,
    "effects": ESTIMATES_FILE,
    "plot": FOREST_FILE,
}


def resume_command(arguments: Sequence[str], program: str = "fedjob") -> str:
    """Return the shell command that resumes a run from the same working directory. arguments: of the command."""
    return shlex.join([program, *(hide_passwords(word) for word in arguments if word != "--resume"), "--resume"])


def run_and_show(
    this: Run, mode: Mode, output: Output, *, resume: bool, prints_results: bool = True, program: str = "fedjob"
) -> int:
    """Run a job, show its progress and print its results. Returns the exit code."""
    again = resume_command(sys.argv[1:], program)
    with Companion(this.job, this.folder, say_error) as trackers:
        code = _run_and_show(this, mode, trackers, output, again, resume=resume, prints_results=prints_results)
        trackers.interrupted = code == EXIT_INTERRUPTED
    return code


def _run_and_show(
    this: Run, mode: Mode, trackers: Companion, output: Output, again: str, *, resume: bool, prints_results: bool
) -> int:
    logs.as_text(logging.WARNING, "%(message)s")
    folder = Path(os.path.relpath(this.folder))
    execution.announce(this, mode, folder, say_error, resume=resume)
    try:
        code = execution.execute(this, mode, trackers, console(stderr=output == "json"), resume=resume)
    except KeyboardInterrupt:
        this.interrupted = True
        code = EXIT_INTERRUPTED
        if not this.folder.exists():  # the run had not started
            say_error("interrupted")
            return code
        end = this.result()
        if end is not None:  # the job had ended; only scripts were still running
            code = 0 if end.state == "Complete" else 1
        else:
            say_error(f"interrupted; resume with: {again}")
    except FedJobError as e:
        say_error(str(e))
        return EXIT_REFUSED
    _conclude(this, folder, code, output if prints_results else None, again)
    if code == 0 and isinstance(mode, InContainers):
        return _judge_rehearsal(this)
    return code


def _judge_rehearsal(this: Run) -> int:
    """Return the exit code of a rehearsal whose job has completed. A quorum or a restart must not hide a failure."""
    if failed := [script.name for script in this.scripts if script.has_failed]:
        say_error(f"rehearsal failed: the job has completed, but the script has failed at {names_text(failed)}")
    return 1 if failed else 0


def _conclude(this: Run, folder: Path, code: int, output: Output | None, again: str) -> None:
    """Write the report, and print the results unless `output` is None.

    A full disk or a closed stdout does not change the exit code.
    """
    page = execution.write_results(this, folder)
    try:
        if output is not None:
            (_print_document if output == "json" else _print_table)(folder, page, complete=code == 0)
        if sys.stdout is not None:
            sys.stdout.flush()
    except OSError as e:
        discard_output()
        if not isinstance(e, BrokenPipeError):  # the reader closed the pipe on purpose
            say_error(f"stdout: {e.strerror}")
    if code != 0 and (status := this.status()) and status.state == "Failed":
        say_error(f"logs    {folder / 'logs'}")
        say_error(f"failed: {status.reason}: {status.message}")
        needs_new_run = NEW_RUN in status.message or status.reason == "ModelUnchanged"  # found after the last round
        if (done := status.progress.completed_rounds) and not needs_new_run:
            first = _BEFORE_RESUME.get(status.reason, "")
            say_error(f"{plural(done, 'round')} completed; {first}resume with: {again}")
    if this.unwritten:
        say_error(f"could not write {this.unwritten}; free disk space, then run: fedjob report {folder}")


def _print_document(folder: Path, page: Path | None, *, complete: bool) -> None:  # noqa: ARG001 - its state says so
    with contextlib.suppress(ValueError):  # a corrupt file, which the report has named already
        emit(json.dumps(to_json(results(read_outcome(folder), folder, page)), indent=2) + "\n")


def _print_table(folder: Path, page: Path | None, *, complete: bool) -> None:
    """Print the table of sites, if the job is complete, and the paths of the results."""
    if complete:
        with contextlib.suppress(ValueError):  # as above
            console().print(final_table(folder))
            if saving := saving_text(folder):
                say(f"traffic {saving}")
        for label, name in _RESULT_FILES.items():
            if (folder / name).exists():
                say(f"{label:8}{folder / name}")
        with contextlib.suppress(ValueError):
            if (status := read_status(folder / STATUS_FILE)) and status.best:
                say(f"best    {folder / BEST_FILE} ({status.best.text})")
    with contextlib.suppress(ValueError):  # a job that has failed has spent ε too
        status = read_status(folder / STATUS_FILE)
        for line in privacy.describe(status) if status else ():
            say(f"privacy {line}")
    if complete:
        say(f"logs    {folder / 'logs'} (what each site's script printed)")
    if page is not None:
        say(f"report  {page if not page.is_absolute() else Path(os.path.relpath(page))}")
