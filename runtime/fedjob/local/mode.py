"""The mode of a local run, which defines its processes. `scripts`, `debug_run` and `containers` have the modes."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from ..api import JobSpec
from ..api import config as configuration
from ..api.config import ServerConfig
from ..api.restart_policy import Budget
from ..base import cgroups
from ..base.environment import FIXED_HASH_SEED, local_server_environment
from . import gpus
from .child import AGGREGATOR, SERVER, Process
from .paths import SPOOLS
from .run import Run

SERVER_FILE = "server.json"  # in the directory of the keys


class Mode(ABC):
    """How the code of a job runs on this machine. An instance serves one run.

    `processes.prepared` calls the methods in the order of their definition. They raise FedJobError and OSError.
    """

    in_place = False  # whether scripts run in the job file's directory, and not each in a copy
    has_generated_sites = False  # whether --sites has replaced the sites of the job file
    has_foreign_code = False  # whether the job is another person's, whose query needs an account that cannot write

    def describe(self, spec: JobSpec) -> str:  # noqa: ARG002
        """Return what the user should know before the run starts, or ""."""
        return ""

    @abstractmethod
    def resume(self, run: Run, *, was_in_place: bool) -> None:
        """Continue as the run began. Raises ConfigError if it began in a mode that keeps its state elsewhere."""

    def count_at_once(self, spec: JobSpec) -> int:
        """Return the number of sites that work at the same time."""
        return len(spec.sites)

    @abstractmethod
    def prepare_code(self, run: Run) -> None:
        """Create the directories in which the job's code runs."""

    @abstractmethod
    def make_initial_model(self, run: Run, target: Path) -> None:
        """Write the model of spec.model.initial.object."""

    def define_processes(self, run: Run, config: ServerConfig) -> list[Process]:
        """Write the configuration of each process; return the server, the aggregators and the sites."""
        server = self._define_server(run, config)
        processes = [server, *_define_aggregators(run, server, config), *self._define_sites(run)]
        for process in processes:
            process.explain = partial(self._explain, run)
        return processes

    @abstractmethod
    def digest_scripts(self, run: Run) -> str:
        """Return the digest of the scripts that are not part of the job's text, or "" if there are none."""

    def close(self) -> None:  # noqa: B027 - most modes leave nothing behind
        """Remove what the processes have left outside the run's directories."""

    def _define_server(self, run: Run, config: ServerConfig) -> Process:
        path = run.keys / SERVER_FILE
        configuration.write(path, config)
        environment = local_server_environment(gpus.select_for_server(run.job.spec))
        if config.workflow_code:
            environment = {**FIXED_HASH_SEED, **environment}
        policy = run.job.spec.failure_policy
        budget = Budget(policy.server_restarts, policy.refill_on_rounds)
        return Process(SERVER, [sys.executable, "-m", "fedjob.server", str(path)], run.folder, environment, budget)

    @abstractmethod
    def _define_sites(self, run: Run) -> Sequence[Process]:
        """Return the process of each site, in the order of the job."""

    @abstractmethod
    def _explain(self, run: Run, error: str) -> str:
        """Return what in this mode may have caused a process's error, or ""."""


def _define_aggregators(run: Run, server: Process, config: ServerConfig) -> Iterator[Process]:
    for number, address in enumerate(run.aggregators):
        name = f"{AGGREGATOR}{number}"
        path = run.keys / f"{name}.json"
        spool = run.folder / SPOOLS / str(number)
        configuration.write(path, config.model_copy(update={"listen": address, "state": spool}))
        command = [sys.executable, "-m", "fedjob.server.aggregators", str(path), config.listen, str(number)]
        yield replace(server, name=name, command=command)


def site_budget(spec: JobSpec) -> Budget:
    """Return the restarts of a site's script."""
    return Budget(spec.failure_policy.site_restarts, spec.failure_policy.refill_on_rounds)


def share_cores(sites: int) -> dict[str, str]:
    """Return the variables that limit each site to its share of the cores; the user's own values take precedence."""
    return {"OMP_NUM_THREADS": str(max(cgroups.cores() // sites, 1))}
