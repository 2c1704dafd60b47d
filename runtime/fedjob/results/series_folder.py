"""The folder of a series of local runs, runs/NAME-series-NN, which holds an ordinary run folder for each job.

A series has a folder of its own so that resuming it cannot mistake a run of an earlier series for one of its own.
"""

from __future__ import annotations

from pathlib import Path

from ..base.files import atomic_write
from ..errors import ConfigError
from . import run_folder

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
    """Return the run folders of a series, by name. Raises OSError."""
    return sorted(path for path in folder.iterdir() if run_folder.is_run(path))


def find_run(folder: Path, name: str) -> Path | None:
    """Return the run of one job of a series; None if it has not begun. Raises ConfigError and OSError."""
    has_begun = any(
        path.parent.parent.name.rpartition("-")[0] == name for path in folder.glob(f"*/{run_folder.RECORD}")
    )
    return run_folder.latest(folder, name) if has_begun else None
