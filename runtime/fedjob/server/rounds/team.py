"""Tasks that depend on each other, and so fail together."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ...api.result import Absence
from ...workflows.peers import Message
from .dispatcher import Dispatcher
from .server_tasks import ServerTasks
from .task import TaskState


class Team:
    """Implements `peers.Team`. Every task closes in the journal, so that a restarted workflow takes the same path."""

    def __init__(self, dispatcher: Dispatcher, server_tasks: ServerTasks) -> None:
        self._dispatcher = dispatcher
        self._server_tasks = server_tasks
        self._tasks: dict[str, TaskState] = {}

    def ask(self, site: str, task: Message) -> None:
        """See `peers.Team.ask`."""
        key = self._server_tasks.send_optional(task, site)
        self._tasks[site] = self._dispatcher.tasks.state(key)

    def results(self, sites: Collection[str]) -> dict[str, Message]:
        """See `peers.Team.results`."""
        tasks = self._tasks

        def ready() -> dict[str, Message] | None:
            if all(tasks[site].answered for site in sites):
                return {site: self._dispatcher.tasks.files(tasks[site].key).results[site] for site in sites}
            if any(task.closed and not task.answered for task in tasks.values()):
                self.close()  # before the lock is free: a later result would be there for a restarted server
                return {}
            return None

        return self._dispatcher.wait_until(ready)

    def close(self) -> Mapping[str, Absence]:
        """See `peers.Team.close`."""
        with self._dispatcher.transaction():
            for task in self._tasks.values():
                task.expire()
            self._dispatcher.handle_with_retries(None)
            return {site: task.out[site] for site, task in self._tasks.items() if task.out}

    def discard(self, reasons: Mapping[str, Absence], otherwise: Absence) -> None:
        """See `peers.Team.discard`."""
        with self._dispatcher.transaction():
            for site, task in self._tasks.items():
                self._dispatcher.tasks.discard(task.key, site, reasons.get(site, otherwise))
