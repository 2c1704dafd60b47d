"""The results of `Peers.ask_all`, as they arrive."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from ...api.endings import ALL_SITES_HINT, EVALUATE_ONLY_HINT
from ...errors import JobFailed
from ...workflows.peers import Message
from .dispatcher import Dispatcher
from .server_tasks import ServerTasks
from .task import TaskKey, TaskState


class Answers:
    """Implements `peers.Answers`. key: of the first task. collect: see `Coordinator._collect`.

    It is no generator, which would refer to itself: open tasks would end whenever Python collects garbage, and not
    as soon as a workflow leaves its loop.
    """

    def __init__(
        self, dispatcher: Dispatcher, server_tasks: ServerTasks, key: TaskKey, collect: Callable[[TaskKey], bool]
    ) -> None:
        self._dispatcher = dispatcher
        self._tasks = dispatcher.tasks
        self._server_tasks = server_tasks
        self._keys = [key]
        self._collect = collect

    def __iter__(self) -> Iterator[Message]:
        """See `peers.Answers`."""
        return self

    def __next__(self) -> Message:
        """See `peers.Answers`."""
        with self._dispatcher.waking_for_each_result(), self._dispatcher.transaction():
            self._wait_until(lambda: bool(self._fresh()) or self._are_closed())
            if not (fresh := self._fresh()):
                raise StopIteration
            key, site = fresh[0]
            self._tasks.mark_taken(key, site)
        return self._tasks.files(key).results[site]

    def __del__(self) -> None:
        """End what is open."""
        with contextlib.suppress(Exception):  # the job has ended
            self._dispatcher.cancel(self._keys)

    def all(self) -> list[Message]:
        """See `peers.Answers.all`."""
        self._wait_until(self._are_closed)
        while not all(self._collect(key) for key in self._keys):
            self._wait_until(self._are_closed)
        return [self._tasks.files(task.key).results[site] for task in self._states() for site in task.answered]

    def ask(self, to: str, task: Message) -> None:
        """See `peers.Answers.ask`."""
        self._keys.append(self._server_tasks.send_optional(task, to))

    def _states(self) -> Iterator[TaskState]:
        return map(self._tasks.state, self._keys)

    def _fresh(self) -> list[tuple[TaskKey, str]]:
        """Return the results that the workflow has not got yet."""
        return [(task.key, site) for task in self._states() for site in task.answered if site not in task.taken]

    def _are_closed(self) -> bool:
        return all(task.closed for task in self._states())

    def _wait_until(self, ready: Callable[[], bool]) -> None:
        """Wait for results. Raises JobFailed if a quorum cannot be met, and Interrupted; what is open ends then."""
        try:
            self._dispatcher.wait_until(lambda: True if ready() else self._check_quorum())
        except BaseException:
            self._dispatcher.cancel(self._keys)
            raise

    def _check_quorum(self) -> None:
        for task in self._states():
            if task.unmet and not task.closed:
                self._dispatcher.sites.check_quorum_reachable(task.rule.quorum if task.rule else 0)
                raise JobFailed("QuorumNotMet", f"{task.key.text}: {task.unmet}{self._suggest_remedy(task)}")

    def _suggest_remedy(self, task: TaskState) -> str:
        if role := self._suggest_role(task):
            return role
        return f"; {ALL_SITES_HINT}" if task.rule and task.rule.needs_all and task.answered else ""

    def _suggest_role(self, task: TaskState) -> str:
        """Return a hint if a script has skipped the very first training, as one that only wants to evaluate does."""
        kind = self._dispatcher.kinds[task.key.kind]
        is_first_training = kind.trains and not kind.holds and task.key.round == 0
        skipped = sum(why.is_skip for why in task.out.values())
        return f"; {EVALUATE_ONLY_HINT}" if is_first_training and 0 < skipped < len(task.sites) else ""
