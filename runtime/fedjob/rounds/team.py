"""Tasks that depend on each other, and so fail together."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import TYPE_CHECKING

from ..api.result import Absence
from ..workflows.peers import Message
from .quorum import Rule
from .task import TaskState

if TYPE_CHECKING:
    from .coordinator import Coordinator


class Team:
    """Implements `peers.Team`. Every task closes in the journal, so that a restarted workflow takes the same path."""

    def __init__(self, job: Coordinator) -> None:
        self._job = job
        self._tasks: dict[str, TaskState] = {}

    def ask(self, site: str, task: Message) -> None:
        """See `peers.Team.ask`."""
        key = self._job.begin(task, frozenset([site]), Rule(0, self._job.limits.round_seconds))
        self._tasks[site] = self._job.machine.tasks[key]

    def results(self, sites: Collection[str]) -> dict[str, Message]:
        """See `peers.Team.results`."""
        job, tasks = self._job, self._tasks

        def ready() -> dict[str, Message] | None:
            if all(tasks[site].answered for site in sites):
                return {site: job.files[tasks[site].key].results[site] for site in sites}
            if any(task.closed and not task.answered for task in tasks.values()):
                self.close()  # before the lock is free: a later result would be there for a restarted server
                return {}
            return None

        return job.wait_until(ready)

    def close(self) -> Mapping[str, Absence]:
        """See `peers.Team.close`."""
        with self._job.changed:
            for task in self._tasks.values():
                task.rule = Rule(0, 0.0, close="Quorum")
            self._job.retry_while_disk_full(partial(self._job.handle, None))
            return {site: task.out[site] for site, task in self._tasks.items() if task.out}

    def discard(self, reasons: Mapping[str, Absence], otherwise: Absence) -> None:
        """See `peers.Team.discard`."""
        with self._job.changed:
            for site, task in self._tasks.items():
                self._job.discard(task.key, site, reasons.get(site, otherwise))
