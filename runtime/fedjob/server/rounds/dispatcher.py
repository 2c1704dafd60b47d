"""The driver of the pure machine: it hands over events one at a time, and carries out their effects in order."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import cast

from ...api.result import Absence, JobResult
from ...api.v1alpha1.defects import KINDS
from ...model.receipt import Receipt
from ...model.task_kinds import TaskKind
from ...transport.objects import enclosed
from ...transport.wire import wire_pb2 as wire
from ..state.job_record import JobRecord
from .events import Announce, Cancel, Effect, Event, Journal, Log, Relay, Result, Revoke, Tell
from .limits import Limits
from .machine import Machine
from .membership import JOB_OVER, Stream
from .monitor import Monitor
from .quorum import Wait
from .round_folders import RoundFolders
from .site_table import Push, SiteTable
from .task import TaskKey, TaskState
from .task_files import wire_key
from .task_table import TaskTable

_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING}
log = logging.getLogger(__name__)


class Dispatcher:
    """Owns the machine of a job, and its tables of sites and tasks. Any thread may call it.

    clients, required, limits, evaluators, attempt, kinds, before_effect: see `Coordinator`.
    largest_sum: the bytes of an answer to a request that a site may send on its control stream.
    """

    def __init__(
        self,
        clients: Sequence[str],
        required: frozenset[str],
        limits: Limits,
        *,
        evaluators: Sequence[str],
        attempt: int,
        kinds: Mapping[str, TaskKind],
        monitor: Monitor,
        folders: RoundFolders,
        record: JobRecord,
        before_effect: Callable[[], None],
    ) -> None:
        self.limits = limits
        self.attempt = attempt
        self.kinds = kinds
        self.folders = folders
        self.largest_sum = enclosed.largest_sum(len(clients))
        self._monitor = monitor
        self._record = record
        self._before_effect = before_effect
        self._machine = Machine(
            clients,
            kinds,
            attempt,
            limits.site_lost_seconds,
            monitor.now(),
            record.departed,
            record.revoked,
            limits.rounds,
        )
        self.sites = SiteTable(self._machine, monitor, limits, required, evaluators)
        self.tasks = TaskTable(self._machine, monitor)
        self._due_effects: deque[Effect] = deque()  # a full disk may delay them
        self._deferred_events: deque[Event] = deque()
        self._is_deciding = False
        self._eager_waiters = 0  # threads that wait for each result

    def transaction(self) -> AbstractContextManager[object, None]:
        """Return a context in which no other thread handles an event or changes a table, except during a wait."""
        return self._monitor.locked()

    # ---------------------------------------------------------------------------------------------------------- events

    def handle(self, event: Event) -> Receipt | Wait | None:
        """Hand an event to the machine and carry out its effects; return its decision for the caller, if any.

        Raises OSError if the journal cannot be written. The effects are then carried out before those of the
        next event, so that no site is told of what a restarted server would not know.
        """
        with self._monitor.locked():
            if self._is_deciding:  # Python may collect an iterator at any time, which then cancels its tasks
                self._deferred_events.append(event)
                return None
            effects = self._decide(event)
            self._due_effects.extend(effects)
            if self._is_awaited(event):
                self._monitor.notify()
            self._carry_out_due_effects()
            while self._deferred_events:
                self.handle(self._deferred_events.popleft())
        return next((effect for effect in effects if isinstance(effect, Receipt | Wait)), None)

    def _decide(self, event: Event) -> Sequence[Effect]:
        self._is_deciding = True
        try:
            return self._machine.handle(event, self._monitor.now())
        finally:
            self._is_deciding = False

    def _is_awaited(self, event: Event) -> bool:
        """Return whether a thread may wait for an event. A workflow that needs all results waits until the task closes."""
        if isinstance(event, Result) and event.refusal is None:
            task = self.tasks.find_state(event.key)
            return task is None or task.closed or self._eager_waiters > 0
        return not isinstance(event, Announce)

    def _carry_out_due_effects(self) -> None:
        while self._due_effects:
            effect = self._due_effects.popleft()  # first, since a site in memory may answer at once
            try:
                self._before_effect()
                self._carry_out(effect)
            except OSError:
                if isinstance(effect, Journal):
                    self._due_effects.appendleft(effect)
                raise

    # --------------------------------------------------------------------------------------------------------- effects

    def _carry_out(self, effect: Effect) -> None:
        """Write a journal entry, or tell a site or the log. Raises OSError."""
        match effect:
            case Journal():
                self._write_entry(effect)
            case Tell(what=TaskState() as task, why=None):
                self._send_task(effect, task.key)
            case Tell(stream, what, why):
                _push(stream, _notice(what, why or JOB_OVER))
            case Relay(stream, task, "", why):
                _push(stream, _closing_notice(task.key, why))
            case Relay(stream, task, site):
                _push(stream, self.tasks.files(task.key).relayed(site))
            case Log(level, site, text):
                log.log(_LEVELS[level], "%s", text, extra={"site": site})

    def _write_entry(self, entry: Journal) -> None:
        """Write an entry to the journal of its round, or else to the record of the job."""
        facts = entry.facts
        if entry.round is not None:
            self.folders.journal(entry.round).append(entry.event, **facts)
        elif entry.event == "rejoined":
            self._record.rejoin(facts["site"])
        elif entry.event == "revoked":
            self._record.revoke(facts["sites"])
        else:
            self._record.depart(facts["site"], Absence(facts["reason"], facts["message"]))

    def _send_task(self, tell: Tell, key: TaskKey) -> None:
        files = self.tasks.files(key)
        message = files.message
        inline_bytes = self.largest_sum if files.is_request else 0
        if tell.counted or inline_bytes:
            message = wire.Downward(task=message.task)  # a copy, since all sites share the original
            message.task.counted = tell.counted
            message.task.rounds = tell.rounds
            message.task.inline_bytes = inline_bytes
        _push(tell.stream, message)

    # ------------------------------------------------------------------------------------------- the workflow's thread

    def handle_with_retries(self, event: Event) -> Receipt | Wait | None:
        """Handle an event, again and again while the disk is full. Raises as `Monitor.wait` does."""
        return self.folders.retry_while_disk_full(partial(self.handle, event))

    def wait_until[T](self, ready: Callable[[], T | None]) -> T:
        """Let tasks close as they are due, until `ready` returns a value. Raises as `Monitor.wait` does.

        ready: is called within a transaction.
        """
        with self._monitor.locked():
            while True:
                due = self.handle_with_retries(None)
                value = ready()
                if value is not None:
                    return value
                assert isinstance(due, Wait)
                self._monitor.wait(due.until_seconds - self._monitor.now())

    @contextmanager
    def waking_for_each_result(self) -> Iterator[None]:
        """Let `wait_until` look at each result, and not only at a task that closes."""
        with self._monitor.locked():
            self._eager_waiters += 1
        try:
            yield
        finally:
            with self._monitor.locked():
                self._eager_waiters -= 1

    def cancel(self, keys: Iterable[TaskKey]) -> None:
        """Cancel what is open of these tasks. After an interruption, the next server process continues them instead."""
        if self._monitor.stopping:
            return
        known = [key for key in keys if self.tasks.find_state(key) is not None]
        for key in known:
            self.handle_with_retries(Cancel(key))


def _push(stream: Stream, message: wire.Downward) -> None:
    cast(Push, stream)(message)


def _notice(what: TaskState | Revoke | JobResult, why: Absence) -> wire.Downward:
    """Return what a site is told of revoked sites, or of the end of a task or of the job."""
    if isinstance(what, Revoke):
        return wire.Downward(revoked=wire.Revoked(sites=sorted(what.sites)))
    if isinstance(what, JobResult):
        return wire.Downward(end=wire.End(state=what.state, reason=what.reason, message=_describe_end(what)))
    return wire.Downward(cancel=wire.Cancel(key=wire_key(what.key), reason=why.reason, message=why.message))


def _describe_end(result: JobResult) -> str:
    """Return the end of a job for its sites. The text of a defect can quote another site's columns, values or counts."""
    if result.reason not in KINDS:
        return result.message
    return f"{KINDS[result.reason].meaning} The job's status has the details"


def _closing_notice(key: TaskKey, shortfall: Absence | None) -> wire.Downward:
    """Return what a site is told when a task that it has sent closes. shortfall: why there are too few results."""
    why = shortfall or Absence("", "")
    return wire.Downward(relayed=wire.Relayed(key=wire_key(key), reason=why.reason, message=why.message))
