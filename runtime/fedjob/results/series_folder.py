"""The folder of a series of local runs, runs/NAME-series-NN, which holds an ordinary run folder for each job.

A series has a folder of its own so that resuming it cannot mistake a run of an earlier series for one of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ..api import FederatedJob
from ..base.files import atomic_write
from ..base.text.formatting import names_text
from ..errors import ConfigError, FedJobError
from ..jobfile import JobFileError
from ..jobfile.load import load_stored
from ..telemetry.records import STATUS_FILE, read_status
from . import run_folder
from .report.differences import differences

_COMMAND_FILE = "series.txt"  # marks the folder, and tells people how it was made


def claim(runs: Path, name: str, command: str) -> Path:
    """Create the folder of a new series of the job `name`. Raises ConfigError and OSError."""
    folder = run_folder.claim(runs, f"{name}-series")
    atomic_write(folder / _COMMAND_FILE, f"{command}\n".encode(errors="backslashreplace"))
    return folder


def latest(runs: Path, name: str) -> Path:
    """Return the folder of the job's newest series. Raises ConfigError if there is none, and OSError."""
    numbered = (path for path in runs.glob(f"{name}-series-*") if path.name.rpartition("-")[0] == f"{name}-series")
    found = [path for path in numbered if is_series(path)]
    if not found:
        raise ConfigError(f"{runs}: no series of {name} to resume; start one without --resume")
    return max(found, key=lambda path: ((path / _COMMAND_FILE).stat().st_mtime_ns, path.name))


def is_series(folder: Path) -> bool:
    """Return whether a path is the folder of a series."""
    try:
        return (folder / _COMMAND_FILE).is_file()
    except OSError:  # an invalid name or a folder without access
        return False


def list_runs(folder: Path) -> list[Path]:
    """Return the run folders of a series, by name, without the steps that lead up to its jobs. Raises OSError."""
    runs = sorted(path for path in folder.iterdir() if run_folder.is_run(path))
    return [path for path in runs if not _is_earlier_step(path)] or runs


def _is_earlier_step(run: Path) -> bool:
    try:
        job = load_stored(run / run_folder.JOB_FILE)
    except JobFileError:
        return False
    steps = job.spec.study.steps if job.spec.study else None
    return job.metadata.name in (steps or ())[:-1]


def find_run(folder: Path, name: str) -> Path | None:
    """Return the run of one job of a series; None if it has not begun. Raises ConfigError and OSError."""
    has_begun = any(
        path.parent.parent.name.rpartition("-")[0] == name for path in folder.glob(f"*/{run_folder.RECORD}")
    )
    return run_folder.latest(folder, name) if has_begun else None


def is_complete(run: Path) -> bool:
    """Return whether a run of a series is complete, so that it keeps its results. Raises FedJobError and OSError."""
    try:
        status = read_status(run / STATUS_FILE)
    except ValueError as e:
        raise FedJobError(f"{e}; to run this job again, delete {run}") from e
    return status is not None and status.state == "Complete"


def check_order(folder: Path, jobs: Sequence[FederatedJob]) -> None:
    """Raise ConfigError if a step would run again although later jobs have begun with its former results."""
    study = jobs[0].spec.study
    runs = [find_run(folder, job.metadata.name) for job in jobs]
    for position, step in enumerate(study.steps[:-1] if study and study.steps else ()):
        run = runs[position]
        later = [str(each) for each in runs[position + 1 :] if each]
        if later and not (run and is_complete(run)):
            raise ConfigError(
                f"{step} has to run again, but later steps have used its former run; delete {' '.join(later)} too, "
                "or start over without resuming"
            )


def describe_complete(run: Path, job: FederatedJob) -> str:
    """Return the line for a complete run, with the fields in which it differs from today's job."""
    line = f"{job.metadata.name} is complete"
    try:
        changed = [each.field for each in differences([load_stored(run / run_folder.JOB_FILE), job])]
    except JobFileError:
        return line  # the comparison says that the run's spec is unknown
    if not changed:
        return line
    return f"{line}, and keeps its earlier {names_text(changed)}; to run it again, delete {run}"
