"""Download of a complete job's results, as the directory of a local run."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import inspect
import json
import os
import re
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from uuid import UUID

from ...api.v1alpha1.inputs import AssignedInput
from ...api.v1alpha1.names import RUN_FOLDER
from ...base.files import atomic_write, exists
from ...errors import StateError
from ...pretrained.inputs import INPUT_FILES
from ...results.export.run_adapters import complete_adapters
from ...results.report.page import write_reports
from ...results.run_folder import write_inputs
from ...server.state import formats
from ...telemetry.records import (
    HISTORY_FILE,
    IMAGES_FILE,
    INPUTS_FOLDER,
    SITE_MODELS_FOLDER,
    STATISTICS_FILE,
    STATUS_FILE,
    read_history,
    read_status,
)
from ...telemetry.site_record import MODEL_FILE
from ...transport.objects import model_files
from ..client import Connection
from ..errors import ClusterError, TargetExists
from ..events import notify, transferring
from ..jobs import Raw, has_global_model, publishes, trains_per_site
from ..sites.output_files import SOURCE_FILE
from ..volumes.download import fetch, part_of
from ..volumes.pod_files import Volume
from . import list_models
from .models import (
    check_complete,
    check_published,
    choose_model,
    fetch_model,
    has_model,
    read_base,
    suggest_export,
    warn_of_missing_sites,
)
from .records import fetch_record, fetch_records

_FILE_SUFFIXES = (".csv", ".html", ".json", ".safetensors")
_LOCK_SECONDS = 0.5
_SITE_AND_DIGEST = re.compile(r"[a-z0-9][-a-z0-9]* [0-9a-f]{64}")


def name_folder(job: Raw) -> str:
    """Return the default name of a job's directory. A later job of the same name gets another one."""
    return f"{job['metadata']['name']}-{UUID(job['metadata']['uid']).hex[:8]}"


async def download_results(cluster: Connection, job: Raw, output: Path | None, image: str) -> Path:
    """Download all that a job has made, write its report, and return the directory. Raises OSError."""
    folder = _prepare_folder(job, output)
    try:
        async with _lock_folder(folder):
            async with Volume(cluster, job, image) as volume:
                await fetch_records(volume, folder)
                await fetch_record(volume, folder / STATISTICS_FILE)
                await _fetch_inputs(volume, folder)
                models = await _fetch_models(volume, folder)
            for model in models:
                await asyncio.to_thread(_write_twins, model)
            await asyncio.to_thread(complete_adapters, folder, read_base(job), is_local=False)
            await asyncio.to_thread(write_reports, folder)
    except (StateError, ValueError) as e:  # a file that is damaged, or of a newer release
        raise ClusterError(str(e)) from e
    if (folder / MODEL_FILE).exists():
        suggest_export(job)
    warn_of_missing_sites(job)
    return folder


async def download_for_export(cluster: Connection, job: Raw, image: str, *, best: bool) -> Path:
    """Download the records and only one model to the job's default directory, and return that. Raises OSError."""
    check_published(job)
    folder = _prepare_folder(job, None)
    async with _lock_folder(folder), Volume(cluster, job, image) as volume:
        await fetch_records(volume, folder)
        await _fetch_inputs(volume, folder)
        await _fetch_global_model(volume, folder, best=best)
    return folder


async def _fetch_inputs(volume: Volume, folder: Path) -> None:
    """Download the job's inputs with their digests, by which an export verifies them."""
    fields = AssignedInput.model_fields.values()
    stated = volume.job["status"].get("inputs") or ()
    inputs = [AssignedInput.model_validate({field.alias: each.get(field.alias) for field in fields}) for each in stated]
    for each in inputs:
        (folder / INPUTS_FOLDER / each.name).mkdir(parents=True, exist_ok=True)
        for file in INPUT_FILES:
            name = f"{INPUTS_FOLDER}/{each.name}/{file}"
            await fetch_record(volume, folder / name, name)
    if inputs:
        write_inputs(folder, inputs)


def _prepare_folder(job: Raw, output: Path | None) -> Path:
    check_complete(job)
    folder = output or Path("runs", name_folder(job))
    if folder.suffix.lower() in _FILE_SUFFIXES or folder.is_file():
        raise TargetExists(f"{folder}: the results of {job['metadata']['name']} are several files; name a directory")
    folder.mkdir(parents=True, exist_ok=True)
    if folder.name != name_folder(job):
        _reserve(folder, job["metadata"]["uid"])
    formats.mark(folder, formats.RESULTS)
    atomic_write(folder / IMAGES_FILE, json.dumps(_images(job)).encode())
    notify(f"downloading {job['metadata']['name']} to {folder}")
    return folder


@contextlib.asynccontextmanager
async def _lock_folder(folder: Path) -> AsyncIterator[None]:
    """Wait for any other download into a folder, as both would append to the same partial files."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        if not _try_lock(descriptor):
            notify(f"waiting for another download to {folder}")
            while not _try_lock(descriptor):
                await asyncio.sleep(_LOCK_SECONDS)
        yield
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as e:
        return not isinstance(e, BlockingIOError)  # some network file systems cannot lock a folder
    return True


def _reserve(folder: Path, uid: str) -> None:
    """Raise TargetExists if a folder has other files, which would pass for this job's results."""
    note = folder / SOURCE_FILE
    if note.is_file() and note.read_bytes() == uid.encode():
        return
    if any(path != note for path in folder.iterdir()):
        raise TargetExists(f"{folder} is neither empty nor an earlier download of this job; name a new directory")
    note.write_bytes(uid.encode())


def _images(job: Raw) -> dict[str, str]:
    """Return the images that a job ran with, by role."""
    found = {
        "trainer": job["spec"]["trainer"].get("image") or job["status"].get("runtimeImage"),
        "server": (job["status"].get("server") or {}).get("image"),
    }
    return {role: image for role, image in found.items() if image}


async def _fetch_models(volume: Volume, folder: Path) -> list[Path]:
    """Download the models that a folder lacks, and return the paths of all."""
    job = volume.job
    if trains_per_site(job):
        return await _fetch_site_models(volume, folder)
    if not has_global_model(job):
        return []
    if not publishes(job):
        notify(f"the model of {job['metadata']['name']} stays at the sites (spec.workflow.options.publish is false)")
        return []
    models = [await _fetch_global_model(volume, folder, best=False)]
    status = read_status(folder / STATUS_FILE)
    if status and status.best:
        models.append(await _fetch_global_model(volume, folder, best=True))
    return models


async def _fetch_global_model(volume: Volume, folder: Path, *, best: bool) -> Path:
    file, model = await choose_model(volume, best=best)
    if not await has_model(folder / file, model):
        await fetch_model(volume, file, model, folder / file)
    return folder / file


async def _fetch_site_models(volume: Volume, folder: Path) -> list[Path]:
    """Download each site's model. No status has their digests, so the pod computes them."""
    program = ["python", "-S", "-c", inspect.getsource(list_models), f"{RUN_FOLDER}/{SITE_MODELS_FOLDER}"]
    digests = json.loads(await volume.output(program))
    rounds = [record for record in read_history(folder / HISTORY_FILE) if record.kind == "Train"]
    trained = {site for record in rounds for site in record.contributors}
    models = []
    for site in sorted({*digests, *trained}):
        if not _SITE_AND_DIGEST.fullmatch(f"{site} {digests.get(site)}"):  # both become parts of a path
            raise ClusterError(f"the volume of {volume.job['metadata']['name']} has no model of the site {site!r}")
        file = f"{SITE_MODELS_FOLDER}/{site}/{MODEL_FILE}"
        await _fetch_site_model(volume, file, digests[site], folder / file)
        models.append(folder / file)
    return models


async def _fetch_site_model(volume: Volume, file: str, digest: str, target: Path) -> None:
    if target.exists() and await asyncio.to_thread(list_models.hash_file, target) == digest:
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    part = part_of(target, digest)
    with transferring(file) as tell:
        await fetch(partial(volume.read, file), part, tell)
    if await asyncio.to_thread(list_models.hash_file, part) != digest:
        part.unlink()
        raise ClusterError(f"{target}: the download differs from the file on the server's volume; try again")
    part.replace(target)


def _write_twins(model: Path) -> None:
    """Publish a model as its server did, with the files of PEFT or XGBoost beside it."""
    staged = model.rename(part_of(model, "staged"))
    try:
        model_files.place(staged, model)
    finally:
        if exists(staged):
            staged.rename(model)
