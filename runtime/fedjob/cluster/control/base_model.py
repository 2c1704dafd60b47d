"""`spec.model.base` on a cluster: checks before the job exists, and its way to the job's volume."""

from __future__ import annotations

import asyncio
from pathlib import Path

from ...api import JobSpec
from ...api.v1alpha1.fields import byte_count
from ...api.v1alpha1.names import (
    BASE_ANNOTATION,
    BASE_FOLDER,
    FEDERATED_JOB,
    ROLE_LABEL,
    SERVER,
    VOLUME_CLAIM,
)
from ...base.text.formatting import bytes_text
from ...errors import ConfigError
from ...jobfile import JobFileError
from ...pretrained.source import LocalBase, resolve
from ..client import Connection
from ..errors import ApiFailure, ClusterError, JobRejected
from ..events import announce, notify
from ..jobs import Raw, find, verdict
from ..volumes.temporary_pod import list_if_allowed
from ..volumes.upload import Payload, WritableVolume, send
from .job_volume import annotate, await_claim, find_claim_uid, has_run, is_served
from .local_model import rejecting
from .manifest import Source, stored


async def prepare_base(cluster: Connection, source: Source, before: Raw | None) -> LocalBase | None:
    """Return the base model to upload, None if the job needs none. before: the job on the cluster. Raises JobRejected."""
    base = source.job.spec.model.base
    if base is None:
        return None
    if before is not None:
        claim = await find_claim_uid(cluster, before)
        if has_run(before) or _read_mark(before) == (claim, base.digest):
            return None
    with rejecting(f"{source.path}: "):
        found = await asyncio.to_thread(resolve, base, source.path.resolve().parent)
        _check_size(found, source.job.spec)
    return found


async def upload_base_of(cluster: Connection, name: str, folder: Path | None) -> None:
    """Upload the base model of a job that exists, or repair it. folder: None for where the job says it is."""
    job = await find(cluster, name)
    try:
        spec = stored(job).spec
    except JobFileError as e:
        raise JobRejected(str(e)) from e
    base = spec.model.base
    if base is None or not base.is_pinned:
        raise JobRejected(f"{name} has no spec.model.base with a digest and size, as `fedjob manifest` writes it")
    if is_served(job):
        announce(f"{name} has started with its base model already; to upload it again, suspend the job first")
        return
    if folder is not None:
        base = base.model_copy(update={"path": str(folder)})
    with rejecting(""):
        found = await asyncio.to_thread(resolve, base, Path.cwd())
        _check_size(found, spec)
    await upload_base(cluster, job, found)


async def upload_base(cluster: Connection, job: Raw, base: LocalBase) -> Raw:
    """Put the base model on a job's volume, tell the operator, and return the job. Raises ClusterError."""
    if base.digest_warning:
        notify(f"warning: {base.digest_warning}")
    label = Path(base.spec.path or base.spec.name or "")
    payload = Payload(label, base.digests.file, base.bundle.size, base.bundle.read, BASE_FOLDER)
    claim = await await_claim(cluster, job, label)
    try:
        if not await _copy_within_cluster(cluster, job, payload, base.digests.base):
            notify(f"uploading the base model {label} ({bytes_text(payload.size)})")
            async with WritableVolume(cluster, job) as volume:
                await send(volume.write, payload)
    except asyncio.CancelledError:
        notify(f"{job['metadata']['name']} waits for its base model; run the command again to resume the upload")
        raise
    job = await annotate(cluster, job, BASE_ANNOTATION, f"{claim} {base.digests.base}")
    announce(f"the hub has the base model {label} with digest {base.digests.base}")
    return job


async def _copy_within_cluster(cluster: Connection, job: Raw, payload: Payload, digest: str) -> bool:
    """Copy the base model from another job of the namespace; return whether that has worked."""
    found = await _find_holder(cluster, job, digest)
    if found is None:
        return False
    holder, claim = found
    notify(f"copying the base model from the job {holder}")
    try:
        async with WritableVolume(cluster, job, source=claim) as volume:
            await volume.copy(payload)
    except (ApiFailure, ClusterError) as e:
        notify(f"cannot copy the base model from {holder}: {e}")
        return False
    return True


async def _find_holder(cluster: Connection, job: Raw, digest: str) -> tuple[str, Raw] | None:
    """Return the name and the claim of another job with this base model, preferably one whose volume is not in use."""
    namespace = job["metadata"]["namespace"]
    listed = await list_if_allowed(cluster, VOLUME_CLAIM, namespace, [("labelSelector", f"{ROLE_LABEL}={SERVER}")])
    claims = {claim["metadata"]["uid"]: claim for claim in listed if "deletionTimestamp" not in claim["metadata"]}
    others = await list_if_allowed(cluster, FEDERATED_JOB, namespace)
    for other in sorted(others, key=lambda each: (verdict(each) is None, has_run(each))):
        claim_uid, its_digest = _read_mark(other)
        if its_digest == digest and claim_uid in claims and other["metadata"]["uid"] != job["metadata"]["uid"]:
            return other["metadata"]["name"], claims[claim_uid]
    return None


def _read_mark(job: Raw) -> tuple[str, str]:
    """Return the UID of the claim to which a base model was uploaded, and that model's digest."""
    claim_uid, _, digest = (job["metadata"].get("annotations") or {}).get(BASE_ANNOTATION, "").partition(" ")
    return claim_uid, digest


def _check_size(base: LocalBase, spec: JobSpec) -> None:
    assert spec.model.base is not None
    size = base.bundle.size
    if size != spec.model.base.size:
        raise ConfigError(f"spec.model.base.size: is {spec.model.base.size}, expected {size}; correct or remove it")
    if size > 0.9 * byte_count(spec.server.storage.size):  # a file system takes the rest
        raise ConfigError(
            f"spec.model.base: has {bytes_text(size)}, and the server's volume needs room for it and the trained "
            f"weights; raise spec.server.storage.size from {spec.server.storage.size} by that much"
        )
