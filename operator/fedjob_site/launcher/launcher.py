"""The launcher: gives each Job its pod, runs the pods, and copies their ends to the Jobs."""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime

from fedjob.base.files import list_matches
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.resources.observed import Raw, owner_uid
from fedjob_operator.resources.plan import Manifest

from ..engines.engine import EngineError
from ..folders import delete_tree
from ..home import NAMESPACE
from . import statuses
from .machine import Machine, name_container
from .pod_run import PodRun
from .pod_spec import UnsupportedError, read_pod_spec
from .supervised import Supervised

log = logging.getLogger(__name__)

_TICK_SECONDS = 0.25
_RETRY_SECONDS = 5.0


class Launcher:
    """The launcher of a machine. Cancelling it leaves the containers running."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._database = machine.database
        self._runs: dict[str, asyncio.Task[None]] = {}  # by the pod's UID
        self._done: set[str] = set()  # pods that have ended and are cleaned up

    async def run(self) -> None:
        """Follow the store, until cancelled."""
        seen = None
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._stop_strays())
            while True:
                try:
                    version = self._database.version()
                    running = {uid for uid, task in self._runs.items() if not task.done()}
                    if (version, running) != seen:
                        self._reconcile(tasks)
                        seen = version, running
                except ApiError as e:
                    log.warning("cannot update the site's store; retrying", extra={"error": str(e)})
                    await asyncio.sleep(_RETRY_SECONDS)
                await asyncio.sleep(_TICK_SECONDS)

    def _reconcile(self, tasks: asyncio.TaskGroup) -> None:
        pods = {owner_uid(pod): pod for pod in self._database.select(names.POD.name, NAMESPACE)}
        for job in self._database.select(names.JOB.name, NAMESPACE):
            self._update_job(job, pods.get(job["metadata"]["uid"]))

        self._runs = {uid: task for uid, task in self._runs.items() if not task.done()}
        self._done &= {pod["metadata"]["uid"] for pod in pods.values()}
        for pod in sorted(pods.values(), key=lambda pod: pod["metadata"]["creationTimestamp"]):
            uid = pod["metadata"]["uid"]
            has_work = uid not in self._done or "deletionTimestamp" in pod["metadata"]
            if has_work and uid not in self._runs:
                self._runs[uid] = tasks.create_task(self._run_pod(pod))

    def _update_job(self, job: Raw, pod: Raw | None) -> None:
        now = datetime.now(UTC)
        if pod is not None:
            self._write_status(job, statuses.describe_job_status(job, pod, now))
        elif job.get("status"):
            return
        elif why := _find_unsupported(job):
            log.error("refusing a Job: %s", why, extra={"object": job["metadata"]["name"]})
            self._write_status(job, statuses.describe_refused_job(why, now))
        else:
            self._database.create(statuses.describe_pod(job))

    def _write_status(self, job: Raw, status: Manifest) -> None:
        if status != job.get("status"):
            self._database.replace({**job, "status": status}, status=True)

    async def _run_pod(self, pod: Raw) -> None:
        while True:
            facts = {"object": pod["metadata"]["name"]}
            try:
                await PodRun(self._machine, pod).run()
            except (ApiError, EngineError, OSError) as e:
                log.warning("cannot manage a container: %s; retrying", e, extra=facts)
            except Exception:  # a bug that one pod triggers must not stop the others
                log.exception("unexpected error; retrying", extra=facts)
            else:
                self._done.add(pod["metadata"]["uid"])
                return
            await asyncio.sleep(_RETRY_SECONDS)

    async def _stop_strays(self) -> None:
        """End the containers of pods that the store lacks, as after it was restored from a backup."""
        known = {pod["metadata"]["uid"] for pod in self._database.select(names.POD.name, NAMESPACE)}
        for folder in [folder for folder in list_matches(self._machine.home.pods, "*") if folder.name not in known]:
            log.warning("stopping a container that the site's store does not know", extra={"object": folder.name})
            try:
                await _stop_container(self._machine, Supervised(folder))
            except (EngineError, OSError) as e:
                log.warning("cannot stop a container: %s", e, extra={"object": folder.name})


async def _stop_container(machine: Machine, container: Supervised) -> None:
    """End a container and delete its folders. Raises EngineError and OSError."""
    container.stop()
    while container.is_alive or container.base_provider.is_alive:
        await asyncio.sleep(_TICK_SECONDS)
    container.kill_leftovers()
    await machine.engine.remove(name_container(container.folder.name))
    await delete_tree(machine.scratch / container.folder.name)
    await delete_tree(container.folder)


def _find_unsupported(job: Raw) -> str:
    try:
        read_pod_spec(job["spec"]["template"]["spec"])
    except UnsupportedError as e:
        return str(e)
    return statuses.check_job(job)
