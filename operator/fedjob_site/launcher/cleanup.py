"""Deletion of what jobs no longer need: the state and logs of deleted jobs, and unused Apptainer images.

Outputs, audit logs and the counts of privacy budgets are never deleted.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from fedjob.base.files import make_folder
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources.observed import label

from ..engines.choice import name_images_folder
from ..folders import delete_tree
from ..home import NAMESPACE
from .machine import Machine

log = logging.getLogger(__name__)

_EVERY_SECONDS: Final = 600.0
_DAY_SECONDS: Final = 86_400
_LOGS_PER_JOB: Final = 10  # files, the newest


async def clean_for_ever(machine: Machine) -> None:
    """Clean up periodically, until cancelled."""
    while True:
        try:
            await clean(machine, time.time())
        except (ApiError, OSError) as e:
            log.warning("cannot clean up old folders: %s; retrying", e)
        await asyncio.sleep(_EVERY_SECONDS)


async def clean(machine: Machine, now: float) -> None:
    """Delete what has not been needed for `keepDays`. now: Unix time. Raises ApiError and OSError."""
    before = now - machine.config.file.keep_days * _DAY_SECONDS
    site_jobs = machine.database.select(names.SITE_JOB.name, NAMESPACE, only_metadata=True)
    old = [
        *_find_old_state(machine, {raw["metadata"]["name"] for raw in site_jobs}, before),
        *_find_old_logs(machine, {label(raw, names.JOB_LABEL) for raw in site_jobs}, before),
    ]
    if not site_jobs:  # a job may use its image for longer than that, and batch jobs open it again for each task
        old += _find_old_images(name_images_folder(machine.config), before)
    for path in old:
        log.info("deleting %s", path)
        await delete_tree(path)


def _find_old_state(machine: Machine, present: set[str], before: float) -> Iterator[Path]:
    """Yield the folders of SiteJobs that were deleted long ago, and the markers that say so.

    A marker has the time at which the folder was first seen without its SiteJob. The folder's own time would not do: a
    suspended job may not have written for months.
    """
    markers = machine.home.path / "deleted"
    make_folder(markers)
    folders = {path.name: path for path in machine.config.state_folder.glob(f"{names.CHILD_PREFIX}*")}
    deleted = folders.keys() - present
    for marker in markers.iterdir():
        if marker.name not in deleted:
            marker.unlink()
    for name in sorted(deleted):
        if not (markers / name).exists():
            (markers / name).touch()
        elif (markers / name).stat().st_mtime < before:
            yield from (folders[name], markers / name)


def _find_old_logs(machine: Machine, present: set[str], before: float) -> Iterator[Path]:
    for folder in machine.home.logs.glob("*"):
        times = {path: path.stat().st_mtime for path in folder.iterdir()}
        if folder.name not in present and max(times.values(), default=folder.stat().st_mtime) < before:
            yield folder
        else:
            yield from sorted(times, key=times.__getitem__)[:-_LOGS_PER_JOB]


def _find_old_images(folder: Path, before: float) -> Iterator[Path]:
    """Yield the files of images that can be pulled again."""
    for record in folder.glob("*.json"):
        with contextlib.suppress(ValueError, KeyError):
            if record.stat().st_mtime < before and not json.loads(record.read_bytes())["isLoaded"]:
                yield from (record.with_suffix(".sif"), record)
