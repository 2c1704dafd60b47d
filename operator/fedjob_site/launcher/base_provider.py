"""The init container that provides a pod's base model and inputs. Under its supervisor, it outlasts the service."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from fedjob.base.files import make_folder
from fedjob_operator.resources.observed import STOPPED, Raw

from .. import folders
from ..engines.engine import Invocation
from . import faults, supervisor
from .machine import Machine
from .own_programs import describe_process
from .pod_spec import PodSpec
from .statuses import MESSAGE_BYTES, End
from .supervised import Supervised
from .volumes import MissingError

_TICK_SECONDS: Final = 0.25


class BaseProviderRun:
    """The provider of one pod. Its coroutines raise ApiError and OSError."""

    def __init__(self, machine: Machine, pod: Raw, spec: PodSpec, process: Supervised) -> None:
        self._machine = machine
        self._spec = spec.model_copy(update={"containers": spec.init_containers})
        self._process = process
        self._files = process.folder / "volumes"
        self._log = machine.name_log(pod)

    async def prepare(self) -> Invocation:
        """Create the folders of the process, and return its command. Raises MissingError too."""
        folder = self._process.folder
        copies = await self._machine.data.locate(self._spec)
        make_folder(folder.parent, 0o700)
        make_folder((folder / supervisor.SOCKET_FILE).parent)
        make_folder(self._log.parent, 0o700)
        binds = self._machine.volumes.bind(self._spec, self._files, folder, copies)
        return describe_process(self._spec.container, binds, "--relay", supervisor.SOCKET_FILE)

    async def follow(self) -> End:
        """Wait for the end of the process, and keep its certificate current meanwhile."""
        version = 0
        while self._process.is_alive:
            if version != (version := self._machine.database.version()):
                with contextlib.suppress(MissingError):  # they are deleted together with the pod
                    self._machine.volumes.write_files(self._spec, self._files)
            await asyncio.sleep(_TICK_SECONDS)
        self._process.kill_leftovers()
        recorded = self._process.read_exit()
        if recorded is None or recorded.is_interrupted:
            return End(STOPPED, interruption=faults.RESTART if recorded is None else faults.SHUTDOWN)
        return End(recorded.exit_code, folders.read_end(self._log, MESSAGE_BYTES).decode(errors="replace"))
