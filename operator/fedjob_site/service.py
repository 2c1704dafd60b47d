"""The service of a site on one machine: `python -m fedjob_site.service HOME`.

It is the program of a site in another cluster, with SQLite as its backend and the launcher as a further task. When its
settings change, it starts over, and adopts its containers as after any restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from fedjob.base import cgroups
from fedjob.base.files import atomic_write
from fedjob.errors import ConfigError, FedJobError
from fedjob.jobfile import JobFileError
from fedjob.telemetry.logs import as_json
from fedjob_operator import site
from fedjob_operator.controllers.common.conditions import TRUE
from fedjob_operator.kube.certificate_secret import UnknownFormatError
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.replica import Replica, Task
from fedjob_operator.settings import SITE, Containers, JobPods, Settings
from fedjob_operator.site_link.connection import HubLink
from fedjob_operator.telemetry.metrics import Metrics

from . import site_policy, systemd, trial
from .config import Config
from .engines.choice import choose_engine
from .engines.engine import Engine
from .home import NAMESPACE, Home
from .launcher import cleanup
from .launcher.data_folders import DataFolders
from .launcher.launcher import Launcher
from .launcher.machine import RELAY_SOCKET, TERMINATION_FILE, Machine
from .launcher.relay import Route
from .launcher.scheduling import Capacity
from .launcher.volumes import Volumes
from .obstacles import Abilities
from .slurm.batches import Batches
from .store.backend import SqliteBackend
from .store.database import Database

log = logging.getLogger("fedjob_site")

_LOCK_SECONDS: Final = 3.0  # a command holds the lock for a moment to see whether the service runs
_LOOK_SECONDS: Final = 1.0
_NOTIFY_SECONDS: Final = 2.0
_CONSOLE_RETRY_SECONDS: Final = 10.0


def main(home: Home) -> int:
    """Run until a signal or a fatal error, and return the exit code."""
    logging.getLogger().setLevel(logging.INFO)
    as_json(logging.getLogger())
    os.umask(0o077)
    environment = dict(os.environ)  # without the variables of the settings
    try:
        has_new_settings = _run_locked(home)
    except (FedJobError, JobFileError, ApiError, UnknownFormatError, OSError) as e:
        log.error("cannot run the site; exiting", extra={"error": str(e)})
        systemd.notify(f"STATUS=cannot run the site: {' '.join(str(e).split())}")
        return 1
    if has_new_settings:
        log.info("the settings have changed; starting over")
        os.execve(sys.executable, sys.orig_argv, environment)  # which keeps the process that systemd watches
    return 0


def refuse_root() -> None:
    """Raise ConfigError if this process is root."""
    if os.geteuid() == 0:
        raise ConfigError(
            "scripts run under the site's account, so that must not be root; create one with "
            "`sudo useradd --create-home fedjob`, and log in as that"
        )


def _run_locked(home: Home) -> bool:
    refuse_root()
    with contextlib.closing(home.open_database()) as database:
        deadline = time.monotonic() + _LOCK_SECONDS
        while home.lock() is None:
            if time.monotonic() > deadline:
                raise ConfigError(f"another service is running for {home.path}")
            time.sleep(0.1)
        return asyncio.run(_serve(home, database))


async def _serve(home: Home, database: Database) -> bool:
    """Run the site. Return True if its settings have changed, False after a signal."""
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    settings_version = home.identify_settings()
    config = home.read_config()
    os.environ.update(config.file.environment)
    site_policy.store(database, config.policy)
    home.confirm_settings(settings_version)
    engine = choose_engine(config)
    machine = _assemble_machine(config, home, database, engine)
    machine.data.survey()
    abilities = await _find_abilities(machine)

    replica = Replica(_describe_settings(config, home, abilities), Metrics(), SqliteBackend(database))
    hub = site.link_to_hub(replica)
    hub.reached = _RouteWriter(config, home).write
    has_new_settings = False

    async def start() -> None:
        # A site that cannot reach its hub does no work, so neither probe may call it healthy.
        replica.health.problems.append(partial(_describe_disconnection, hub))
        replica.health.serving = lambda: hub.state.status == TRUE
        systemd.notify("READY=1")

    async def watch_settings() -> None:
        nonlocal has_new_settings
        while home.identify_settings() == settings_version:
            await asyncio.sleep(_LOOK_SECONDS)
        has_new_settings = not stop.is_set()
        stop.set()
        await asyncio.Event().wait()  # until the replica has stored its audit log

    program = site.program(replica, hub)
    own_tasks: list[Task] = [Launcher(machine).run, partial(cleanup.clean_for_ever, machine)]
    if machine.delegate is not None:
        own_tasks.append(machine.delegate.follow)
    if config.file.console is not None:
        own_tasks.append(partial(_run_console_for_ever, home))
    own_tasks += [watch_settings, partial(_notify_for_ever, hub)]
    metrics = config.file.metrics
    await replica.run(replace(program, start=start, always=tuple(own_tasks)), stop, metrics.port, metrics.address)
    return has_new_settings


def _assemble_machine(config: Config, home: Home, database: Database, engine: Engine) -> Machine:
    volumes = Volumes(config, database)
    data = DataFolders(config, home)
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    capacity = Capacity(cgroups.cores(), memory_bytes, config.file.gpus)
    delegate = Batches(config, database, engine, volumes, data) if config.file.engine == "Slurm" else None
    return Machine(config, home, database, engine, volumes, data, capacity, delegate)


async def _find_abilities(machine: Machine) -> Abilities:
    """Try the engine again, as the machine may have changed since `join`. Raises ConfigError too."""
    config = machine.config
    async with trial.prepared(config, machine.home, machine.engine) as trials:
        if findings := await trials.check_isolation():
            raise ConfigError(findings[0].message)
        enforced = await trials.find_enforced()
    log.info("the engine works", extra={"engine": config.file.engine, "enforced_limits": sorted(enforced)})
    if machine.delegate is not None:
        return Abilities(config.file.engine, enforced, config.gpu_count, starts_per_task=True)
    capacity = machine.capacity
    return Abilities(config.file.engine, enforced, config.gpu_count, capacity.cpus, capacity.memory_bytes)


def _describe_settings(config: Config, home: Home, abilities: Abilities) -> Settings:
    return Settings(
        namespace=NAMESPACE,
        namespaces=(NAMESPACE,),
        controllers=frozenset({SITE}),
        identity=socket.gethostname(),
        runtime_image="",
        join_code_file=home.join_code_file,
        proxy_url=config.file.proxy.url.rstrip("/"),
        secret_folders={each.name: Path(each.path) for each in config.file.secrets},
        job_pods=JobPods(security={}),
        containers=Containers(TERMINATION_FILE, RELAY_SOCKET, abilities.find_obstacles, default_requests=()),
    )


def _describe_disconnection(hub: HubLink) -> str:
    state = hub.state
    return "" if state.status == TRUE else f"not connected to the hub: {state.reason}: {state.message}".rstrip(": ")


async def _notify_for_ever(hub: HubLink) -> None:
    while True:
        systemd.notify("WATCHDOG=1", f"STATUS={_describe_disconnection(hub) or hub.state.message}")
        await asyncio.sleep(_NOTIFY_SECONDS)


async def _run_console_for_ever(home: Home) -> None:
    """Keep the console running, in a process of its own so that no visitor can stall the site. It ends with the pipe."""
    command = sys.executable, "-P", "-m", "fedjob_site.cli.console", str(home.path)
    while True:
        console = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE)
        assert console.stdin is not None
        try:
            exit_code = await console.wait()
        finally:
            console.stdin.close()
            with contextlib.suppress(TimeoutError):  # so that its port is free when the service starts over
                await asyncio.wait_for(console.wait(), _CONSOLE_RETRY_SECONDS)
        log.error("the console has exited with code %d; restarting it in %.0f s", exit_code, _CONSOLE_RETRY_SECONDS)
        await asyncio.sleep(_CONSOLE_RETRY_SECONDS)


class _RouteWriter:
    """Tells the relays where the hub is."""

    def __init__(self, config: Config, home: Home) -> None:
        self._file = config.file
        self._path = home.hub_file
        self._written = ""

    def write(self, address: str) -> None:
        if address == self._written:
            return
        route = Route(address, self._file.proxy.url.rstrip("/"), self._file.network_policy.hub_cidrs)
        try:
            atomic_write(self._path, route.to_json())
            self._written = address
        except OSError as e:
            log.warning("cannot store the hub's address for the relays: %s; retrying", e)


if __name__ == "__main__":
    sys.exit(main(Home(Path(sys.argv[1]))))
