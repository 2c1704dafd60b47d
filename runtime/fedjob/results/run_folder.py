"""Run folders: creating one, and finding those of a job by `state/run.json`, not by name."""

from __future__ import annotations

import contextlib
import fcntl
import json
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from ..api.v1alpha1.inputs import AssignedInput
from ..base.files import atomic_write, is_dir, is_file
from ..base.text.formatting import version_text
from ..errors import ConfigError, StateError
from ..jobfile import JobFileError, defaults
from ..jobfile.load import load_stored
from ..server.state import formats
from ..telemetry.records import HISTORY_FILE, STATUS_FILE

JOB_FILE = "job.yaml"
_INPUTS_FILE = "inputs.json"
RECORD = Path("state") / "run.json"
_MARKS = (HISTORY_FILE, STATUS_FILE, str(RECORD))  # every run folder has at least one of these
_STATE = Path("state") / "checkpoint"
_LAST_NUMBER = 999_999
_LOCK_TRIES = 100


def claim(runs: Path, name: str) -> Path:
    """Create the first free folder of runs/NAME-01, NAME-02, …, safely if runs start at once.

    Raises ConfigError and OSError.
    """
    if runs.is_symlink() and not runs.exists():
        raise ConfigError(f"--runs {runs}: broken link to {runs.readlink()}")
    if runs.exists() and not runs.is_dir():
        raise ConfigError(f"--runs {runs}: Not a directory")
    runs.mkdir(parents=True, exist_ok=True)
    for number in range(1, _LAST_NUMBER + 1):
        folder = runs / f"{name}-{number:02d}"
        try:
            folder.mkdir()
        except FileExistsError:  # also for a broken link
            continue
        return folder
    raise ConfigError(f"--runs {runs}: {name} already has {_LAST_NUMBER} runs; delete some or choose another folder")


def latest(runs: Path, name: str) -> Path:
    """Return the run folder of the job `name` to resume: the latest with a checkpoint, else the latest.

    A run that ended before its first checkpoint has nothing to resume, and must not hide one that has.
    Raises ConfigError if there is none, or if a folder cannot be read.
    """
    found = [p for p in runs.iterdir() if _has_name(p, name) and is_file(p / RECORD)] if is_dir(runs) else []
    found.sort(key=lambda p: (is_dir(p / _STATE), (p / RECORD).stat().st_mtime_ns, p.name), reverse=True)
    for folder in found:
        if recall(folder)["job"] == name:
            return folder
    raise ConfigError(f"{runs}: no run of {name} to resume; start one without --resume")


def is_run(folder: Path) -> bool:
    """Whether `folder` is a run folder, of this version or an older one."""
    try:
        return any((folder / mark).exists() for mark in _MARKS)
    except OSError:  # an invalid name or a folder without access
        return False


def read_inputs(folder: Path) -> list[AssignedInput]:
    """Return the inputs with which a run has begun. Raises ConfigError."""
    path = folder / _INPUTS_FILE
    try:
        return [AssignedInput.model_validate(each) for each in json.loads(path.read_bytes())]
    except FileNotFoundError:
        return []
    except (OSError, ValueError, TypeError) as e:
        raise ConfigError(f"{path}: cannot be read; restore it") from e


def write_inputs(folder: Path, inputs: Sequence[AssignedInput]) -> None:
    """Record the origin and the digest of a run's inputs. Raises OSError."""
    atomic_write(folder / _INPUTS_FILE, json.dumps([each.model_dump() for each in inputs], indent=1).encode())


def take_lock(lock: IO[str]) -> None:
    """Lock a run folder. Raises BlockingIOError if another run has it, and OSError."""
    for _ in range(_LOCK_TRIES):
        with contextlib.suppress(BlockingIOError):
            return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # A shared lock is that of `fedjob track`, which looks whether the job runs; a run's makes this call fail.
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        fcntl.flock(lock, fcntl.LOCK_UN)
        time.sleep(0.02)
    return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def _has_name(folder: Path, name: str) -> bool:
    head, _, number = folder.name.rpartition("-")
    return head == name and number.isascii() and number.isdigit() and 2 <= len(number) <= len(str(_LAST_NUMBER))


def recall(folder: Path) -> dict[str, Any]:
    """Read the record that `remember` wrote, as its arguments. Raises ConfigError, naming the file, if that fails."""
    path = folder / RECORD
    try:
        formats.check(folder, formats.RUN)
        saved = json.loads(path.read_text(encoding="utf-8"))
        if saved["format"] != formats.RUN_RECORD:
            raise ValueError(version_text(saved["format"], formats.RUN_RECORD))
        saved = _upgrade_record(saved, folder)
        return {
            "job": saved["job"],
            "uid": str(saved["uid"]),
            "attempt": int(saved["attempt"]),
            "keys": Path(str(saved.get("keys", ""))),
            "in_place": bool(saved.get("inPlace")),
            "quorum_of_one": bool(saved.get("quorumOfOne")),
            "defaults_version": _read_release(saved.get("defaults", defaults.UNRECORDED)),
            "sites": int(saved.get("sites", 0)),
            "policies": {
                site: {name: str(each[name]) for name in ("file", "digest")}
                for site, each in saved.get("policies", {}).items()
            },
        }
    except StateError as e:
        raise ConfigError(str(e)) from e
    except (OSError, ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as e:
        raise ConfigError(
            f"{path}: cannot resume this run: {_what_is_wrong(e)}; start a new one without --resume"
        ) from e


def _read_release(text: str) -> str:
    """Return a release as MAJOR.MINOR. Raises ValueError unless this fedjob knows its defaults."""
    if not defaults.is_since(defaults.CURRENT, text):
        raise ValueError(f"it has the defaults of fedjob {text}, which is newer")
    return text


def _upgrade_record(saved: dict[str, Any], folder: Path) -> dict[str, Any]:
    """Complete a record of fedjob 0.1, which names no job. Its scripts ran in place, and its default quorum was 1."""
    if "job" in saved:
        return saved
    try:
        name = load_stored(folder / JOB_FILE).metadata.name
    except JobFileError:
        name = folder.name.rpartition("-")[0]
    return {"job": name, "inPlace": True, "quorumOfOne": True, **saved}


def _what_is_wrong(error: Exception) -> str:
    """Return an error in words that make sense without knowledge of Python."""
    if isinstance(error, OSError):
        return error.strerror or str(error)
    if isinstance(error, KeyError):
        return f"{error.args[0]} is missing"
    if isinstance(error, json.JSONDecodeError):
        return f"invalid JSON at line {error.lineno}, column {error.colno}"
    return str(error) if isinstance(error, ValueError) else "unexpected content"


def remember(
    folder: Path,
    *,
    job: str,
    uid: str,
    attempt: int,
    keys: Path,
    in_place: bool = False,
    quorum_of_one: bool = False,
    defaults_version: str = defaults.CURRENT,
    sites: int = 0,
    policies: Mapping[str, Mapping[str, str]] | None = None,
) -> None:
    """Record the run's job and attempt, and what it keeps when it is resumed: see `processes.Run`.

    keys: the folder of its keys, which the next run removes if this one cannot. sites: the value of --sites, or
    0. policies: by site.
    """
    saved = {"format": formats.RUN_RECORD, "job": job, "uid": uid, "attempt": attempt, "keys": str(keys)}
    saved["defaults"] = defaults_version
    saved |= {"sites": sites} if sites else {}
    saved |= {"policies": policies} if policies else {}
    atomic_write(folder / RECORD, json.dumps({**saved, "inPlace": in_place, "quorumOfOne": quorum_of_one}).encode())
