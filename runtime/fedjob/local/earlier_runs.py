"""The runs of earlier jobs, from which a local run takes its inputs and its initial model."""

from __future__ import annotations

import logging
import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ..api.earlier_training import explain_seen_rows
from ..api.v1alpha1.inputs import AssignedInput, Input
from ..base.files import atomic_writer, exists, list_matches
from ..errors import ConfigError
from ..jobfile import JobFileError
from ..jobfile.load import load_stored
from ..pretrained.inputs import verify
from ..results import run_folder, series_folder
from ..server.inputs import copy_results
from ..telemetry.records import INPUTS_FOLDER, STATUS_FILE, Status, read_status
from ..telemetry.site_record import MODEL_FILE
from . import initial_file
from .run import Run

log = logging.getLogger("fedjob.local")

_ROUNDING_SECONDS = 2  # of a file's time, in the coarsest file systems


@dataclass(frozen=True)
class _EarlierRun:
    directory: Path
    status: Status

    def __str__(self) -> str:
        return os.path.relpath(self.directory)


def provide_inputs(run: Run) -> None:
    """Copy a run's inputs to its directory, unless it has begun with them. Raises ConfigError and OSError."""
    pinned = run_folder.read_inputs(run.folder)
    for each in pinned:
        verify(run.folder / INPUTS_FOLDER / each.name, each.digest)
        _note_later_run(run, each.job, run.folder / INPUTS_FOLDER / each.name)
    if not pinned:
        run_folder.write_inputs(run.folder, [_copy_input(run, each) for each in run.job.spec.inputs or ()])


def _copy_input(run: Run, wanted: Input) -> AssignedInput:
    field = f"spec.inputs: {wanted.from_job}"
    earlier = _find_complete_run(run, wanted.from_job, field)
    target = run.folder / INPUTS_FOLDER / wanted.directory
    try:
        spec = load_stored(earlier.directory / run_folder.JOB_FILE).spec
        if earlier.status.model.digest and spec.model.deliver is False:
            raise ConfigError("keeps its model from sites (model.deliver: false); name another job")
        digest, size_bytes = copy_results(spec.workflow.type, earlier.directory, target)
    except (ConfigError, JobFileError) as e:
        raise ConfigError(f"{field}: {earlier} {e}") from e
    log.warning("input   %s: from %s", wanted.directory, earlier)
    return AssignedInput.model_construct(
        name=wanted.directory, job=wanted.from_job, job_uid=earlier.status.job.uid, digest=digest, size=size_bytes
    )


def _note_later_run(run: Run, job: str, copy: Path) -> None:
    latest = _find_latest_run(run, job)
    if latest is not None and latest.status.updated_at > copy.stat().st_mtime + _ROUNDING_SECONDS:
        log.warning("input   this run keeps the results of %s that it began with, although %s is newer", job, latest)


def provide_initial_model(run: Run, job: str, digest: str | None) -> Path:
    """Return the run's copy of an earlier job's final model. Raises ConfigError and OSError."""
    field = f"spec.model.initial.fromJob: {job}"
    copy = run.folder / "state" / "initial.safetensors"
    if exists(copy):
        _note_later_run(run, job, copy)
        return copy
    earlier = _find_complete_run(run, job, field)
    final_digest = earlier.status.model.digest
    if not final_digest:
        raise ConfigError(f"{field}: {earlier} has no global model; name a job that trains one")
    if digest not in (None, final_digest):
        raise ConfigError(f"{field}: {earlier} has a model with digest {final_digest}, expected {digest}")
    earlier_spec = load_stored(earlier.directory / run_folder.JOB_FILE).spec
    if why := explain_seen_rows(run.job.spec, earlier_spec.model_dump(by_alias=True)):
        raise ConfigError(f"{field}: {earlier} {why}")
    source = initial_file.checked(earlier.directory / MODEL_FILE, final_digest, copy.parent)
    log.warning("model   from %s", earlier)
    with source.open("rb") as model, atomic_writer(copy) as target:
        shutil.copyfileobj(model, target)
    return copy


def _find_complete_run(run: Run, job: str, field: str) -> _EarlierRun:
    """Return a job's latest run. An older one would have the results of other code or data."""
    latest = _find_latest_run(run, job)
    if latest is None:
        where = os.path.relpath(_locate_runs(run))
        raise ConfigError(f"{field}: {where} has no run of this job; run it first, or download its results there")
    if latest.status.state != "Complete":
        raise ConfigError(f"{field}: its latest run, {latest}, is not complete; resume that run, or delete it")
    return latest


def _find_latest_run(run: Run, job: str) -> _EarlierRun | None:
    """Return a job's run in the same series, or else its latest one among all runs and series."""
    runs = _locate_runs(run)
    found = list(_list_runs(run.folder.parent, job)) if runs != run.folder.parent else []
    if not found:
        parents = [runs, *filter(series_folder.is_series, runs.iterdir())]
        found = [each for parent in parents for each in _list_runs(parent, job)]
    return max(found, key=lambda each: each.status.updated_at, default=None)


def _locate_runs(run: Run) -> Path:
    parent = run.folder.parent
    return parent.parent if series_folder.is_series(parent) else parent


def _list_runs(parent: Path, job: str) -> Iterator[_EarlierRun]:
    """Yield a job's local runs and downloads in a directory. Raises ConfigError if one is damaged."""
    for directory in list_matches(parent, f"{job}-*"):
        if directory.name.rpartition("-")[0] != job or not directory.is_dir():
            continue
        try:
            status = read_status(directory / STATUS_FILE)
        except ValueError as e:
            raise ConfigError(f"{e}; restore this run, or delete it") from e
        if status is not None and status.job.name == job:
            yield _EarlierRun(directory, status)
