"""`fedjob download --latest`: the model in the newest checkpoint of a job's server, also before the job's end."""

from __future__ import annotations

import asyncio
import json
import tempfile
from pathlib import Path

from ...objects.tensor_file import file_digest, open_tensor_file, write
from ...tensors.precision import own_form
from ...text.formatting import plural
from ..terminal import say
from .client import Connection
from .download import fetch
from .errors import ClusterError
from .jobs import find, publishes
from .pod_files import NoSuchFile, Volume
from .results import InTheWay

_FOLDER = "../state/checkpoint"  # from the run folder
_TRIES = 5  # the server replaces the file after each round


async def download(cluster: Connection, name: str, target: Path, image: str, *, force: bool) -> int:
    """Download the model of the last completed round to `target`, in its own dtypes."""
    job = await find(cluster, name)
    if not publishes(job):
        raise ClusterError(f"{name} leaves its model at the sites (spec.workflow.options.publish is false); ask a site")
    if target.exists() and not force:
        raise InTheWay(f"{target} exists; choose another file with -o, or overwrite it with --force")
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=f".{target.name}.") as folder:
        part = Path(folder, "part")
        async with Volume(cluster, job, image) as volume:
            rounds, digest = await _fetch_model(volume, name, part)
        await asyncio.to_thread(write, target, own_form(open_tensor_file(part, digest)))
    say(f"this is the model after {plural(rounds, 'round')}, with only the tensors that the sites exchange", err=True)
    say(target)
    return 0


async def _fetch_model(volume: Volume, name: str, part: Path) -> tuple[int, str]:
    """Download the checkpoint's model to `part`; return the number of its rounds, and its digest."""
    for _ in range(_TRIES):
        manifest = json.loads(part.read_bytes()) if await _fetch(volume, "checkpoint.json", part) else {}
        model = manifest.get("trees", {}).get("model")
        # The file is named for the round that made it. Where models stay at the sites, that is none.
        rounds = int(Path(model["file"]).stem.rpartition("-")[2]) if model else 0
        if not rounds:
            raise ClusterError(f"the server of {name} has no trained model")
        if await _fetch(volume, model["file"], part) and await asyncio.to_thread(file_digest, part) == model["digest"]:
            return rounds, model["digest"]
    raise ClusterError(f"the server of {name} has replaced its model during each of {_TRIES} downloads; try again")


async def _fetch(volume: Volume, file: str, part: Path) -> bool:
    """Download a file of the checkpoint; return whether it exists."""
    part.unlink(missing_ok=True)
    try:
        await fetch(lambda offset: volume.read(f"{_FOLDER}/{file}", offset), part, lambda *_: None)
    except NoSuchFile:
        return False
    return True
