"""`spec.model.initial.path` on a cluster: checks before the job exists, and the upload once it has a volume."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...api.v1alpha1.names import (
    UPLOADED_ANNOTATION,
    upload_place,
)
from ...base.files import exists
from ...base.text.formatting import bytes_text
from ...errors import ConfigError
from ...jobfile import JobFileError
from ..client import Connection
from ..errors import JobRejected
from ..events import announce, notify
from ..jobs import Raw, find
from ..volumes.upload import Payload, WritableVolume, send
from .job_volume import annotate, await_claim, find_claim_uid, has_run, is_served
from .lifecycle import existing
from .local_model import LocalModel, check_model, read_model, rejecting
from .manifest import Source, stored


async def prepared(cluster: Connection, source: Source, document: dict[str, Any]) -> LocalModel | None:
    """Write the digest into the job to submit; return its model, None if there is none to upload. Raises JobRejected."""
    initial = source.job.spec.model.initial
    path = source.model_path
    if initial is None or path is None:
        return None
    job = await existing(cluster, document["metadata"]["namespace"], document["metadata"]["name"]) or {}
    submitted = _submitted_initial_model(job)
    uploaded = await _uploaded(cluster, job) if submitted.get("path") == initial.path else []

    with rejecting(f"{source.path}: spec.model.initial.path: "):
        model = await _read_if_new(path, initial.digest, uploaded)
        if model is not None:
            _check_replaceable(job, model, uploaded)
            await asyncio.to_thread(check_model, model, source.job.spec)

    digest = uploaded[0] if model is None else model.digest
    if "digest" in submitted or not _has_started(job):  # else spec.model is fixed without it
        document["spec"]["model"]["initial"]["digest"] = digest
    if model is None:
        notify(f"{initial.path}: the job has this model already (digest {digest})")
    elif uploaded and not _has_started(job):  # so that it cannot start with the former model meanwhile
        await annotate(cluster, job, UPLOADED_ANNOTATION, None)
    return model


def _submitted_initial_model(job: Raw) -> Mapping[str, Any]:
    """Return spec.model.initial of a job as the cluster has it, or an empty mapping."""
    spec = job.get("spec") or {}
    model = spec.get("model") or {}
    return model.get("initial") or {}


async def _read_if_new(path: Path, stated: str | None, uploaded: list[str]) -> LocalModel | None:
    """Return the model at `path`, or None if the job has it already.

    stated: the digest in the job file, if any. uploaded: from `_uploaded`.
    """
    has_suitable_upload = bool(uploaded) and stated in (None, uploaded[0])
    if not exists(path) and has_suitable_upload:  # the job can be submitted again without the file
        return None
    model = await asyncio.to_thread(read_model, path, stated)
    return None if _marks(model) == uploaded else model


async def upload_file(cluster: Connection, name: str, path: Path) -> None:
    """Upload the model of a job that exists, or repair it."""
    job = await find(cluster, name)
    try:
        spec = stored(job).spec
    except JobFileError as e:
        raise JobRejected(str(e)) from e
    if spec.model.initial is None or spec.model.initial.path is None:
        raise JobRejected(f"{name} does not set spec.model.initial.path, so it has no use for {path}")
    there = await _uploaded(cluster, job)
    with rejecting(""):
        model = await asyncio.to_thread(read_model, path, spec.model.initial.digest)
        _check_replaceable(job, model, there)
        await asyncio.to_thread(check_model, model, spec)
    if is_served(job):
        announce(f"{name} has started with this model already")
        return
    if there != _marks(model) and not has_run(job):  # also that of another path: its file is about to be replaced
        await annotate(cluster, job, UPLOADED_ANNOTATION, None)
    await upload(cluster, job, model)


async def upload(cluster: Connection, job: Raw, model: LocalModel) -> Raw:
    """Send a model to a job's volume, tell the operator, and return the job. Raises ClusterError."""
    claim = await await_claim(cluster, job, model.path)
    notify(f"uploading {model.path} ({bytes_text(model.size)})")
    try:
        async with (volume := WritableVolume(cluster, job)):
            await send(volume.write, Payload.of_model(model))
    except asyncio.CancelledError:
        notify(f"{job['metadata']['name']} waits for its model; run the command again to resume the upload")
        raise
    job = await annotate(cluster, job, UPLOADED_ANNOTATION, " ".join((_place(job, claim), *_marks(model))))
    announce(f"uploaded {model.path.name} with digest {model.digest}")
    return job


def _check_replaceable(job: Raw, model: LocalModel, there: list[str]) -> None:
    """Raise ConfigError if a job has started with another model. there: from `_uploaded`."""
    if there and there != _marks(model) and _has_started(job):
        what = f"has digest {model.digest}" if there[0] != model.digest else "has another adapter_config.json"
        raise ConfigError(
            f"{model.path}: {what}, but {job['metadata']['name']} has started with the former file (digest "
            f"{there[0]}); restore that file, or change metadata.name"
        )


def _marks(model: LocalModel) -> list[str]:
    """Return the digests by which the annotation names a model."""
    return [model.digest, *([hashlib.sha256(model.config).hexdigest()] if model.config else [])]


def _has_started(job: Raw) -> bool:
    return "startTime" in (job.get("status") or {})


async def _uploaded(cluster: Connection, job: Raw) -> list[str]:
    """Return the digests of the model that a job has, as `_marks` does; none if it has none."""
    place, *marks = (job["metadata"].get("annotations") or {}).get(UPLOADED_ANNOTATION, "").split(" ")
    pinned = ((job.get("status") or {}).get("initialModel") or {}).get("digest")
    if has_run(job) and pinned:  # `kubectl replace` removes annotations
        return marks if marks[:1] == [pinned] else [pinned]
    return marks if marks and place == _place(job, await find_claim_uid(cluster, job)) else []


def _place(job: Raw, claim: str) -> str:
    return upload_place(claim, job["spec"]["model"]["initial"]["path"])
