"""The tasks of a job's open rounds for the threads of its server: their states, their files and their results."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import NamedTuple

from ...api.result import Absence
from ...base.text.absences import grouped
from ...base.text.formatting import seconds_text
from ...model.task_kinds import TaskKind
from ...telemetry.records import Missing, SiteRound
from ...transport.objects.tensor_file import TensorFile
from ...workflows.peers import Message
from .machine import Machine
from .monitor import Monitor
from .task import TaskKey, TaskState
from .task_files import TaskFiles


class Outcome(NamedTuple):
    """What came of a task: its results and their records by site, and which sites are missing and why."""

    results: dict[str, Message]
    records: dict[str, SiteRound]
    missing: list[Missing]


class TaskTable:
    """Joins the machine's state of each task with its files. Any thread may call it.

    The files of a task are added before the machine learns of it, and both go when its round closes.
    """

    def __init__(self, machine: Machine, monitor: Monitor) -> None:
        self._machine = machine
        self._monitor = monitor
        self._files: dict[TaskKey, TaskFiles] = {}
        self._is_writing = False  # the files of a task that has its key

    # -------------------------------------------------------------------------------------------------------- look-ups

    @property
    def newest(self) -> TaskKey:
        """The server's newest task. Reading it takes no lock, since every log line does."""
        return self._machine.newest

    def state(self, key: TaskKey) -> TaskState:
        """Return the state of a task of an open round."""
        return self._machine.tasks[key]

    def find_state(self, key: TaskKey) -> TaskState | None:
        """Return the state of a task; None if no open round has it."""
        return self._machine.tasks.get(key)

    def files(self, key: TaskKey) -> TaskFiles:
        """Return the files of a task of an open round."""
        return self._files[key]

    def find_files(self, key: TaskKey) -> TaskFiles | None:
        """Return the files of a task; None if no open round has it."""
        return self._files.get(key)

    def all_keys(self) -> list[TaskKey]:
        """Return the keys of all tasks, in the order in which they began."""
        with self._monitor.locked():
            return list(self._machine.tasks)

    def all_files(self) -> list[TaskFiles]:
        """Return the files of all tasks, in the order in which they began."""
        with self._monitor.locked():
            return list(self._files.values())

    def results_of(self, is_wanted: Callable[[TaskKind], bool]) -> list[Message]:
        """Return the results of all tasks of the wanted kinds."""
        with self._monitor.locked():
            wanted = [files for files in self._files.values() if is_wanted(files.kind)]
            return [result for files in wanted for result in files.results.values()]

    def has_scores(self) -> bool:
        """Return whether a site has added scores to any result."""
        return any(result.scores for result in self.results_of(lambda _: True))

    def waits_for(self, key: TaskKey, site: str) -> bool:
        """Return whether a result of this site would still count."""
        task = self.find_state(key)
        return task is not None and task.waits_for(site)

    def find_download(self, site: str, digest: str) -> TensorFile | None:
        """Return the file with this digest, if an open task of this site contains it, or a result for this site."""
        with self._monitor.locked():
            for key, task in self._machine.tasks.items():
                permitted: list[TensorFile] = []
                if task.waits_for(site):
                    permitted += self._files[key].downloads
                if key.site == site:
                    permitted += self._files[key].objects()
                for file in permitted:
                    if file.digest == digest:
                        return file
        return None

    def is_task_pending(self) -> bool:
        """Return whether the job goes on and its next task is not open yet."""
        with self._monitor.locked():
            return self._machine.end is None and (self._is_writing or not self._machine.tasks)

    def outcome(self, key: TaskKey) -> Outcome:
        """Return what has come of a task so far, without the results that the workflow has refused."""
        with self._monitor.locked():
            task = self.state(key)
            files = self._files[key]
            answered = task.answered.keys() - files.refused.keys()
            present = sorted(files.results.keys() & answered)  # earlier rounds may have taken some
            return Outcome(
                results={site: files.results[site] for site in present},
                records={site: files.records[site] for site in present},
                missing=self._explain_missing(task, sorted(task.sites - answered)),
            )

    def _explain_missing(self, task: TaskState, sites: list[str]) -> list[Missing]:
        refused = self._files[task.key].refused
        votes = self._machine.votes(task, self._monitor.now())
        missing = []
        for site in sites:
            why = refused.get(site) or votes.absent.get(site) or Absence("DeadlineExceeded", votes.silent(site))
            missing.append(Missing(site, why.reason, why.message, why.cause))
        return missing

    def absence(self, key: TaskKey, site: str) -> Absence:
        """Return why a task has no result of a site."""
        with self._monitor.locked():
            return self._machine.absence(self.state(key), site)

    def round_seconds(self) -> float:
        """Return the running time of the newest task's round so far."""
        with self._monitor.locked():
            return self._machine.elapsed(self.newest.round, self._monitor.now())

    def describe_overdue(self) -> str:
        """Return for whom the newest task waits beyond its deadline, and why; "" if it does not."""
        with self._monitor.locked():
            task, now = self._machine.tasks.get(self.newest), self._monitor.now()
            if task is None or task.rule is None or task.closed or self._machine.end is not None:
                return ""
            if not task.rule.wait_seconds or self._machine.running(task, now) < task.rule.deadline_seconds:
                return ""
            absent = self._machine.votes(task, now).absent
            awaited = sorted(filter(task.waits_for, task.sites))
        causes = grouped((site, absent.get(site) or "no result yet") for site in awaited)
        limit = f"waits up to {seconds_text(task.rule.wait_seconds)} without progress"
        return f"{task.key.text} has passed spec.workflow.roundTimeoutSeconds, and {limit} ({causes})"

    def seconds_to_deadline(self, key: TaskKey) -> float:
        """Return the time that is left for a task which is no note."""
        with self._monitor.locked():
            task = self.state(key)
            assert task.rule is not None
            return max(task.rule.longest_seconds - self._machine.running(task, self._monitor.now()), 0.0)

    # ------------------------------------------------------------------------------------------------------- new tasks

    def reserve_key(self, kind: str, number: int) -> TaskKey:
        """Return the key of the server's next task of a kind in a round. It is pending until `add_reserved`."""
        with self._monitor.locked():
            self._is_writing = True
            earlier = [key for key in self._machine.tasks if (key.kind, key.round, key.sender) == (kind, number, ())]
            return TaskKey(kind, number, len(earlier))

    def add_reserved(self, files: TaskFiles) -> None:
        """Add the files of the task that has the reserved key, as `add` does."""
        with self._monitor.locked():
            self.add(files)
            self._is_writing = False

    def add(self, files: TaskFiles) -> None:
        """Add the files of a task. The caller begins the task before it releases the lock."""
        with self._monitor.locked():
            self._files[files.key] = files

    # --------------------------------------------------------------------------------------------------------- results

    def mark_taken(self, key: TaskKey, site: str) -> None:
        """Record that the workflow uses a result, so that a revocation of its site cannot drop it."""
        with self._monitor.locked():
            self.state(key).taken.add(site)

    def discard(self, key: TaskKey, site: str, why: Absence) -> None:
        """Leave a site's result out of a closed task, if it has one."""
        with self._monitor.locked():
            self._files[key].refused[site] = why
            if site in self.state(key).answered:
                self._machine.sites[site].discount(key.round, why)

    def discard_contribution(self, site: str, why: Absence) -> TaskKey:
        """Discard what a site has contributed to the open round; return the last task that this changes.

        That is its result of every task that stands for the round, or else its last update.
        """
        with self._monitor.locked():
            keys = [key for key, files in self._files.items() if files.kind.stands_for_round]
            if not keys:
                updated = [key for key, files in self._files.items() if files.kind.update and site in files.results]
                keys = [updated[-1]]
            for key in keys:
                self.discard(key, site, why)
            return keys[-1]

    def drop_result(self, key: TaskKey, site: str) -> None:
        """Forget a result that a round has used, while its task stays open for other sites."""
        with self._monitor.locked():
            self._files[key].results.pop(site, None)

    # --------------------------------------------------------------------------------------------------- closed rounds

    def close_rounds(self, staying: frozenset[int]) -> None:
        """Forget the tasks of all rounds that have begun, except the staying ones."""
        with self._monitor.locked():
            self._machine.finish(self.newest.round, staying)
            self._files = {key: files for key, files in self._files.items() if key.round in staying}

    def mark_saved(self, number: int, staying: Container[int] = ()) -> None:
        """Record that the state on disk has the rounds up to this one, so that their tasks are not repeated."""
        with self._monitor.locked():
            self._machine.finish(number, staying)

    def restore_accepted(self, accepted: frozenset[tuple[str | int, ...]]) -> None:
        """Take the results that the last closed round has accepted, for sites whose receipts were lost."""
        with self._monitor.locked():
            self._machine.accepted = accepted
