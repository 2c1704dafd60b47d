"""Deletion of what jobs no longer need: the state of complete and deleted jobs, logs, and unused Apptainer images.

Outputs, audit logs, the records of privacy budgets and masks, and weights that only sites hold are never deleted.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import Final

from fedjob.base.files import list_matches, make_folder
from fedjob_operator import names
from fedjob_operator.controllers.sitejob.job_claims import has_weights_only_at_sites
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources.observed import Raw, is_of_complete_job, label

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
    site_jobs = machine.database.select(names.SITE_JOB.name, NAMESPACE)
    old = [
        *_find_old_state(machine, site_jobs, before),
        *_find_old_logs(machine, {label(raw, names.JOB_LABEL) for raw in site_jobs}, before),
    ]
    if not site_jobs:  # a job may use its image for longer than that, and batch jobs open it again for each task
        old += _find_old_images(name_images_folder(machine.config), before)
    for path in old:
        log.info("deleting %s", path)
        await delete_tree(path)


def _find_old_state(machine: Machine, site_jobs: Sequence[Raw], before: float) -> Iterator[Path]:
    """Yield the folders of jobs that were completed or deleted long ago, and the markers that say so.

    A marker has the time at which the folder was first seen unused. The folder's own time would not do: a suspended job
    may not have written for months.
    """
    markers = machine.home.path / "deleted"
    make_folder(markers)
    folders = {path.name: path for path in list_matches(machine.config.state_folder, f"{names.CHILD_PREFIX}*")}
    published = _note_published(machine, site_jobs, folders.keys())
    with_only_copy = {name for name in folders.keys() - published if _has_weights(folders[name])}
    unfinished = {raw["metadata"]["name"] for raw in site_jobs if not is_of_complete_job(raw)}
    unused = folders.keys() - unfinished - with_only_copy
    for marker in markers.iterdir():
        if marker.name not in unused:
            marker.unlink()
    for name in sorted(unused):
        if not (markers / name).exists():
            (markers / name).touch()
        elif (markers / name).stat().st_mtime < before:
            yield from (folders[name], markers / name)


def _has_weights(folder: Path) -> bool:
    """Return whether a job's state has a model of a decentralized workflow, or what its script has kept."""
    return any(list_matches(folder, pattern) for pattern in ("*/held/*", "*/keep-*"))


def _note_published(machine: Machine, site_jobs: Sequence[Raw], folders: Container[str]) -> set[str]:
    """Return the names of the SiteJobs whose weights all go to the hub. A marker says so after their deletion."""
    markers = machine.home.path / "published"
    make_folder(markers)
    for raw in site_jobs:
        if has_weights_only_at_sites(raw["spec"]):
            (markers / raw["metadata"]["name"]).unlink(missing_ok=True)
        else:
            (markers / raw["metadata"]["name"]).touch()
    for marker in markers.iterdir():
        if marker.name not in folders:
            marker.unlink()
    return {marker.name for marker in markers.iterdir()}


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
