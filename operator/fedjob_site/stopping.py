"""Stops containers and batch jobs while the site's service is down or hung."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from fedjob.base.files import list_matches
from fedjob_operator import names

from . import systemd
from .engines.choice import choose_engine
from .home import NAMESPACE, Home
from .launcher.machine import name_container
from .launcher.supervised import Supervised
from .slurm.batch import Batch
from .slurm.batches import name_folder
from .store.database import Database

_REMOVED_FILE = "removed"  # in the folder of a container without a supervisor


async def stop_clients(home: Home, database: Database, labels: Mapping[str, str]) -> None:
    """Have the pods with these labels ended. Raises ApiError, FedJobError, JobFileError and OSError."""
    # As the controller would, so that the next service neither starts these pods nor takes their end for the script's.
    for job in database.select(names.JOB.name, NAMESPACE, labels):
        database.remove(job)
    pods = database.select(names.POD.name, NAMESPACE, labels)
    await _stop_containers(home, [home.pods / pod["metadata"]["uid"] for pod in pods])
    config = home.read_config()
    if config.file.engine == "Slurm":
        for name in set(map(name_folder, pods)):
            await Batch(config.folder / "batches" / name).withdraw()


async def stop_all(home: Home, database: Database) -> None:
    """Have all scripts ended, also those that the store has lost. Raises what `stop_clients` does."""
    await stop_clients(home, database, {names.ROLE_LABEL: names.CLIENT})
    await _stop_containers(home, list_matches(home.pods, "*"))
    for folder in _list_batches(home):
        await Batch(folder).withdraw()


def count_scripts(home: Home) -> int:
    """Return how many containers and batch jobs may be running."""
    containers = [each for each in map(Supervised, list_matches(home.pods, "*")) if each.is_alive or _is_orphan(each)]
    return len(containers) + len(_list_batches(home))


def _list_batches(home: Home) -> list[Path]:
    return [record.parent for record in list_matches(home.read_config().folder / "batches", "*/job.json")]


def _is_orphan(container: Supervised) -> bool:
    """Return whether a container may have outlived its supervisor."""
    has_lost_supervisor = container.has_started and not container.is_alive and container.read_exit() is None
    return has_lost_supervisor and not (container.folder / _REMOVED_FILE).exists()


async def _stop_containers(home: Home, folders: Iterable[Path]) -> None:
    containers = list(map(Supervised, folders))
    for container in containers:
        with contextlib.suppress(FileNotFoundError):  # it has not started, or has ended
            container.stop()

    config = home.read_config()
    os.environ.update(systemd.find_variables(home, config))  # with which the engine and Slurm are found
    for container in filter(_is_orphan, containers):
        container.kill_leftovers()
        await choose_engine(config).remove(name_container(container.folder.name))
        with contextlib.suppress(FileNotFoundError):
            (container.folder / _REMOVED_FILE).touch()
