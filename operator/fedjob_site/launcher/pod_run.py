"""The life of one pod: wait for room, get image and base model, start the container, follow it, and report its end.

Each step finds out from the store and the pod's folder whether it is done, so a restarted service adopts the container.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Coroutine
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

from fedjob.api.backoff import backoff_seconds
from fedjob.base.files import make_folder
from fedjob.base.text.formatting import bytes_text
from fedjob_operator import names
from fedjob_operator.resources.observed import STOPPED, Raw, label
from fedjob_operator.resources.plan import Manifest

from .. import folders
from ..engines.engine import Bind, EngineError, Image, Invocation, Launch
from ..home import NAMESPACE
from . import faults, health, scheduling, statuses, supervisor
from .base_provider import BaseProviderRun
from .inquest import IMAGE_FILE, Inquest
from .machine import RELAY_SOCKET, TERMINATION_FILE, Machine, name_container
from .own_programs import OWN_ROLES, describe_process
from .pod_spec import CPU, MEMORY, PodSpec, Resources, read_pod_spec, unescape
from .scheduling import NoRoom, Placement
from .statuses import GPUS_ANNOTATION, End
from .supervised import Supervised
from .volumes import MissingError, Volumes

log = logging.getLogger(__name__)

_MANAGER: Final = f"{names.GROUP}/launcher"
_TICK_SECONDS: Final = 0.5
_RETRY_SECONDS: Final = 5.0
_LONGEST_PULL_PAUSE_SECONDS: Final = 300.0
_DISK_CHECK_SECONDS: Final = 30.0
_KILLED: Final = 137


class _DeletedError(Exception):
    """The pod is deleted before its container has started."""


class PodRun:
    """One pod. Its coroutines raise ApiError, EngineError and OSError, after which `run` can be called again."""

    def __init__(self, machine: Machine, pod: Raw) -> None:
        self._machine = machine
        self._pod = pod
        self._uid = str(pod["metadata"]["uid"])
        self._folder = machine.home.pods / self._uid
        self._container = Supervised(self._folder)
        self._is_own_program = label(pod, names.ROLE_LABEL) in OWN_ROLES
        self._spec = reduce_spec(machine, pod)
        self._delegate = None if self._is_own_program else machine.delegate

    async def run(self) -> None:
        """Take the pod to its end. One that is being deleted is then removed from the store."""
        if not statuses.has_ended(self._read()):
            with contextlib.suppress(_DeletedError):
                self._write_status(await self._run_to_end())
        await self._stop_base_provider()
        await folders.delete_tree(self._machine.scratch / self._uid)
        await folders.delete_tree(self._folder)
        if self._is_deleted():
            self._machine.database.remove(self._pod)

    async def _run_to_end(self) -> Manifest:
        """Return the pod's last status."""
        if not (self._container.has_started or statuses.is_running(self._pod)):
            gpus = await self._await_room()
            image = Image("") if self._is_own_program else await self._await_image()
            if failure := await self._provide_base():
                return statuses.ended_without_base(self._read(), failure, _now())
            await self._start(self._container, partial(self._check_and_prepare, image, gpus))
            log.info("started a container", extra={"object": self._name, "gpus": gpus})
        await self._follow()
        await self._await_cancellation()
        return statuses.ended(self._read(), await self._conclude(), _now())

    # --------------------------------------------------------------------------------------------------- starting

    async def _start(self, process: Supervised, prepare: Callable[[], Coroutine[Any, Any, Invocation]]) -> None:
        while True:
            try:
                invocation = await self._unless_deleted(prepare())
                break
            except (MissingError, OSError) as e:
                log.warning("cannot start a container: %s; retrying", e, extra={"object": self._name})
                self._report(MissingError(f"cannot prepare its folders: {e.strerror}") if isinstance(e, OSError) else e)
                await self._unless_deleted(asyncio.sleep(_RETRY_SECONDS))
        if self._is_deleted():
            raise _DeletedError
        route_file = None if self._is_own_program else self._machine.home.hub_file
        grace_seconds = self._spec.termination_grace_period_seconds
        await process.start(invocation, grace_seconds, self._machine.name_log(self._pod), route_file)

    async def _provide_base(self) -> End | None:
        """Run the init container, if the pod has one. Return its end if it has failed."""
        if not self._spec.init_containers:
            return None
        process = self._container.base_provider
        provider = BaseProviderRun(self._machine, self._pod, self._spec, process)
        if not process.is_alive:  # an earlier success proves nothing after a power cut
            process.kill_leftovers()
            await folders.delete_tree(process.folder)
            await self._start(process, provider.prepare)
        self._write_status(statuses.fetching_base(self._read(), _now()))
        end = await self._unless_deleted(provider.follow())
        return end if end.exit_code else None

    async def _stop_base_provider(self) -> None:
        process = self._container.base_provider
        while process.is_alive:
            process.stop()
            await asyncio.sleep(_TICK_SECONDS)
        process.kill_leftovers()

    async def _check_and_prepare(self, image: Image, gpus: tuple[str, ...]) -> Invocation:
        await self._check_machine(gpus)
        return self._prepare(image, gpus, await self._machine.data.locate(self._spec))

    async def _check_machine(self, gpus: tuple[str, ...]) -> None:
        if not self._is_own_program:
            await health.require_space(self._machine.written_folders)
            await health.require_gpus(self._machine.config, gpus)

    async def _await_room(self) -> tuple[str, ...]:
        """Return the pod's GPUs once it is placed. Nothing else runs between the check and the record."""
        while (placement := find_placement(self._machine, self._read())) is None:
            pods = self._machine.database.select(names.POD.name, NAMESPACE)
            placed = [found for pod in pods if (found := find_placement(self._machine, pod)) is not None]
            result = scheduling.place(self._spec.container.resources, placed, self._machine.capacity)
            if isinstance(result, NoRoom):
                self._write_status(statuses.unschedulable(result.message))
                await self._unless_deleted(asyncio.sleep(2 * _TICK_SECONDS))
            else:
                annotations = {GPUS_ANNOTATION: ",".join(result.gpus)}
                self._machine.database.apply(self._identify(annotations=annotations), manager=_MANAGER)
        self._write_status(statuses.waiting(self._read(), statuses.CREATING, "", _now()))
        return placement.gpus

    async def _await_image(self) -> Image:
        log.info("getting the image %s", self._spec.container.image, extra={"object": self._name})
        failures = 0
        while True:
            try:
                return await self._unless_deleted(self._machine.engine.provide_image(self._spec.container.image))
            except EngineError as e:
                failures += 1
                log.warning("cannot pull an image: %s; retrying", e, extra={"object": self._name})
                self._report(await self._unless_deleted(self._explain_failed_pull(e)))
            pause = backoff_seconds(failures, first=_RETRY_SECONDS, longest=_LONGEST_PULL_PAUSE_SECONDS)
            await self._unless_deleted(asyncio.sleep(pause))

    async def _explain_failed_pull(self, error: EngineError) -> MissingError:
        try:
            await health.require_space(self._machine.written_folders)
            await health.ask_engine(self._machine.engine, name_container(self._uid))
        except MissingError as e:
            return e
        return MissingError(str(error), "ErrImagePull")

    def _prepare(self, image: Image, gpus: tuple[str, ...], data: dict[str, Path]) -> Invocation:
        """Create the pod's folders, and return how to run it. Raises MissingError too."""
        machine = self._machine
        make_folder(self._folder, 0o700)
        make_folder(machine.name_log(self._pod).parent, 0o700)
        binds = machine.volumes.bind(self._spec, self._folder / "volumes", machine.scratch / self._uid, data)
        self._termination_file.touch()
        binds.append(Bind(self._termination_file, TERMINATION_FILE, False))
        if self._is_own_program:
            secrets = machine.volumes.resolve(
                [variable for variable in self._spec.container.env if variable.value_from]
            )
            return describe_process(self._spec.container, binds, secrets=secrets)

        relay_folder = (self._folder / supervisor.SOCKET_FILE).parent
        make_folder(relay_folder)
        (self._folder / IMAGE_FILE).write_text(image.reference, encoding="utf-8")
        binds.append(Bind(relay_folder, str(RELAY_SOCKET.parent)))
        if self._delegate is not None:
            binds += self._delegate.connect(self._pod, image)
        launch = describe_launch(name_container(self._uid), self._spec, image, binds, machine.volumes)
        return machine.engine.describe(replace(launch, gpus=gpus), self._folder)

    async def _unless_deleted[T](self, work: Coroutine[Any, Any, T]) -> T:
        task = asyncio.ensure_future(work)
        try:
            while not (await asyncio.wait([task], timeout=_TICK_SECONDS))[0]:
                if self._is_deleted():
                    raise _DeletedError
            return task.result()
        finally:
            task.cancel()

    # ---------------------------------------------------------------------------------------------------- running

    async def _follow(self) -> None:
        """Return once the container's supervisor has ended."""
        disk_check = asyncio.create_task(self._enforce_disk_limit())
        version = 0
        try:
            while self._container.is_alive:
                if self._is_deleted():
                    self._container.stop()
                activity = self._delegate.describe_activity(self._pod) if self._delegate is not None else ""
                self._write_status(statuses.running(self._pod, activity, _now()))
                if version != (version := self._machine.database.version()):
                    with contextlib.suppress(MissingError):  # they are deleted together with the pod
                        self._machine.volumes.write_files(self._spec, self._folder / "volumes")
                await asyncio.sleep(_TICK_SECONDS)
        finally:
            disk_check.cancel()

    async def _await_cancellation(self) -> None:
        """Keep a deleted pod running until its batch job is gone, as its end tells people that the script has stopped."""
        while self._delegate is not None and self._is_deleted() and self._delegate.may_run_script(self._pod):
            await asyncio.sleep(_TICK_SECONDS)

    async def _enforce_disk_limit(self) -> None:
        while True:
            began = time.monotonic()
            await self._evict_if_too_large()
            await asyncio.sleep(max(_DISK_CHECK_SECONDS, 10 * (time.monotonic() - began)))

    async def _evict_if_too_large(self) -> None:
        limit_bytes = self._spec.find_size_limit(in_memory=False)
        if limit_bytes is None:
            return
        if await folders.measure_bytes(self._machine.scratch / self._uid, self._termination_file) > limit_bytes:
            # In a kubelet's words, for which the controller knows the field to raise.
            self._container.stop(f'Usage of EmptyDir volume "scratch" exceeds the limit {bytes_text(limit_bytes)}')

    async def _conclude(self) -> End:
        """Make sure that nothing is left of the container, before the controller may start the next one."""
        self._container.kill_leftovers()
        interruption, out_of_memory = await self._hold_inquest()
        recorded = self._container.read_exit()
        if recorded is None:
            return End(_KILLED, interruption=interruption or faults.RESTART)
        message = folders.read_end(self._termination_file, statuses.MESSAGE_BYTES)
        if recorded.exit_code and not message:
            message = folders.read_end(self._machine.name_log(self._pod), statuses.MESSAGE_BYTES)
        log.info("a container has ended", extra={"object": self._name, "exit_code": recorded.exit_code})
        return End(
            # An interrupted script has neither finished nor failed, whatever it exits with.
            exit_code=STOPPED if interruption else recorded.exit_code,
            message=message.decode(errors="replace"),
            out_of_memory=out_of_memory,
            interruption=interruption,
            eviction=self._container.read_stop_note(),
        )

    async def _hold_inquest(self) -> tuple[str, bool]:
        """See `Inquest.conclude`."""
        recorded = self._container.read_exit()
        if self._is_own_program:
            return faults.SHUTDOWN if recorded is not None and recorded.is_interrupted else "", False
        if recorded is not None and recorded.exit_code:
            await self._evict_if_too_large()  # a disk that the script has filled in this way is not the site's fault
        placement = find_placement(self._machine, self._pod)
        inquest = Inquest(self._machine, self._container, self._spec, placement.gpus if placement else (), self._report)
        fault, out_of_memory = await inquest.conclude()
        if fault in (faults.ENGINE, faults.GPU):
            with contextlib.suppress(_DeletedError):
                await self._unless_deleted(inquest.await_repair())
        return fault, out_of_memory

    # ------------------------------------------------------------------------------------------------------ store

    @property
    def _name(self) -> str:
        return str(self._pod["metadata"]["name"])

    @property
    def _termination_file(self) -> Path:
        return self._folder / "termination-log"

    def _read(self) -> Raw:
        self._pod = self._machine.database.get(names.POD.name, NAMESPACE, self._name) or self._pod
        return self._pod

    def _is_deleted(self) -> bool:
        return "deletionTimestamp" in self._read()["metadata"]

    def _identify(self, **more: Any) -> Manifest:
        metadata = {"name": self._name, "namespace": NAMESPACE, "uid": self._uid, **more}
        return {"apiVersion": names.POD.api_version, "kind": names.POD.name, "metadata": metadata}

    def _report(self, wait: MissingError) -> None:
        self._write_status(statuses.waiting(self._read(), wait.reason, str(wait), _now()))

    def _write_status(self, status: Manifest) -> None:
        if status != self._pod.get("status"):
            self._pod = self._machine.database.replace({**self._identify(), "status": status}, status=True)


def reduce_spec(machine: Machine, pod: Raw) -> PodSpec:
    """Return what runs of a pod on this machine. Raises UnsupportedError."""
    spec = read_pod_spec(pod["spec"])
    role = label(pod, names.ROLE_LABEL)
    if role in (names.QUERY, names.ERASER):  # a query has the script's resources, which a login node may lack
        container = spec.container.model_copy(update={"resources": Resources()})
        return spec.model_copy(update={"containers": (container,)})
    return machine.delegate.reduce(spec) if machine.delegate is not None and role == names.CLIENT else spec


def find_placement(machine: Machine, pod: Raw) -> Placement | None:
    """Return what a pod holds of the machine, None if it is not placed or has ended."""
    gpus = (pod["metadata"].get("annotations") or {}).get(GPUS_ANNOTATION)
    if gpus is None or statuses.has_ended(pod):
        return None
    return Placement(reduce_spec(machine, pod).container.resources, tuple(filter(None, gpus.split(","))))


def describe_launch(name: str, spec: PodSpec, image: Image, binds: list[Bind], volumes: Volumes) -> Launch:
    """Return the container of a pod, without GPUs. Raises MissingError."""
    container = spec.container
    return Launch(
        name=name,
        image=image,
        command=tuple(map(unescape, container.command)),
        variables=volumes.resolve(container.env),
        binds=tuple(sorted(binds, key=lambda bind: bind.target)),
        working_folder=container.working_dir,
        shared_memory_bytes=spec.find_size_limit(in_memory=True),
        memory_bytes=int(container.resources.limit(MEMORY)) or None,
        cpus=container.resources.limit(CPU) or None,
    )


def _now() -> datetime:
    return datetime.now(UTC)
