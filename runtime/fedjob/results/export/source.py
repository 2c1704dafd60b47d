"""The source of an export: the final model in a run folder, verified, with its lineage."""

from __future__ import annotations

import hashlib
import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from ...api import JobSpec
from ...api.v1alpha1.inputs import AssignedInput
from ...errors import ConfigError, StateError
from ...jobfile import JobFileError
from ...jobfile.load import load_stored
from ...pretrained import inputs
from ...server.state import formats
from ...telemetry.records import (
    BEST_FILE,
    HISTORY_FILE,
    IMAGES_FILE,
    INPUTS_FOLDER,
    STATUS_FILE,
    BestModel,
    JobRef,
    Status,
    read_history,
    read_status,
)
from ...transport.objects.tensor_file import file_digest
from ..run_folder import read_inputs
from .card import Run
from .lineage import Job, Lineage, Model, derive

MODEL_FILE = "model.safetensors"
XGBOOST_FILE = "model.json"
_JOB_FILE = "job.yaml"
_BLOCK_BYTES = 1 << 20


@dataclass(frozen=True)
class Blocks:
    """A file that is read block by block, any number of times. progress: takes the bytes read and the total."""

    path: Path
    progress: Callable[[int, int], None]

    def __len__(self) -> int:
        return self.path.stat().st_size  # in bytes: requests takes it for Content-Length

    def __iter__(self) -> Iterator[bytes]:
        size = len(self)
        with self.path.open("rb") as file:
            while block := file.read(_BLOCK_BYTES):
                yield block
                self.progress(file.tell(), size)


def best_of(status: Status) -> BestModel:
    """Return the best model of a complete job. Raises StateError if it has kept none."""
    if status.best is None:
        raise StateError(
            f"{status.job.name} has no best model: a job keeps one if it sets spec.model.best or "
            "spec.workflow.stopWhen, and its sites send that metric"
        )
    return status.best


def read_lineage(folder: Path, progress: Callable[[int, int], None], *, best: bool = False) -> Lineage:
    """Verify a run's final or best model and return its lineage. Raises StateError as `read_run`."""
    return read_run(folder, progress, best=best).lineage


def read_run(folder: Path, progress: Callable[[int, int], None], *, best: bool = False) -> Run:
    """Verify a run's final or best model and return its lineage and records. progress: as in `Blocks`.

    Raises StateError if the job is not complete, or if one of its files is missing or damaged.
    """
    try:
        formats.check(folder, formats.RESULTS)
        status = read_status(folder / STATUS_FILE)
        if status is None or status.state != "Complete":
            found = f"its state is {status.state}, expected Complete" if status else f"{STATUS_FILE} is missing"
            raise StateError(f"{folder} has no final model: {found}; wait for the run, or resume it")
        resource, history = load_stored(folder / _JOB_FILE), read_history(folder / HISTORY_FILE)
        workflow = resource.spec.workflow
        if not workflow.traits.has_global_model:
            raise StateError(f"{folder} has no model to export: the workflow {workflow.type} makes no global model")
        name, digest = (BEST_FILE, best_of(status).digest) if best else (MODEL_FILE, status.model.digest)
        model = _verified(Blocks(folder / name, progress), digest)
        lineage = derive(_job(folder, status.job), model, resource, history, status.initial_model)
        records_changes = "privacyChanges" in json.loads((folder / STATUS_FILE).read_bytes())
    except OSError as e:
        raise StateError(f"{e.filename or folder}: {e.strerror}") from e
    except (JobFileError, ValueError) as e:
        raise StateError(str(e)) from e
    if lineage.rounds < (completed := status.progress.completed_rounds):
        raise StateError(f"{folder / HISTORY_FILE}: has {lineage.rounds} of {completed} rounds; restore the file")
    if best:  # later rounds have not made it
        chosen = best_of(status)
        earlier = [record for record in history if record.round < chosen.rounds]
        lineage = replace(
            derive(lineage.job, model, resource, earlier, status.initial_model), metrics={chosen.metric: chosen.value}
        )
    has_privacy_history = records_changes or status.job.attempt == 1
    lineage = replace(lineage, inputs=_verify_inputs(folder, resource.spec))
    return Run(lineage, resource.spec, status, history, best, has_privacy_history)


@contextmanager
def named_as_model(model: Path) -> Iterator[Path]:
    """Yield a model's file under the name that it has in every export. Raises OSError."""
    if model.name == MODEL_FILE:
        yield model
        return
    with tempfile.TemporaryDirectory() as folder:
        named = Path(folder, MODEL_FILE)
        try:
            named.symlink_to(model.resolve())
        except OSError:  # a file system without links
            shutil.copyfile(model, named)
        yield named


def _verify_inputs(folder: Path, spec: JobSpec) -> tuple[AssignedInput, ...]:
    try:
        pinned = tuple(read_inputs(folder))
        if len(pinned) != len(spec.inputs or ()):
            raise ConfigError(f"{folder}: lacks the record of the job's inputs; restore it, or download the job again")
        for each in pinned:
            inputs.verify(folder / INPUTS_FOLDER / each.name, each.digest)
    except ConfigError as e:
        raise StateError(str(e)) from e
    return pinned


def _verified(model: Blocks, digest: str) -> Model:
    if (found := file_digest(model.path)) != digest:
        raise StateError(f"{model.path}: has changed since the job wrote it: digest {found}, expected {digest}")
    sha256 = hashlib.sha256()
    for block in model:
        sha256.update(block)
    return Model(digest, sha256.hexdigest(), len(model))


def _job(folder: Path, job: JobRef) -> Job:
    digest = "sha256:" + hashlib.sha256((folder / _JOB_FILE).read_bytes()).hexdigest()
    try:
        images = TypeAdapter(dict[str, str]).validate_json((folder / IMAGES_FILE).read_bytes())
    except FileNotFoundError:
        return Job(job.name, job.uid, job.attempt, digest, "local", {})
    except ValidationError as e:
        raise StateError(f"{folder / IMAGES_FILE}: damaged; export the job from its cluster again") from e
    return Job(job.name, job.uid, job.attempt, digest, "cluster", images)
