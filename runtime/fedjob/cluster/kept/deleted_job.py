"""A deleted job, rebuilt from its kept volume, so that it is downloaded like any other.

The volume has the spec that its server ran, and knows of an end that no operator has seen.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from ...api.v1alpha1.names import TEMPLATE_ANNOTATION
from ...base.text.formatting import plural
from ...server.state import attempts
from ...telemetry import missing_sites
from ...telemetry.records import HISTORY_FILE, STATUS_FILE, RoundRecord, Status, read_history, read_status
from ..client import Connection
from ..errors import ApiFailure, ClusterError, JobNotFound
from ..events import notify
from ..jobs import Raw, find
from ..volumes.download import fetch
from ..volumes.pod_files import KEPT_CLAIM, NoSuchFile, Volume
from ..volumes.reader_pod import recorded
from .claims import find_claims, list_claims_of
from .records import format_time, read_recorded_status, read_result

_FILES = (f"../state/{attempts.FILE}", STATUS_FILE, HISTORY_FILE)


@contextlib.asynccontextmanager
async def open_job(cluster: Connection, name: str, image: str, claim: str = "") -> AsyncIterator[Raw]:
    """Yield the job of a name, or else the last one that was deleted. Raises JobNotFound.

    image: of the pod that reads a kept volume. claim: that of a deleted job, to yield that job in any case.
    """
    job, kept = await _find_job_or_claims(cluster, name, claim)
    if job is not None:
        yield job
        return
    if len(kept) > 1:
        notify(f"{len(kept)} deleted jobs named {name} have left results; taking the newest, unless --claim names one")
    async with open_deleted_job(cluster, kept[0], image) as deleted:
        yield deleted


async def _find_job_or_claims(cluster: Connection, name: str, claim: str) -> tuple[Raw | None, list[Raw]]:
    if claim:
        return None, await find_claims(cluster, name, claim)
    try:
        job = await find(cluster, name)
    except JobNotFound:
        with contextlib.suppress(ApiFailure):  # a user who may not list claims still learns that the job is missing
            if kept := await list_claims_of(cluster, name):
                return None, kept
        raise
    # A job that is being deleted can own no pod to read its volume.
    if "deletionTimestamp" in job["metadata"] and (kept := await list_claims_of(cluster, name)):
        return None, kept
    return job, []


@contextlib.asynccontextmanager
async def open_deleted_job(cluster: Connection, claim: Raw, image: str) -> AsyncIterator[Raw]:
    """Yield the job that has left a claim, while a pod mounts that claim."""
    result = read_result(claim)
    until = f" until {format_time(result.expires)}" if result.expires else ""
    notify(f"{result.job} was deleted; the hub keeps its results{until} in PersistentVolumeClaim {result.claim}")
    metadata = {"name": result.job, "namespace": result.namespace, "uid": result.job_uid, "generation": 1}
    unknown: dict[str, Any] = {"workflow": {}, "trainer": {}, "sites": []}
    job = {"metadata": metadata, "spec": unknown, KEPT_CLAIM: claim["metadata"]["uid"]}
    async with Volume(cluster, job, image) as volume:
        attempt, status, history = await _read_records(volume)
        if attempt is not None:
            spec = attempt.job.spec.model_dump(mode="json", by_alias=True, exclude_defaults=True)
            job["spec"] = {**unknown, **spec}
        yield {**job, "status": _compose_status(claim, status, history)}


async def _read_records(volume: Volume) -> tuple[attempts.Attempt | None, Status, list[RoundRecord]]:
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        for file in _FILES:
            copy = folder / Path(file).name
            try:
                await fetch(partial(volume.read, file), copy, lambda *_: None)
            except NoSuchFile:
                copy.unlink()
        try:
            status = read_status(folder / STATUS_FILE) or Status()
            return attempts.read(folder), status, list(read_history(folder / HISTORY_FILE))
        except ValueError as e:  # damaged, or of a newer release
            raise ClusterError(f"on the server's volume, {str(e).replace(temporary, 'run')}") from None


def _compose_status(claim: Raw, served: Status, history: Sequence[RoundRecord]) -> dict[str, Any]:
    """Return what downloads need of a job's status. A job that had not ended counts as failed."""
    status = read_recorded_status(claim)
    status.pop("defaultsVersion", None)  # the server's spec has these defaults written out
    status.setdefault("runningTime", claim["metadata"]["creationTimestamp"])
    rounds = sum(record.kind == "Train" for record in history)
    status["progress"] = {**status.get("progress", {}), "completedRounds": rounds}
    if served.state == "Complete":
        status["conditions"] = [_end("Complete", served.reason, served.message)]
    elif not status.get("conditions"):
        status["conditions"] = [_end("Failed", "Deleted", f"the job was deleted after {plural(rounds, 'round')}")]

    missing = missing_sites.find_in_records(served, history)
    status["sites"] = [{"name": each.name, "asked": each.asked, "answered": each.answered} for each in missing]
    status["missingSites"] = [each.name for each in missing]
    template = recorded(claim["metadata"].get("annotations") or {}, TEMPLATE_ANNOTATION)
    for container in template.get("spec", {}).get("containers", [])[:1]:
        status["server"] = {"image": container.get("image")}
    return status


def _end(kind: str, reason: str, message: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "reason": reason, "message": message}
