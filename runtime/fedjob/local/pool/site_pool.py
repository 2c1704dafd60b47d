"""The sites of a run with `--sites`: when each starts, and whether it is forked.

`SitePool` is the only interface of this package, which inspects the user's program: it records the imports of the
first site, replays them in a fork server, and forks the other sites from that server.

The pool concludes only that a fork would behave like a new process, and uses this only to save memory and time. If it
finds a reason to doubt that, `SitePool.fork` logs the reason once and returns None, and the site starts as an ordinary
process.

Do not extend the inspection. A script or library that it cannot handle belongs in an ordinary process.
"""

from __future__ import annotations

import logging
import statistics
import sys
from collections.abc import Callable
from pathlib import Path

from ...api import config
from ...base.environment import HASH_SEED_VARIABLE
from ...base.text.formatting import bytes_text
from ...base.text.last_error import TERMINATION_VARIABLE
from ...errors import ConfigError
from .. import gpus, machine, python_command, subreaper
from ..child import TURNS, Process, Started
from ..memory_need import IN_PROCESS_ADVICE, MemoryNeed, NoMemory
from .fork_server import Request
from .forks import Fork, Forks
from .repeats import Repeats
from .turn_server import TurnServer

__all__ = ["SitePool"]

log = logging.getLogger("fedjob.local")
_PYTHON = [*subreaper.COMMAND, sys.executable]
# A site returns its free memory after each turn. With huge pages, taking it again costs a fifth of the time.
_HUGE_PAGES = {"GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
_RESERVE_BYTES = 512 << 20
_LEAST_FORKED = 3  # the first site and the fork server each hold the libraries
_MOST_MEASURED = 4  # sites, if the first ones suggest that the run does not fit


class SitePool:
    """Starts the sites of a run.

    turn_to_start: called, in any thread, with each site that is to be started now.
    at_once: the number of sites that work at the same time.
    keys: the run's temporary folder. logs: the folder of its log files.
    """

    def __init__(
        self,
        sites: list[Process],
        *,
        turn_to_start: Callable[[Process], None],
        at_once: int,
        start_deadline_seconds: int,
        keys: Path,
        logs: Path,
    ) -> None:
        self._sites = sites
        self._by_name = {site.name: site for site in sites}
        self._start_deadline_seconds = start_deadline_seconds
        self._import_log = keys / "imports.jsonl"
        self._fork_server_log = logs / "fork_server.log"
        self._unforked = _unforkable(self._sites)
        self._forks: Forks | None = None
        self._turn_to_start: Callable[[Process], None] = turn_to_start
        self._is_measuring, self._told = True, False
        self._turns = TurnServer(keys / TURNS, list(self._by_name), at_once, self._granted)
        self._reserve_bytes = min(machine.available_bytes() // 20, _RESERVE_BYTES)
        self._repeats = Repeats()
        log.addFilter(self._repeats)

    def _granted(self, site: str) -> None:
        if not self._is_measuring:
            self._turn_to_start(self._by_name[site])

    def start_all(self, launch: Callable[[Process], None]) -> list[Process]:
        """Start the first sites one by one to measure them, then queue the others.

        Returns the first two if both have failed before they joined the job; no others are started then.
        Raises NoMemory if the sites do not fit in memory.
        """
        waiting, sizes, need = list(self._sites), list[int](), None
        while len(self._sites) >= _LEAST_FORKED and waiting and _needs_measuring(need, sizes):
            site = waiting.pop(0)
            size = self._start_alone(site, launch)
            if len(first := self._sites[: -len(waiting) or None]) == 2 and all(map(self._has_failed, first)):
                return first
            if site is not self._sites[0]:  # that one shares nothing
                sizes.append(size)
                need = self._need(sizes, len(waiting))
        if need and need.refusal:
            raise NoMemory(need.refusal)
        if need and need.warning:
            log.warning("%s", need.warning)
        self._is_measuring = False
        for site in waiting:
            self._turns.ask_to_start(site.name)
        self._turns.admit_tasks()
        return []

    def _start_alone(self, site: Process, launch: Callable[[Process], None]) -> int:
        """Start a site; return its private memory once it waits."""
        self._turns.ask_to_start(site.name)
        launch(site)
        self._turns.await_idle(site.name, self._start_deadline_seconds)
        return machine.private_bytes(site.started.pid) if site.started else 0

    def _has_failed(self, site: Process) -> bool:
        return site.name not in self._turns.model_bytes and site.started is not None and bool(site.started.poll())

    def _need(self, sizes: list[int], left: int) -> MemoryNeed:
        model = max(self._turns.model_bytes.copy().values(), default=0)
        count = len(self._sites)
        return MemoryNeed(count, count - left, int(statistics.mean(sizes)), model, machine.available_bytes())

    def check_memory(self) -> None:
        """Raise ConfigError if the sites have grown until the machine is about to run out of memory."""
        if len(self._sites) >= _LEAST_FORKED and (left := machine.available_bytes()) < self._reserve_bytes:
            why = f"stopped, as only {bytes_text(left)} of memory is left"
            fix = f"use fewer sites, or free memory and add --resume; {IN_PROCESS_ADVICE}"
            raise ConfigError(f"--sites {len(self._sites)}: {why}; {fix}")

    def ask_to_start(self, site: Process) -> None:
        """Queue the start of a site. `turn_to_start` is called when it has its turn."""
        self._turns.ask_to_start(site.name)

    def list_queued(self) -> frozenset[str]:
        """Return the sites that have a task, and wait for a core."""
        return self._turns.list_queued()

    def note_start(self, site: Process, pid: int) -> None:
        """Record the process of a site, whose activity decides how long it keeps its turn."""
        self._turns.started(site.name, pid)

    def note_end(self, site: Process) -> None:
        """Record that a site has no process, and pass its turn on."""
        self._turns.ended(site.name)

    def fork(self, site: Process, output: Path) -> Started | None:
        """Start a site as a fork; None if it needs an ordinary process."""
        if len(self._sites) < _LEAST_FORKED:
            return None
        if not self._unforked:
            own = {name: value for name, value in site.environment.items() if _is_set_in_fork(name)}
            request = Request(site.name, site.command[len(_PYTHON) :], str(site.directory), own, str(output))
            found = self._server(site).start(request, self._start_deadline_seconds)
            if isinstance(found, Fork):
                return found
            self._unforked = found
        if not self._told:
            self._told = True
            log.warning("sites cannot share their libraries, so each needs more memory and time: %s", self._unforked)
        return None

    def _server(self, site: Process) -> Forks:
        if self._forks is None or self._forks.is_gone:
            self._close_forks()
            self._forks = Forks(site.directory, _HUGE_PAGES | _common(site), self._import_log, self._fork_server_log)
        return self._forks

    def close(self) -> None:
        """End the fork server and the turns, after the sites."""
        self._close_forks()
        self._turns.close()
        log.removeFilter(self._repeats)

    def _close_forks(self) -> None:
        if self._forks is not None:
            self._forks.close()


def _needs_measuring(need: MemoryNeed | None, sizes: list[int]) -> bool:
    """Whether to start one more site alone. Sites differ, so a single large one does not decide."""
    return need is None or bool(need.refusal and len(sizes) < _MOST_MEASURED and need.available_bytes > 2 * max(sizes))


def _common(site: Process) -> dict[str, str]:
    return {name: value for name, value in site.environment.items() if not name.startswith(config.OWN_PREFIX)}


def _is_set_in_fork(variable: str) -> bool:
    # CUDA and ROCm read their variables at the first use of a GPU, which comes after the fork.
    return variable.startswith(config.OWN_PREFIX) or variable in gpus.VARIABLES


def _differs_in_env(site: Process, first: Process) -> bool:
    own = _common(site)
    inherited = _common(first)
    if own.keys() != inherited.keys():
        return True
    return any(value != inherited[name] for name, value in own.items() if not _is_set_in_fork(name))


def _unforkable(sites: list[Process]) -> str:
    """Return why these sites cannot be forks of one process; "" if they can."""
    if sys.platform != "linux":
        return "forking is safe on Linux only"
    for site in sites:
        if TERMINATION_VARIABLE in site.environment:
            return "spec.trainer.processesPerNode is above 1"
        if not site.environment[HASH_SEED_VARIABLE].isdecimal():
            return f"{HASH_SEED_VARIABLE} is not a number, so each site needs a random hash seed of its own"
        found = python_command.parse(site.command[len(_PYTHON) :]) if site.command[: len(_PYTHON)] == _PYTHON else None
        if found is None or not (found.is_module or (site.directory / found.target).is_file()):
            return "spec.trainer.command is neither `python FILE.py` nor `python -m MODULE`"
        if _differs_in_env(site, sites[0]):
            return "the sites differ in env"
    return ""
