"""Run folders as the runs of a comparison: their labels, specs and scripts."""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Mapping, Sequence
from itertools import islice
from pathlib import Path

from ..api import FederatedJob
from ..api.globs import fits_name
from ..api.limits import COMPARED_BYTES, WORKING_FILES
from ..base.text.formatting import names_text
from ..base.text.sanitize import one_line
from ..errors import ConfigError
from ..jobfile import JobFileError
from ..jobfile.job_folder import is_job_file, walk
from ..jobfile.load import load_stored
from . import run_folder
from .report.compared_run import ComparedRun
from .report.comparison import Comparison
from .report.groups import REPEATED_FIELDS, find_varied_fields
from .report.summary import read_outcome

# Not JSON, CSV or text, which scripts also write.
_SCRIPTS = (".py", ".sh", ".r", ".jl", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".gin")


def distinct(folders: Sequence[Path]) -> list[Path]:
    """Return each folder once, by whichever path or link it is given."""
    found: dict[Path, Path] = {}
    for folder in folders:
        found.setdefault(folder.resolve(), folder)
    return list(found.values())


def labels(folders: Sequence[Path]) -> list[str]:
    """Return the name of each folder, with as many of its parents as tell it from the others of that name."""
    paths = [Path(os.path.normpath(folder.absolute())).parts for folder in folders]
    found = []
    for parts in paths:
        unique = (n for n in range(1, len(parts)) if sum(other[-n:] == parts[-n:] for other in paths) == 1)
        found.append(one_line(str(Path(*parts[-next(unique, len(parts)) :]))))
    return found


def read_comparison(folders: Mapping[str, Path], over: Sequence[str] = ()) -> Comparison:
    """Read run folders, given by label. over: further fields to average over, as for `--set`; `*` matches any text.

    Raises OSError, and ValueError if a file is corrupt or the runs do not differ in such a field.
    """
    runs = []
    for label, folder in folders.items():
        job = _job(folder)
        runs.append(ComparedRun.of(label, read_outcome(folder), job, _scripts(folder, job) if job else None))
    fields = [field.removeprefix("spec.") for field in over]
    comparison = Comparison(tuple(runs), (*REPEATED_FIELDS, *fields))
    for field in fields:
        if fits_name(field, "workflow.type"):
            raise ValueError(f"cannot average over {field}: runs of different workflows stay apart")
        if not find_varied_fields(runs, [field]):
            differing = names_text([each.field for each in comparison.differences]) or "no field"
            raise ValueError(f"cannot average over {field}: the runs differ in {differing}")
    return comparison


def _job(folder: Path) -> FederatedJob | None:
    try:
        job = load_stored(folder / run_folder.JOB_FILE)
    except JobFileError:
        return None
    with contextlib.suppress(ConfigError):  # a download has no such record
        if job.spec.workflow.quorum is None and run_folder.recall(folder)["quorum_of_one"]:
            return job.with_quorum(max(len(job.spec.required_sites), 1))
    return job


def _scripts(folder: Path, job: FederatedJob) -> dict[str, str] | None:
    """Return the scripts of a run by name: those in its spec, else the copies of its first site; None without any."""
    if job.spec.trainer.files:
        return {name: text for name, text in job.spec.trainer.files.items() if _is_script(name, job)}
    working = folder / "sites" / job.spec.sites[0].name
    found = {}
    for name in islice((name for name in walk(working) if _is_script(name, job)), WORKING_FILES.value):
        path = working / name
        # A link shows the file of today, not the one that ran.
        if path.is_file() and not path.is_symlink() and not is_job_file(path):
            found[name] = _text(path)
    return found or None


def _is_script(name: str, job: FederatedJob) -> bool:
    return name.lower().endswith(_SCRIPTS) or any(word.rpartition("=")[2] == name for word in job.spec.trainer.command)


def _text(path: Path) -> str:
    with path.open("rb") as file:
        if path.stat().st_size > COMPARED_BYTES.value:
            return f"SHA-256 {hashlib.file_digest(file, 'sha256').hexdigest()}"
        return file.read().decode("utf-8-sig", errors="backslashreplace")
