"""The parts of a machine that the launcher's modules share."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from fedjob_operator import names
from fedjob_operator.resources.observed import Raw, label

from ..config import Config
from ..engines.engine import Bind, Engine, Image
from ..home import Home
from ..store.database import Database
from .data_folders import DataFolders
from .pod_spec import PodSpec
from .scheduling import Capacity
from .volumes import Volumes

RELAY_SOCKET: Final = Path("/var/run/fedjob/relay/hub.sock")
TERMINATION_FILE: Final = "/var/run/fedjob/termination-log"  # Apptainer cannot mount a file in /dev


class Delegate(Protocol):
    """Runs a pod's script elsewhere, such as in batch jobs. The pod's own container then only talks to the server."""

    def reduce(self, spec: PodSpec) -> PodSpec:
        """Return what remains of a pod on this machine."""

    def connect(self, pod: Raw, image: Image) -> list[Bind]:
        """Return the further mounts of a pod's container. Raises OSError."""

    def describe_activity(self, pod: Raw) -> str:
        """Return where a pod's script is, for its status."""

    def may_run_script(self, pod: Raw) -> bool:
        """Return whether a pod's script may still run elsewhere."""

    async def follow(self) -> None:
        """Serve the pods, until cancelled."""


@dataclass(frozen=True)
class Machine:
    """A machine. delegate: None if scripts run in the pods' own containers."""

    config: Config
    home: Home
    database: Database
    engine: Engine
    volumes: Volumes
    data: DataFolders
    capacity: Capacity
    delegate: Delegate | None = None

    @property
    def scratch(self) -> Path:
        """The folder with the empty folders of each pod."""
        return self.config.folder / "scratch"

    @property
    def written_folders(self) -> list[Path]:
        """The folders in which a container and its supervisor write."""
        return [self.home.path, *self.config.written_folders]

    def name_log(self, pod: Raw) -> Path:
        """Return the file with the output of a pod's container."""
        job = label(pod, names.JOB_LABEL) or f"_{label(pod, names.ROLE_LABEL)}"
        return self.home.logs / job / f"{pod['metadata']['name']}.log"


def name_container(uid: str) -> str:
    """Return the engine's name for the container of a pod."""
    return f"fedjob-{uid}"
