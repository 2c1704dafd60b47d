"""The mode of a rehearsal, which runs the job's code in a site's containers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol, override

from ..api import config as configuration
from ..api.config import ServerConfig
from ..base.environment import CODE_COPY, CODE_FOLDER, UNIX_SCHEME
from ..base.files import exists, is_dir
from ..base.text.last_error import TERMINATION_VARIABLE
from ..errors import ConfigError
from . import gpus
from .child import SERVER, Process
from .mode import Mode, share_cores, site_budget
from .paths import group_by_data, locate_data, locate_outputs, warn_of_shared_data
from .run import Run

FOLDER = "containers"  # in the run folder of a rehearsal: the volumes of its containers


@dataclass(frozen=True)
class SiteInputs:
    """What this machine gives a site's container.

    defaults: variables that the job may override. gpus: the site's share of NVIDIA's GPUs.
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


class InContainers(Mode):
    """`--as-site`: each site runs in a container, and so does a server that has code of the job."""

    def __init__(self, containers: Containers) -> None:
        self._containers = containers
        self.has_foreign_code = containers.is_assignment

    @override
    def resume(self, run: Run, *, was_in_place: bool) -> None:
        check_mode(run.folder, as_site=True)
        if self._containers.is_assignment:
            _check_unexposed(run.folder)

    @override
    def prepare_code(self, run: Run) -> None:
        """Do nothing, as each container gets the job's files as a volume."""

    @override
    def make_initial_model(self, run: Run, target: Path) -> None:
        self._containers.make_initial_model(target)

    @override
    def digest_scripts(self, run: Run) -> str:
        return ""

    @override
    def close(self) -> None:
        self._containers.close()

    @override
    def _define_server(self, run: Run, config: ServerConfig) -> Process:
        server = super()._define_server(run, config)
        if self._containers.server_socket is None:
            return server
        run.standby = None  # it would run the job's code outside a container
        return replace(server, command=self._containers.prepare_server(config), directory=Path.cwd())

    @override
    def _define_sites(self, run: Run) -> Sequence[Process]:
        spec = run.job.spec
        readers = group_by_data(run)
        if self._containers.is_assignment:  # each of its sites reads all of the data
            readers = {}
        visible = gpus.find_visible(configuration.inherited())
        shares = gpus.divide(spec, visible.devices if visible.are_nvidia else ())
        processes = []
        for site in spec.sites:
            data = locate_data(run, site)
            data_sites = readers.get(data, []) if data else []
            defaults = _list_defaults(run, data_sites)
            inputs = SiteInputs(site.name, data, defaults, shares[site.name], locate_outputs(run, site.name))
            processes.append(self._define_site(run, inputs))
        warn_of_shared_data(run, readers)
        return processes

    def _define_site(self, run: Run, site: SiteInputs) -> Process:
        environment = configuration.inherited()
        if run.job.spec.trainer.processes_per_node > 1:
            environment[TERMINATION_VARIABLE] = str(run.keys / f"{site.name}.error")
        socket = self._containers.server_socket
        return Process(
            site.name,
            self._containers.prepare_site(site),
            Path.cwd(),
            environment,
            site_budget(run.job.spec),
            server=f"{UNIX_SCHEME}{socket}" if socket else run.address_for(site.name),
            code_directory=Path(CODE_COPY + CODE_FOLDER),
        )

    @override
    def _explain(self, run: Run, error: str) -> str:
        return self._containers.explain(error)


def _list_defaults(run: Run, data_sites: list[str]) -> dict[str, str]:
    """Return the variables with which a container divides cores and data as a plain run does, and so gives its bytes."""
    inherited = configuration.inherited()
    defaults = {name: inherited.get(name, value) for name, value in share_cores(len(run.job.spec.sites)).items()}
    if len(data_sites) > 1:
        defaults[configuration.DATA_SITES_VARIABLE] = " ".join(data_sites)
    return defaults


def check_mode(folder: Path, *, as_site: bool) -> None:
    """Raise ConfigError unless a run is resumed as it began. The sites of a rehearsal keep their state elsewhere."""
    was_rehearsal = is_dir(folder / FOLDER)
    if was_rehearsal and not as_site:
        raise ConfigError(f"{folder.name} began with --as-site; repeat this option to resume it")
    if as_site and not was_rehearsal:
        raise ConfigError(f"{folder.name} began without --as-site; leave out this option or --resume")


def _check_unexposed(folder: Path) -> None:
    """Raise ConfigError if the job's code could write the state of a run, which a resumed run trusts."""
    if exists(folder / FOLDER / SERVER):
        raise ConfigError(f"{folder.name}: a SiteJob with a custom workflow cannot be resumed; leave out --resume")
