"""One process of a local run: how it is started, and what the supervisor knows about it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from ..api.endings import Exit
from ..api.restart_policy import Budget

SERVER = "server"
AGGREGATOR = "aggregator."  # and its number; no site has a dot in its name
TURNS = "turns.pipes"  # in the folder of the keys: the pipes through which the sites of a pooled run take turns


class Started(Protocol):
    """A process that has been started: a `subprocess.Popen`, or a site that the pool has forked."""

    pid: int

    def poll(self) -> int | None:
        """See `Popen.poll`."""

    def wait(self, timeout: float | None = None) -> int:
        """See `Popen.wait`."""


@dataclass
class Process:
    """A process of the job, started from `command`, `directory` and `environment`. started: None while not running."""

    name: str
    command: list[str]
    directory: Path
    environment: Mapping[str, str]
    budget: Budget
    server: str = ""  # the address to which a site connects
    takes_turns: bool = False  # whether the pool starts it, and lets it work in its turns
    code_directory: Path | None = None  # where its tracebacks locate the job's files, if not in `directory`
    explain: Callable[[str], str] = lambda _: ""  # returns what in its surroundings may have caused an error, or ""
    withholds_words: bool = False  # the server and the status learn its exit code, but not its error
    started: Started | None = None
    restarts: int = 0
    due: float | None = None  # monotonic time of the next restart
    given_up: str = ""  # why it is not restarted
    failed_start: Exit | None = None  # its error, if it has only ever failed before it joined the job
    has_failed: bool = False  # whether one of its processes has crashed, or has left the job early
    has_joined: bool = False  # whether one of its ended processes had joined the job
    final: bool = False  # whether the server has been told that this site will not return
    said: int = 0  # offset of this process's output in its log, which earlier runs have started

    @property
    def serves(self) -> bool:
        """Whether it is the server or an aggregator, and no site's script."""
        return self.name == SERVER or self.name.startswith(AGGREGATOR)
