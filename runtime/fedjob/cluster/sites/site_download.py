"""`fedjob site download`: a job's folder on its own claim or on the site's outputs.claim, through a temporary pod."""

from __future__ import annotations

import asyncio
import inspect
import json
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from ...api.limits import OUTPUT_FILES
from ...api.v1alpha1.names import JOB_LABEL, RECORDS, ROLE_LABEL, SITE_POLICY, STATE_FOLDER, VOLUME_CLAIM
from ...base.text.formatting import bytes_text, plural
from ...base.text.sanitize import one_line
from ...server.read_file import SIZE_BYTES
from ...telemetry import site_record
from ...telemetry.site_record import MODEL_FILE, OUTPUTS_FOLDER, REASONS, RECORD_BYTES, RECORD_FILE
from ...telemetry.table_csv import TABLES_FILE
from ..errors import (
    ApiFailure,
    ClusterError,
    ExecFailed,
    StreamCut,
)
from ..events import announce, notify, transferring
from ..volumes import download
from ..volumes.reader_pod import READER, Purpose
from . import read_outputs
from .output_files import Unpacker, reserve

if TYPE_CHECKING:  # `copy` also serves a site on one machine, which lacks the Kubernetes client
    from ..client import Connection

Run = Callable[..., AsyncGenerator[bytes]]  # takes the arguments of `read_outputs` after TOP
_NAMES_BYTES = 1 << 20
_SHOWN = 20
_TIME = "%Y-%m-%d %H:%M UTC"


class _MissingError(ClusterError):
    """The claim has no such file or folder."""


@dataclass(frozen=True)
class Request:
    """What to copy. folder, claim, image: "" to find them. most_bytes: of all files beside the model."""

    job: str
    to: Path
    folder: str
    claim: str
    image: str
    most_bytes: int


async def run(cluster: Connection, asked: Request) -> None:
    """Copy a job's folder."""
    from . import site_claim

    claim = asked.claim or await _choose_claim(cluster, asked.job)
    await cluster.get(VOLUME_CLAIM.path(cluster.namespace, claim), f"get the persistentvolumeclaim {claim}")
    async with site_claim.reader(cluster, Purpose(claim, asked.job), asked.image) as pod:
        await copy(partial(_in_pod, cluster, pod), asked, claim)


async def _choose_claim(cluster: Connection, job: str) -> str:
    """Return the policy's outputs.claim, else the job's own claim, which outlives the policy. Raises ClusterError."""
    namespace = cluster.namespace
    try:
        what = f"get the SitePolicy of namespace {namespace}"
        policy = (await cluster.get(SITE_POLICY.path(namespace, "default"), what))["spec"]
    except ApiFailure as e:
        if e.status != 404:
            raise
        policy = None
    shared = (policy.get("outputs") or {}).get("claim") if policy else None
    if claim := shared or await _find_own_claim(cluster, job):
        return str(claim)
    if policy is None:
        raise ClusterError(f"namespace {namespace} has no SitePolicy; name the site's namespace, or --claim")
    if "storage" in policy:
        listing = f"kubectl -n {namespace} get pvc -l {ROLE_LABEL}={RECORDS} -L {JOB_LABEL}"
        raise ClusterError(f"found no claim of a job {job} in namespace {namespace}; list them with: {listing}")
    raise ClusterError(f"the SitePolicy of {namespace} has no spec.outputs.claim; name an earlier one with --claim")


async def _find_own_claim(cluster: Connection, job: str) -> str:
    """Return the claim that the site has created for a job's records, "" without one. Raises ClusterError for several."""
    from ..volumes.temporary_pod import list_if_allowed

    query = [("labelSelector", f"{JOB_LABEL}={job},{ROLE_LABEL}={RECORDS}")]
    listed = await list_if_allowed(cluster, VOLUME_CLAIM, cluster.namespace, query)
    bound = [claim["metadata"] for claim in listed if claim["spec"].get("volumeName")]
    if len(bound) <= 1:
        return str(bound[0]["name"]) if bound else ""
    for claim in sorted(bound, key=lambda claim: claim["creationTimestamp"])[-_SHOWN:]:
        notify(f"{claim['name']}: began {datetime.fromisoformat(claim['creationTimestamp']):{_TIME}}")
    raise ClusterError(f"{len(bound)} jobs were named {job}; choose one with --claim")


async def _in_pod(cluster: Connection, pod: str, *arguments: object) -> AsyncGenerator[bytes]:
    command = ["python", "-c", inspect.getsource(read_outputs), STATE_FOLDER, *map(str, arguments)]
    async with aclosing(cluster.execute(cluster.namespace, pod, READER, command)) as stream:
        async for data in stream:
            yield data


async def _explained(remote: Run, *arguments: object) -> AsyncGenerator[bytes]:
    try:
        async with aclosing(remote(*arguments)) as stream:
            async for data in stream:
                yield data
    except ExecFailed as e:
        kind = _MissingError if e.exit_code == read_outputs.EXIT_NO_FILE else StreamCut if e.killed else ClusterError
        raise kind(f"cannot read the claim: {one_line(e.words) or f'exit code {e.exit_code}'}") from None


async def copy(remote: Run, asked: Request, claim: str) -> None:
    """Copy the model, then the other files. remote: runs `read_outputs` on the claim."""
    remote = partial(_explained, remote)
    folder = await _folder(remote, asked, claim)
    try:
        text = await _beginning(remote("file", f"{folder}/{RECORD_FILE}", 0), SIZE_BYTES + RECORD_BYTES)
    except _MissingError:
        text = b""
    record = site_record.of_json(text[SIZE_BYTES:]) or site_record.SiteRecord(reason="NoRecord")
    try:
        reserve(asked.to, f"{claim}/{folder}")
        if record.model_digest:
            await _model(partial(remote, "file", f"{folder}/{MODEL_FILE}"), asked.to / MODEL_FILE, record.model_digest)
        elif (asked.to / MODEL_FILE).exists():
            raise ClusterError(f"{asked.to} has a {MODEL_FILE}, but this job has none; choose another folder")
        files = await _other_files(remote, folder, asked)
    except OSError as e:
        raise ClusterError(f"cannot write to {asked.to}: {e.strerror}") from None
    for path, why in list(files.skipped.items())[:_SHOWN]:
        notify(f"left out {path}: {why}")
    if len(files.skipped) > _SHOWN:
        notify(f"left out {len(files.skipped) - _SHOWN} more")
    if record.model_digest:
        announce(f"{asked.to / MODEL_FILE}: digest {record.model_digest}")
    elif record.reason == "NoModel" and (asked.to / TABLES_FILE).is_file():
        announce(f"{asked.to / TABLES_FILE}: the job's results")
    else:
        announce(f"no final model: {REASONS.get(record.reason, 'its record does not say why')}")
    moved = f"sent {bytes_text(record.bytes_sent)}, received {bytes_text(record.bytes_received)}"
    announce(f"{asked.to}: {plural(files.files, 'other file')}; trained {plural(record.rounds, 'round')}, {moved}")
    if record.missing_sites:
        notify(f"warning: the result lacks {record.missing_sites} of the job's sites in some or all rounds")
    if files.incomplete:
        raise ClusterError(f"some files were left out; they stay in {folder} on the claim {claim}")


async def _folder(remote: Run, asked: Request, claim: str) -> str:
    """Return the path of the job's folder on the claim."""
    of_job = f"{OUTPUTS_FOLDER}/{asked.job}"
    if not (found := await _names(remote, of_job)):
        jobs = ", ".join((await _names(remote, OUTPUTS_FOLDER))[:_SHOWN]) or "none"
        raise ClusterError(f"the claim {claim} has no folder of a job {asked.job}; it has those of: {one_line(jobs)}")
    chosen = [name for name in found if name.startswith(asked.folder.removeprefix(f"{of_job}/"))]
    if len(chosen) == 1:
        return f"{of_job}/{chosen[0]}"
    names = (chosen or found)[-_SHOWN:]
    for name in names:
        notify(f"{one_line(name)}: {await _described(remote, f'{of_job}/{name}')}")
    listed = one_line(", ".join(names), 4096)
    raise ClusterError(f"{asked.job} has {plural(len(chosen or found), 'folder')}; choose one with --folder: {listed}")


async def _described(remote: Run, folder: str) -> str:
    """Return when a folder's job began at the site, as its name has it, when it was last written, and its model."""
    said = []
    with suppress(ValueError, IndexError):
        said.append(f"began {datetime.strptime(folder.split('.')[-2], '%Y%m%dT%H%M%S%z'):{_TIME}}")
    with suppress(ClusterError, ValueError, TypeError, OverflowError, OSError):
        seconds, has_model = json.loads(await _beginning(remote("written", folder), RECORD_BYTES))
        said.append(f"last written {datetime.fromtimestamp(seconds, UTC):{_TIME}}")
        said.append("has the final model" if has_model else "no final model")
    return ", ".join(said) or "unreadable"


async def _names(remote: Run, folder: str) -> list[str]:
    try:
        return [str(name) for name in json.loads(await _beginning(remote("folders", folder), _NAMES_BYTES))]
    except _MissingError:
        return []
    except ValueError, TypeError:
        raise ClusterError(f"cannot list {folder} on the claim") from None


async def _beginning(stream: AsyncGenerator[bytes], most: int) -> bytes:
    found = b""
    async with aclosing(stream):
        async for data in stream:
            if len(found := found + data) >= most:
                break
    return found[:most]


async def _model(read: download.Read, target: Path, digest: str) -> None:
    from ...transport.objects.tensor_file import file_digest  # loads numpy

    if target.is_file() and await asyncio.to_thread(file_digest, target) == digest:
        return
    part = download.part_of(target, digest)
    with transferring(MODEL_FILE) as tell:
        await download.fetch(read, part, tell)
    if (found := await asyncio.to_thread(file_digest, part)) != digest:
        part.unlink()
        why = "it has changed on the claim, or was damaged on the way; try again, or ask the job's author for it"
        raise ClusterError(f"{MODEL_FILE} has digest {found}, the site's record {digest}: {why}")
    part.replace(target)


async def _other_files(remote: Run, folder: str, asked: Request) -> Unpacker:
    files = Unpacker(asked.to, asked.most_bytes)
    try:
        async with aclosing(remote("tree", folder, OUTPUT_FILES.value, asked.most_bytes)) as stream:
            async for data in stream:
                files.take(data)
    finally:
        files.close()
    if not files.ended:
        raise StreamCut("the script's files arrived in part; run the command again")
    return files
