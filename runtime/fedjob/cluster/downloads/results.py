"""Download of a job's model and report from its server's volume."""

from __future__ import annotations

import asyncio
import json
import tempfile
from pathlib import Path
from uuid import UUID

from ...api.v1alpha1.names import FEDERATED_JOB
from ...base.progress import bar
from ...base.terminal import say
from ...cli.cluster.runner import EXIT_USAGE, program
from ...errors import StateError
from ...jobfile.load import dumped
from ...results.report.page import build
from ...telemetry import stored_report
from ...telemetry.records import (
    BEST_FILE,
    HISTORY_FILE,
    IMAGES_FILE,
    METRICS_FILE,
    STATUS_FILE,
    FinalModel,
    Status,
    from_json,
    read_history,
)
from ..access import needs
from ..access.access_review import explain
from ..client import Connection
from ..errors import ApiFailure, ClusterError
from ..jobs import Raw, find, publishes, trains_per_site, verdict
from ..status.job_view import summarize
from ..status.next_steps import call, has_checkpoint
from ..status.views import line
from ..volumes.download import fetch, part_of, settle
from ..volumes.pod_files import NoSuchFile, Volume
from .stored_report import read_stored_report

MODEL_FILE = "model.safetensors"


class InTheWay(ClusterError):  # noqa: N818 - a state
    """The target file already exists."""

    exit_code = EXIT_USAGE

    def __init__(self, target: Path, *, differs: bool = False) -> None:
        found = "exists and differs" if differs else "exists"
        super().__init__(f"{target} {found}; choose another file with -o, or overwrite it with --force")


async def download(cluster: Connection, name: str, target: Path, image: str, *, force: bool, best: bool = False) -> int:
    """Download a job's final or best model to `target` and verify it against the digest in the job's status."""
    job = await _complete(cluster, name)
    async with Volume(cluster, job, image) as volume:
        file, model = await _chosen(job, volume, best=best)
        if target.exists() and not force:
            if await asyncio.to_thread(_is, target, model):
                say(f"{target} already has this model", err=True)
                return with_other_formats(target)
            raise InTheWay(target, differs=True)
        part = await _fetched(volume, file, model, target)
    await asyncio.to_thread(settle, part, target, model.digest)
    say(target)
    return with_other_formats(target)


def with_other_formats(model: Path) -> int:
    """Write the files of PEFT or XGBoost beside a downloaded model, if it is one of theirs; return the exit code."""
    from ...transport.objects.adapter_files import write_adapter  # loads numpy, which other commands do not need
    from ...transport.objects.xgboost_file import write_xgboost

    try:
        if write_adapter(model, folder := model.with_name(f"{model.stem}-adapter")):
            say(f"{folder} has the adapter, for PeftModel.from_pretrained", err=True)
        # The stem alone could name a file of the user's.
        if write_xgboost(model, file := model.with_name(f"{model.stem}-xgboost.json")):
            say(f"{file} has the trees, for xgboost.Booster", err=True)
    except StateError as e:
        say(f"cannot look for an adapter or trees in {model}: {e}", err=True)
    return 0


async def download_run(cluster: Connection, name: str, runs: Path, image: str, *, best: bool = False) -> Path:
    """Download a job's final or best model and what its lineage needs; return their folder in `runs`. Raises OSError."""
    from ...server.state import formats  # loads numpy, which other commands do not need

    job = await _complete(cluster, name)
    folder = runs / f"{name}-{UUID(job['metadata']['uid']).hex[:8]}"
    folder.mkdir(parents=True, exist_ok=True)
    formats.mark(folder, formats.RESULTS)
    say(f"downloading {name} to {folder}", err=True)
    (folder / "job.yaml").write_text(write_job_text(job), encoding="utf-8")
    (folder / IMAGES_FILE).write_text(json.dumps(_images(job)), encoding="utf-8")
    async with Volume(cluster, job, image) as volume:
        for file in (HISTORY_FILE, STATUS_FILE):
            (folder / file).unlink(missing_ok=True)  # a download would append to it
            await _bring(volume, folder / file)
        file, model = await _chosen(job, volume, best=best)
        target = folder / file
        if target.exists() and await asyncio.to_thread(_is, target, model):
            return folder
        part = await _fetched(volume, file, model, target)
    await asyncio.to_thread(settle, part, target, model.digest)
    return folder


def _images(job: Raw) -> dict[str, str]:
    """Return the images that a job ran with, by role."""
    found = {
        "trainer": job["spec"]["trainer"].get("image") or job["status"].get("runtimeImage"),
        "server": (job["status"].get("server") or {}).get("image"),
    }
    return {role: image for role, image in found.items() if image}


def check_published(job: Raw) -> None:
    """Raise ClusterError if a job's server never gets its model, or the job has no global one."""
    name = job["metadata"]["name"]
    if trains_per_site(job):
        raise ClusterError(f"{name} trains each site by itself and has no global model; see {call('report', job)}")
    if not publishes(job):
        how = f"ask a site with outputs.claim to run `{program()} site download`"
        raise ClusterError(f"{name} leaves its model at the sites (spec.workflow.options.publish is false); {how}")


async def _complete(cluster: Connection, name: str) -> Raw:
    """Return a job. Raises ClusterError unless it is complete and publishes its model."""
    job = await find(cluster, name)
    check_published(job)
    end = verdict(job)
    so_far = f"; for the model of its last round: {call('download', job)} --checkpoint" if has_checkpoint(job) else ""
    if end is None:
        raise ClusterError(
            f"{name} has no final model yet: {line(job)}; wait for it with: {call('status', job)} --wait{so_far}"
        )
    if not end[0]:
        raise ClusterError(f"{name} has no final model: {end[1]}{so_far}")
    return job


async def _fetched(volume: Volume, file: str, model: FinalModel, target: Path) -> Path:
    """Download the model to a temporary file beside `target`, and return that file."""
    part = part_of(target, model.digest)
    with bar(target.name, model.size) as tell:
        await fetch(lambda offset: volume.read(file, offset), part, tell)
    return part


async def _chosen(job: Raw, volume: Volume, *, best: bool) -> tuple[str, FinalModel]:
    """Return the file of the final or the best model, with its digest and size."""
    if not best:
        return MODEL_FILE, await _described(job, volume)
    from ...results.export.source import best_of  # loads numpy, which other commands do not need

    try:
        found = best_of(await _status(volume))
    except StateError as e:
        raise ClusterError(str(e)) from None
    return BEST_FILE, FinalModel(found.digest, found.size)


async def _status(volume: Volume) -> Status:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, STATUS_FILE)
        await _bring(volume, path)
        return from_json(Status, json.loads(path.read_text(encoding="utf-8")))


async def _described(job: Raw, volume: Volume) -> FinalModel:
    """Return digest and size of the model, from the job's status or, if servers do not report, from status.json."""
    told = (job.get("status") or {}).get("model") or {}
    if told.get("digest"):
        return FinalModel(told["digest"], int(told.get("size") or 0))
    model = (await _status(volume)).model
    if not model.digest:
        name = job["metadata"]["name"]
        raise ClusterError(f"{name} has no final model: its workflow makes none, or its server was of an older version")
    return model


def _is(path: Path, model: FinalModel) -> bool:
    from ...transport.objects.tensor_file import file_digest  # loads numpy, which other commands do not need

    return path.stat().st_size == model.size and file_digest(path) == model.digest


async def download_records(cluster: Connection, name: str, folder: Path, image: str) -> None:
    """Download a job's spec and the records that its server has written so far, as in a run folder.

    The volume has all records. A user who may not reach it gets those of the job's JobReport.
    """
    job = await find(cluster, name)
    try:
        await _bring_records(cluster, job, folder, image)
    except ApiFailure as e:
        if e.denial is None:
            raise
        if why := await _bring_stored_records(cluster, job, folder):
            remedy = await explain(cluster, e, needs.job_files(name))
            raise ClusterError(f"{why}, and the server's volume is out of reach: {remedy}") from None
    (folder / "job.yaml").write_text(write_job_text(job), encoding="utf-8")


async def _bring_stored_records(cluster: Connection, job: Raw, folder: Path) -> str:
    """Write the records of the job's JobReport. Return why they make no report, "" if they do."""
    name = job["metadata"]["name"]
    stored = await read_stored_report(cluster, job)
    if stored is None:
        return f"the hub has stored no report of {name} ({line(job)})"
    if stored.extent == "GlobalMetrics":
        return f"the report of {name} is too large for the hub to store"
    try:
        stored_report.unpack(stored, folder)
        stored_rounds = sum(record.kind == "Train" for record in read_history(folder / HISTORY_FILE))
    except ValueError as e:
        return f"{name}: {e}"
    if stored_rounds < (completed := summarize(job).completed_rounds):
        say(f"the stored report of {name} has {stored_rounds} of its {completed} completed rounds", err=True)
    if stored.extent == "WithoutLoggedValues":
        say(f"the report of {name} lacks the logged values, which are only on the server's volume", err=True)
    return ""


async def _bring_records(cluster: Connection, job: Raw, folder: Path, image: str) -> None:
    name = job["metadata"]["name"]
    async with Volume(cluster, job, image) as volume:
        try:
            await _bring(volume, folder / STATUS_FILE)
        except NoSuchFile:
            raise ClusterError(f"{name} has nothing to report yet: {line(job)}") from None
        for file in (HISTORY_FILE, METRICS_FILE):
            try:
                await _bring(volume, folder / file)
            except NoSuchFile:
                (folder / file).touch()  # written with the first round or the first logged value


async def report(cluster: Connection, name: str, target: Path, image: str) -> int:
    """Build a job's report on this machine from the files that its server has written so far."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        await download_records(cluster, name, folder, image)
        try:
            page = await asyncio.to_thread(build, folder)
        except ValueError as e:  # a file that is damaged, or of a newer version
            raise ClusterError(f"{name}: {str(e).removeprefix(f'{folder}/')}") from e
        target.write_bytes(page.read_bytes())
    say(target)
    return 0


async def _bring(volume: Volume, path: Path) -> None:
    await fetch(lambda offset: volume.read(path.name, offset), path, lambda *_: None)


def write_job_text(job: Raw) -> str:
    """Return the job as YAML, without the fields that the cluster adds."""
    metadata = {key: job["metadata"][key] for key in ("name", "namespace")}
    document = {
        "apiVersion": FEDERATED_JOB.api_version,
        "kind": FEDERATED_JOB.name,
        "metadata": metadata,
        "spec": job["spec"],
    }
    return dumped(document)
