"""`fedjob download --checkpoint`: the model after a job's last completed round, in the form of a final model."""

from __future__ import annotations

import asyncio
import contextlib
import glob
import inspect
import json
import tempfile
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from ...api.v1alpha1.names import INITIAL_FILE, MADE_INITIAL_FILE, STATE_FOLDER
from ...api.v1alpha1.workflows import read_rounds
from ...base.files import exists
from ...base.text.formatting import plural
from ...errors import StateError
from ...model.description import Description
from ...server.final_model import assembled
from ...server.state.description_record import DescriptionRecord
from ...server.state.job_record import JobRecord
from ...transport.objects.tensor_file import TensorFile, existing_file, file_digest, open_tensor_file, write
from ..client import Connection
from ..errors import ClusterError, TargetExists
from ..events import notify, transferring
from ..jobs import Raw, verdict
from ..status.views import line
from ..volumes.download import Read, fetch, part_of
from ..volumes.pod_files import NoSuchFile, Volume
from . import hold_checkpoint
from .models import (
    OVERWRITE_HINT,
    check_published,
    download_model,
    read_base,
    warn_of_missing_sites,
    write_other_formats,
)

_FOLDER = "state/checkpoint"
_RECORDS = ("job.json", "initial.digest", "description.json")
# Twice, as a download can lose its link to another one. After a power cut, only the synced checkpoint may be whole.
_MANIFESTS = ("checkpoint.json", "checkpoint.json", "durable.json")


@dataclass(frozen=True)
class _Held:
    """A checkpoint's model on the volume. link: its second name, which a later round does not replace."""

    file: str
    link: str
    digest: str
    rounds: int


async def download_checkpoint(cluster: Connection, job: Raw, output: Path | None, image: str, *, force: bool) -> Path:
    """Download the model of the last completed round, by default to JOB-round-N.safetensors; return the file."""
    check_published(job)
    if (end := verdict(job)) and end[0]:  # a decentralized job's last model is in no checkpoint
        notify(f"{job['metadata']['name']} is complete; this is its final model")
        return await download_model(cluster, job, output, image, force=force)
    if output and exists(output) and not force:
        raise TargetExists(f"{output} exists; {OVERWRITE_HINT}")
    async with Volume(cluster, job, image) as volume:
        rounds, target = await save(volume, output, force=force)
    notify(f"this is the model after {plural(rounds, 'round')} of {read_rounds(job['spec']['workflow'])}")
    write_other_formats(target, read_base(job))
    warn_of_missing_sites(job)
    return target


async def save(volume: Volume, output: Path | None, *, force: bool = False) -> tuple[int, Path]:
    """Write the newest whole checkpoint's model to a file; return the number of its rounds, and the file."""
    name = volume.job["metadata"]["name"]
    beside = output or Path(f"{name}.safetensors")
    try:
        rounds, master = await _newest(volume, beside)
    finally:
        with contextlib.suppress(ClusterError):  # the server removes the link when it needs the space
            await _hold(volume)
    target = output or Path(f"{name}-round-{rounds}.safetensors")
    digest, known = await _records(volume)
    asked = volume.job["spec"].get("model") or {}
    partly = asked.get("initial") and (digest or asked.get("exchange", {}).get("include"))
    initial = await _initial(volume, digest, beside) if partly else None
    whole = master
    if existing_file(model := assembled(master, initial, known)) is None:
        whole = await asyncio.to_thread(write, part_of(target, "whole"), model)
    if exists(target) and not force and await asyncio.to_thread(file_digest, target) != whole.digest:
        raise TargetExists(f"{target} exists and differs; {OVERWRITE_HINT}")
    whole.path.replace(target)
    for used in filter(None, (master, initial)):
        used.path.unlink(missing_ok=True)
    return rounds, target


async def _newest(volume: Volume, beside: Path) -> tuple[int, TensorFile]:
    """Download the master weights of the newest whole checkpoint; return the number of its rounds, and the file."""
    damage, newest_rounds = "", 0
    for manifest in _MANIFESTS:
        if (held := await _hold(volume, manifest)) is None:
            continue
        part = part_of(beside, f"round-{held.digest}")
        for earlier in set(beside.parent.glob(f".{glob.escape(beside.name)}.round-*.part")) - {part}:
            earlier.unlink()  # of a checkpoint that is gone
        try:
            found = await _verified(partial(_read_held, volume, held), "checkpoint", held.digest, part)
        except (NoSuchFile, StateError) as e:
            damage = f"the checkpoint of round {held.rounds} is damaged or was replaced ({e})"
            newest_rounds = held.rounds
            continue
        if manifest != _MANIFESTS[0] and (not damage or held.rounds < newest_rounds):
            notify(f"{damage or 'the newest checkpoint is unreadable'}; taking the last one synced to disk")
        return held.rounds, found
    raise ClusterError(f"{volume.job['metadata']['name']}: {damage}" if damage else _why_none(volume.job))


async def _read_held(volume: Volume, held: _Held, offset: int) -> AsyncGenerator[bytes]:
    """Read a model by its link, or else by its own name: a server that waits for disk space removes all links."""
    try:
        async with contextlib.aclosing(volume.read(f"../{_FOLDER}/{held.link}", offset)) as stream:
            async for data in stream:
                yield data
    except NoSuchFile:
        async with contextlib.aclosing(volume.read(f"../{_FOLDER}/{held.file}", offset)) as stream:
            async for data in stream:
                yield data


def _why_none(job: Raw) -> str:
    name = job["metadata"]["name"]
    if not (job.get("status") or {}).get("progress", {}).get("completedRounds"):
        return f"{name} has no trained model yet: {line(job)}"
    return (
        f"the server of {name} has no trained model: its workflow ({job['spec']['workflow'].get('type')}) makes none, "
        "or keeps it at the sites until the job is suspended or complete"
    )


async def _hold(volume: Volume, *manifest: str) -> _Held | None:
    """Keep the server from replacing the model of a manifest, and return it; None if it has no trained one.

    Without a manifest, release the model again.
    """
    program = ["python", "-S", "-c", inspect.getsource(hold_checkpoint), f"{STATE_FOLDER}/{_FOLDER}", *manifest]
    if not (model := json.loads(await volume.output(program))):
        return None
    rounds = int(Path(model["file"]).stem.rpartition("-")[2])  # the file is named for the round that made it
    rounds = min(rounds, read_rounds(volume.job["spec"]["workflow"]))  # or for the final evaluation
    return _Held(model["file"], model["held"], model["digest"], rounds) if rounds else None


async def _records(volume: Volume) -> tuple[str, Description]:
    """Return the digest of the initial model, if the final one takes tensors from it, and the model's description."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        for file in _RECORDS:
            try:
                await fetch(partial(volume.read, f"../state/{file}"), folder / file, lambda *_: None)
            except NoSuchFile:
                (folder / file).unlink()
        try:
            return JobRecord(folder, 0).initial_model, DescriptionRecord(folder, 0).description
        except StateError as e:
            raise ClusterError(f"on the server's volume, {str(e).replace(temporary, 'state')}") from None


async def _initial(volume: Volume, digest: str, beside: Path) -> TensorFile:
    made = volume.job["spec"]["model"]["initial"].get("object")
    file = (MADE_INITIAL_FILE if made else INITIAL_FILE).removeprefix(f"{STATE_FOLDER}/")
    try:
        read = partial(volume.read, f"../{file}")
        return await _verified(read, "initial model", digest or None, part_of(beside, f"initial-{digest}"))
    except StateError as e:
        raise ClusterError(f"the initial model on the server's volume has the tensors that no site trains: {e}") from e


async def _verified(read: Read, what: str, digest: str | None, part: Path) -> TensorFile:
    """Download the rest of a tensor file. Raises NoSuchFile, or StateError if it is damaged; `part` is then gone."""
    try:
        with transferring(what) as tell:
            await fetch(read, part, tell)
        return await asyncio.to_thread(open_tensor_file, part, digest)
    except NoSuchFile:
        part.unlink()
        raise
    except StateError as e:
        part.unlink()
        raise StateError(str(e).removeprefix(f"{part}: ")) from None
