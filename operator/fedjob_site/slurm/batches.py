"""The batch jobs of all clients: which client each folder belongs to, and whether its batch job is still wanted."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Final

from fedjob.api.config import TASK_VARIABLE
from fedjob.per_task import queue_files
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources.observed import Raw, keeps, label, read_pod

from ..config import Config
from ..engines import probe
from ..engines.engine import Bind, Engine, EngineError, Image
from ..folders import delete_tree
from ..home import NAMESPACE
from ..launcher import health, statuses
from ..launcher.data_folders import DataFolders
from ..launcher.pod_run import describe_launch
from ..launcher.pod_spec import GPU, PodSpec, read_pod_spec
from ..launcher.volumes import MissingError, Volumes
from ..store.database import Database
from . import commands, split
from .batch import Batch

log = logging.getLogger(__name__)

_TICK_SECONDS: Final = 0.25
_RETRY_SECONDS: Final = 10.0
# A batch job outlives a resident client that has died, so that the next one keeps its place in the queue.
_RESTART_PATIENCE: Final = timedelta(minutes=10)
_IMAGE_FILE: Final = "image"


@dataclass(frozen=True)
class _Client:
    """The newest pod of a folder. is_wanted: its job may run at the site."""

    pod: Raw
    script: PodSpec
    is_wanted: bool


class Batches:
    """Implements `Delegate`. engine: Apptainer."""

    def __init__(self, config: Config, database: Database, engine: Engine, volumes: Volumes, data: DataFolders) -> None:
        self._config = config
        self._database = database
        self._engine = engine
        self._volumes = volumes
        self._data = data
        self._folder = config.folder / "batches"
        self._batches: dict[str, Batch] = {}  # by the name of their folder
        self._keys: dict[str, str] = {}  # that name, by the UID of a pod
        self._clients: dict[str, _Client] = {}
        self._version = 0  # of the store, when the clients were read

    def reduce(self, spec: PodSpec) -> PodSpec:
        """See `Delegate.reduce`."""
        return split.describe_resident(spec)

    def connect(self, pod: Raw, image: Image) -> list[Bind]:
        """See `Delegate.connect`."""
        batch = self._find_batch(self._find_key(pod))
        binds = batch.create_mounts()
        (batch.folder / _IMAGE_FILE).write_text(f"{image.reference}\n{image.working_folder}", encoding="utf-8")
        return binds

    def describe_activity(self, pod: Raw) -> str:
        """See `Delegate.describe_activity`."""
        return self._find_batch(self._find_key(pod)).activity

    def may_run_script(self, pod: Raw) -> bool:
        """See `Delegate.may_run_script`."""
        return self._find_batch(self._find_key(pod)).has_batch_job

    async def follow(self) -> None:
        """See `Delegate.follow`. Each folder has a task of its own, as a call of Slurm may take minutes."""
        serving: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                serving = {key: task for key, task in serving.items() if not task.done()}
                for key in {path.name for path in self._folder.glob("*")} - serving.keys():
                    serving[key] = tasks.create_task(self._serve_until_removed(key))
                await asyncio.sleep(4 * _TICK_SECONDS)

    async def _serve_until_removed(self, key: str) -> None:
        batch = self._find_batch(key)
        while batch.folder.exists():
            try:
                await self._serve(batch, self._read_clients().get(key))
                await asyncio.sleep(_TICK_SECONDS)
            except (ApiError, EngineError, MissingError, OSError) as e:
                if isinstance(e, MissingError):
                    batch.activity = str(e)
                log.warning("cannot manage a batch job: %s; retrying", e, extra={"object": key})
                await asyncio.sleep(_RETRY_SECONDS)
            except Exception:  # a bug that one client triggers must not stop the others
                log.exception("unexpected error; retrying", extra={"object": key})
                await asyncio.sleep(_RETRY_SECONDS)
        del self._batches[key]

    async def _serve(self, batch: Batch, client: _Client | None) -> None:
        if client is not None and client.is_wanted and not _has_been_dead_for_long(client.pod):
            prepare = None
            if statuses.is_running(client.pod) and batch.awaits_submission():
                await health.require_space(self._config.written_folders)
                prepare = partial(self._prepare, batch, client.script, await self._data.locate(client.script))
            await batch.serve(prepare, client.script.find_size_limit(in_memory=False))
        elif await batch.withdraw() and batch.folder.name not in self._read_clients():
            await delete_tree(batch.folder)
        else:
            await asyncio.sleep(4 * _TICK_SECONDS)

    def _prepare(self, batch: Batch, script: PodSpec, data: dict[str, Path], folder: Path, task: str) -> list[str]:
        """See `batch.Prepare`. Slurm enforces the limits, not Apptainer."""
        reference, _, working_folder = (batch.folder / _IMAGE_FILE).read_text(encoding="utf-8").partition("\n")
        binds = [*self._volumes.bind(script, folder / "volumes", folder / "scratch", data), batch.bind_tasks()]
        launch = describe_launch(task, script, Image(reference, working_folder), binds, self._volumes)
        resources = script.container.resources
        launch = replace(
            launch,
            variables={**launch.variables, TASK_VARIABLE: f"{queue_files.TASKS_MOUNT}/{task}"},
            memory_bytes=None,
            cpus=None,
            has_allocated_gpus=resources.request(GPU) > 0,
        )
        needs = commands.Needs(
            data={path: self._data.needs_content(path) for path in data.values()},
            written_folders=_select_written_folders(self._config, binds),
            has_gpus=launch.has_allocated_gpus,
            probe=self._engine.describe(probe.prepare(task, launch.image, folder), folder),
        )
        commands.write_scripts(folder, self._config.file.slurm, self._engine.describe(launch, folder), needs)
        return commands.list_options(self._config.file.slurm, resources)

    def _read_clients(self) -> dict[str, _Client]:
        """Return the clients by the names of their folders."""
        version = self._database.version()
        if version == self._version:
            return self._clients
        site_jobs = self._database.select(names.SITE_JOB.name, NAMESPACE)
        may_run = {label(raw, names.UID_LABEL) for raw in site_jobs if keeps(raw)}
        pods = self._database.select(names.POD.name, NAMESPACE, {names.ROLE_LABEL: names.CLIENT})
        self._clients = {}
        for pod in sorted(pods, key=lambda pod: read_pod(pod).run):
            is_wanted = label(pod, names.UID_LABEL) in may_run and "deletionTimestamp" not in pod["metadata"]
            script = split.describe_script(read_pod_spec(pod["spec"]))
            self._clients[self._find_key(pod)] = _Client(pod, script, is_wanted)
        self._keys = {pod["metadata"]["uid"]: self._find_key(pod) for pod in pods}
        self._version = version
        return self._clients

    def _find_key(self, pod: Raw) -> str:
        uid = pod["metadata"]["uid"]
        if uid not in self._keys:
            self._keys[uid] = name_folder(pod)
        return self._keys[uid]

    def _find_batch(self, key: str) -> Batch:
        if key not in self._batches:
            self._batches[key] = Batch(self._folder / key)
        return self._batches[key]


def name_folder(pod: Raw) -> str:
    """Return the name of a pod's folder, which all pods of a job share that would start the same batch jobs."""
    script = split.describe_script(read_pod_spec(pod["spec"]))
    return f"{label(pod, names.JOB_LABEL)}-{names.digest(script.model_dump_json(), 24)}"


def _select_written_folders(config: Config, binds: list[Bind]) -> list[Path]:
    """Return a folder of the site on each file system to which a script writes."""
    sources = [bind.source for bind in binds if not bind.read_only]
    used = [top for top in config.written_folders if any(source.is_relative_to(top) for source in sources)]
    return list({top.stat().st_dev: top for top in used}.values())


def _has_been_dead_for_long(pod: Raw) -> bool:
    ended = read_pod(pod).holding.until
    return ended is not None and datetime.now(UTC) - ended > _RESTART_PATIENCE
