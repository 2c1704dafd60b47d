"""What a local run asks of a rehearsal, which runs the job's code in a site's containers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from ..api.config import ServerConfig
from ..errors import ConfigError
from .child import SERVER

FOLDER = "containers"  # in the run folder of a rehearsal: the volumes of its containers


@dataclass(frozen=True)
class SiteInputs:
    """What this machine gives a site's container.

    defaults: variables that the job may override. gpus: those that the site may use, its own share first.
    outputs: the folder for its outputs.
    """

    name: str
    data: Path | None
    defaults: Mapping[str, str]
    gpus: tuple[str, ...]
    outputs: Path


class Containers(Protocol):
    """The containers of one run. Its methods raise FedJobError and OSError.

    Each command that it returns runs a container, exits with its code, and removes it.
    """

    @property
    def server_socket(self) -> Path | None:
        """Where the server listens if it runs code of the job, and therefore needs a container too."""

    @property
    def is_assignment(self) -> bool:
        """Whether the job is one site's assignment: another person's code, whose sites each read all of the data."""

    def prepare_site(self, site: SiteInputs) -> list[str]:
        """Create the volumes of a site, and return its command."""

    def prepare_server(self, config: ServerConfig) -> list[str]:
        """Create the volumes of the server, and return its command."""

    def make_initial_model(self, target: Path) -> None:
        """Write the model of spec.model.initial.object."""

    def explain(self, error: str) -> str:
        """Return the difference between a site and this machine that may have caused a script's error, or ""."""

    def close(self) -> None:
        """Remove the containers that are left."""


def check_mode(folder: Path, *, as_site: bool) -> None:
    """Raise ConfigError unless a run is resumed as it began. The sites of a rehearsal keep their state elsewhere."""
    was_rehearsal = (folder / FOLDER).is_dir()
    if was_rehearsal and not as_site:
        raise ConfigError(f"{folder.name} began with --as-site; repeat this option to resume it")
    if as_site and not was_rehearsal:
        raise ConfigError(f"{folder.name} began without --as-site; leave out this option or --resume")


def check_unexposed(folder: Path) -> None:
    """Raise ConfigError if the job's code could write the state of a run, which a resumed run trusts."""
    if (folder / FOLDER / SERVER).exists():
        raise ConfigError(f"{folder.name}: a SiteJob with a custom workflow cannot be resumed; leave out --resume")
