"""Download of a job's spec, status and metrics, from which the local code makes reports and tables."""

from __future__ import annotations

import contextlib
from pathlib import Path

from ...api.v1alpha1.names import FEDERATED_JOB
from ...base.files import atomic_write
from ...jobfile import JobFileError, defaults, delta, validate
from ...jobfile.load import dumped
from ...telemetry import stored_report
from ...telemetry.records import (
    HISTORY_FILE,
    METRICS_FILE,
    STATUS_FILE,
    read_history,
)
from ..access import needs
from ..access.access_review import explain
from ..client import Connection
from ..errors import ApiFailure, ClusterError, JobStateError
from ..events import notify
from ..jobs import Raw
from ..kept.deleted_job import open_job
from ..status.job_view import summarize
from ..status.views import line
from ..volumes.download import fetch, part_of
from ..volumes.pod_files import NoSuchFile, Volume
from .stored_report import read_stored_report


async def download_records(cluster: Connection, name: str, folder: Path, image: str) -> None:
    """Download a job's spec and the records that its server has written so far, as in a run folder.

    The volume has all records. A user who may not reach it gets those of the job's JobReport.
    """
    async with open_job(cluster, name, image) as job:
        await _download_records(cluster, job, folder, image)


async def _download_records(cluster: Connection, job: Raw, folder: Path, image: str) -> None:
    try:
        async with Volume(cluster, job, image) as volume:
            await fetch_records(volume, folder)
    except ApiFailure as e:
        if e.denial is None:
            raise
        if why := await _bring_stored_records(cluster, job, folder):
            remedy = await explain(cluster, e, needs.job_files(job["metadata"]["name"]))
            raise ClusterError(f"{why}, and the server's volume is out of reach: {remedy}") from None
        _write_job(job, folder)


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
        notify(f"the stored report of {name} has {stored_rounds} of its {completed} completed rounds")
    if stored.extent == "WithoutLoggedValues":
        notify(f"the report of {name} lacks the logged values, which are only on the server's volume")
    return ""


async def fetch_records(volume: Volume, folder: Path) -> None:
    """Copy the job's spec, and the records on its volume, to a folder."""
    job = volume.job
    if not await fetch_record(volume, folder / STATUS_FILE):
        raise JobStateError(f"{job['metadata']['name']} has nothing to report yet: {line(job)}")
    for file in (HISTORY_FILE, METRICS_FILE):
        if not await fetch_record(volume, folder / file):
            (folder / file).touch()  # written with the first round or the first logged value
    _write_job(job, folder)


async def fetch_record(volume: Volume, path: Path, name: str = "") -> bool:
    """Replace a file with one of the run on the volume, by default of the same name. Return False if that has none."""
    part = part_of(path, "record")
    part.unlink(missing_ok=True)  # of an earlier state of the job
    try:
        await fetch(lambda offset: volume.read(name or path.name, offset), part, lambda *_: None)
    except NoSuchFile:
        part.unlink()
        return False
    part.replace(path)
    return True


def _write_job(job: Raw, folder: Path) -> None:
    """Write job.yaml, with the job's changed defaults and without the fields that the cluster adds."""
    metadata = {key: job["metadata"][key] for key in ("name", "namespace")}
    document = {
        "apiVersion": FEDERATED_JOB.api_version,
        "kind": FEDERATED_JOB.name,
        "metadata": metadata,
        "spec": job["spec"],
    }
    document = delta.keep_reported(document, job.get("status"))
    with contextlib.suppress(JobFileError):  # an invalid job has not run
        parsed = validate(document, defaults_version=defaults.version_of(job.get("status")))
        document = defaults.write_out(parsed, document)
    atomic_write(folder / "job.yaml", dumped(document).encode())
