"""Versions of stored formats: `formats.json` states them for a folder, as many files have no place for one.

A folder without it, or a format that it does not name, is of fedjob 0.1 or 0.2.0, whose versions are those below. To
change a format, raise its number, keep reading the earlier ones, and add a stored run to tests/compatibility.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from pathlib import Path

from ...base.files import atomic_write, make_folder, remove_temporary
from ...base.text.formatting import version_text
from ...errors import StateError
from ...telemetry import records
from . import CHECKPOINT_VERSION, job_record, journal

FILE = "formats.json"
RUN_RECORD = 1
_TENSORS = {"tensorFile": 1, "chunkTable": 1}
RESULTS = {"records": records.VERSION, "statistics": 1, "targets": 1, "images": 1, "tensorFile": 1}
"""What users read in a run folder."""
RUN = {
    **RESULTS,
    **_TENSORS,
    "runRecord": RUN_RECORD,
    "attemptRecord": 1,
    "jobRecord": job_record.VERSION,
    "checkpoint": CHECKPOINT_VERSION,
    "journal": journal.VERSION,
}
"""A run folder or a server's volume, with the server's state."""
SITE = {**_TENSORS, "keptState": 1, "heldModels": 1, "trainerState": 1, "spending": 1}
"""The folder in which a site keeps state between rounds."""


def check(folder: Path, own: Mapping[str, int]) -> dict[str, int]:
    """Return the versions that a folder states. Raises StateError if one of `own` is newer there, or it is damaged."""
    path = folder / FILE
    try:
        stated = {str(name): int(version) for name, version in json.loads(path.read_bytes()).items()}
    except FileNotFoundError, NotADirectoryError:
        return {}
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as e:
        raise StateError(f"{path}: damaged; delete it, unless a newer fedjob has used this folder") from e
    for name, version in own.items():
        if stated.get(name, version) > version:
            raise StateError(f"{path}: {name} has {version_text(stated[name], version)}")
    return stated


def mark(folder: Path, own: Mapping[str, int]) -> None:
    """State the versions of what this process writes into a folder. Raises as `check` does, and changes nothing then."""
    stated = check(folder, own)
    if not own.items() <= stated.items():
        with contextlib.suppress(OSError):  # a full disk; without the file, the folder has these very versions
            make_folder(folder)
            remove_temporary(folder / FILE)
            atomic_write(folder / FILE, json.dumps({**stated, **own}, indent=1).encode() + b"\n")
