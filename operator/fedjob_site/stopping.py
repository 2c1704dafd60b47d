"""Stops one job's containers and batch jobs while the site's service is down or hung."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from fedjob_operator import names

from .engines.choice import choose_engine
from .home import NAMESPACE, Home
from .launcher.machine import name_container
from .launcher.supervised import Supervised
from .slurm.batch import Batch
from .slurm.batches import name_folder
from .store.database import Database


async def stop_clients(home: Home, database: Database, labels: Mapping[str, str]) -> None:
    """Have the pods with these labels ended. Raises ApiError, FedJobError, JobFileError and OSError."""
    # As the controller would, so that the next service neither starts these pods nor takes their end for the script's.
    for job in database.select(names.JOB.name, NAMESPACE, labels):
        database.remove(job)
    pods = database.select(names.POD.name, NAMESPACE, labels)
    containers = [Supervised(home.pods / pod["metadata"]["uid"]) for pod in pods]
    for container in containers:
        with contextlib.suppress(FileNotFoundError):  # it has not started, or has ended
            container.stop()

    config = home.read_config()
    for container in containers:
        if container.has_started and not container.is_alive and container.read_exit() is None:  # it has no supervisor
            container.kill_leftovers()
            await choose_engine(config).remove(name_container(container.folder.name))
    if config.file.engine == "Slurm":
        for name in set(map(name_folder, pods)):
            await Batch(config.folder / "batches" / name).withdraw()
