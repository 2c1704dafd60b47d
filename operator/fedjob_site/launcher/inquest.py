"""Finds out whether a fault of the site has ended a container, or has kept it from starting."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from ..engines import probe
from ..engines.engine import Image, Remains
from . import faults, health
from .machine import Machine, name_container
from .pod_spec import PodSpec
from .supervised import Supervised
from .volumes import MissingError

IMAGE_FILE: Final = "image"  # in the pod's folder: the reference of its image
_RETRY_SECONDS: Final = 5.0
_PROBE_PATIENCE_SECONDS: Final = 120.0  # then the next pod tries, which also pulls a deleted image again


@dataclass(frozen=True)
class Inquest:
    """A container whose supervisor has ended. report: puts a wait into the pod's status."""

    machine: Machine
    container: Supervised
    spec: PodSpec
    gpus: tuple[str, ...]
    report: Callable[[MissingError], None]

    async def conclude(self) -> tuple[str, bool]:
        """Remove the container. Return the fault, "" for none, and whether it has run out of memory.

        The fault is recorded first: after an error or a restart of the service, its evidence may be gone.
        """
        fault = self.container.read_fault()
        if fault is None and (found := await self._examine_machine()):
            fault = found
            self.container.record_fault(fault)
        remains = await self._await_engine()
        if fault is None:
            fault = self.container.read_fault() or await self._examine_engine(remains)
            self.container.record_fault(fault)
        await self.machine.engine.remove(self._name)
        return fault, remains is not None and remains.out_of_memory

    async def await_repair(self) -> None:
        """Wait a while for the engine to start containers again, so that the status names the fault meanwhile."""
        deadline = time.monotonic() + _PROBE_PATIENCE_SECONDS
        while time.monotonic() < deadline and (failure := await self._probe()):
            self.report(failure)
            await asyncio.sleep(_RETRY_SECONDS)

    async def _examine_machine(self) -> str:
        recorded = self.container.read_exit()
        if recorded is not None and recorded.is_interrupted:
            return faults.SHUTDOWN
        if recorded is not None and (recorded.exit_code == 0 or self.container.was_told_to_stop):
            return ""
        try:
            await health.require_space(self.machine.written_folders)
            if recorded is None:
                return faults.RESTART
            await self.machine.data.locate(self.spec)
            await health.require_gpus(self.machine.config, self.gpus)
        except MissingError as e:
            return e.reason
        return ""

    async def _await_engine(self) -> Remains | None:
        recorded = self.container.read_exit()
        while True:
            try:
                return await health.ask_engine(self.machine.engine, self._name)
            except MissingError as e:
                if recorded is not None and recorded.exit_code:
                    self.container.record_fault(e.reason)
                self.report(e)
            await asyncio.sleep(_RETRY_SECONDS)

    async def _examine_engine(self, remains: Remains | None) -> str:
        recorded = self.container.read_exit()
        if recorded is None or self.container.was_told_to_stop:
            return ""
        fault = faults.judge_remains(remains, recorded.exit_code)
        needs_probe = fault == faults.ENGINE or faults.needs_probe(remains, recorded.exit_code)
        if needs_probe and (failure := await self._probe()):
            return failure.reason
        return fault

    async def _probe(self) -> MissingError | None:
        folder = self.container.folder
        with contextlib.suppress(FileNotFoundError):  # an earlier release has started the container
            image = Image((folder / IMAGE_FILE).read_text(encoding="utf-8"))
            launch = probe.prepare(name_container(f"probe-{folder.name}"), image, folder)
            try:
                await health.require_start(self.machine.engine, replace(launch, gpus=self.gpus), folder)
            except MissingError as e:
                return e
        return None

    @property
    def _name(self) -> str:
        return name_container(self.container.folder.name)
