"""`Peers` over the wire: drives the machine of a job's rounds with a lock, a clock and a journal.

Two kinds of threads share the machine. The workflow's thread is here: it sends tasks and waits until they
close. The server's event loop reports through `site_events` what sites do. `changed` guards all that they
share, and is notified after every event.
"""

from __future__ import annotations

import logging
import math
import shutil
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar, cast

from ..api.endings import unreachable
from ..api.result import Absence, JobResult
from ..errors import JobFailed, PeerFailed
from ..model.header import Header
from ..model.receipt import Receipt
from ..model.task_kinds import FOR_SCRIPTS, OFFER, TRAIN, TaskKind
from ..objects import disk_space
from ..objects.files import reclaim, recycle
from ..objects.partial import PartialUpload
from ..state import journal
from ..state.description_record import DescriptionRecord
from ..state.job_record import JobRecord
from ..state.journal import Journal, forget
from ..state.warnings import WARNINGS_FILE, Warnings
from ..telemetry.conditions import Conditions
from ..telemetry.records import Details, Missing, RoundRecord, SiteRound
from ..wire import wire_pb2 as wire
from ..workflows import fedavg
from ..workflows.peers import Buffer, Buffering, Close, Message
from . import events, site_tasks
from .answers import Answers
from .clock import Clock, Stopwatch
from .deliveries import Deliveries
from .events import Begin, Cancel, Event, Log, Relay, Revoke, Tell
from .in_flight import InFlight
from .key_cards import KeyCards
from .limits import Limits
from .machine import Machine
from .membership import JOB_OVER, Member
from .quorum import Rule, Wait
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles, packed_parts, sent_parts, wire_key
from .team import Team

T = TypeVar("T")
Push = Callable[[wire.Downward], None]
_SERVER = "the server"
_SPACE_SECONDS = 1.0  # between two tries on a full disk
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING}
log = logging.getLogger(__name__)


class Interrupted(Exception):  # noqa: N818
    """The server must stop; the job continues from the state on disk."""


class Coordinator:
    """Runs a job's tasks on its sites. Implements `ServerPeers`.

    clients: all sites. required: sites without whose result a round does not count. folder: where rounds
    are kept. attempt: of the job; clients of an older attempt are refused. kinds: of the workflow's tasks.
    """

    def __init__(
        self,
        clients: Sequence[str],
        required: frozenset[str],
        limits: Limits,
        folder: Path,
        *,
        attempt: int = 1,
        kinds: Mapping[str, TaskKind] = fedavg.TASK_KINDS,
        clock: Clock = Clock(),
    ) -> None:
        self.now, self._clock = clock.now, clock
        self.changed = threading.Condition()
        self.limits, self.folder, self.attempt = limits, folder, attempt
        self.kinds = {OFFER.name: OFFER, **kinds}
        self.recycled = folder / "recycled"  # files of closed rounds, for the next one to overwrite
        self.record = JobRecord(folder, attempt)
        self.described = DescriptionRecord(folder, attempt)
        self.conditions = Conditions()
        self.warnings = Warnings(folder / WARNINGS_FILE)
        self.offer_waits: Callable[[int], None] = lambda _: None  # takes the size of an offer that finds no room
        self.cards = KeyCards(self.kinds, self.warnings)
        self.logged_at = -math.inf  # when a site last logged something; monotonic
        self.machine = Machine(
            clients,
            self.kinds,
            attempt,
            limits.site_lost_seconds,
            self.now(),
            self.record.departed,
            self.record.revoked,
        )
        self.machine.accepted = journal.accepted(folder)
        self.clients = tuple(self.machine.sites)
        self.deliveries = Deliveries(folder, self.machine.sites, self.changed)
        self.files: dict[TaskKey, TaskFiles] = {}
        self.older: dict[str, Push] = {}  # sites whose fedjob rounds buffers -> their last control stream
        self.details = Details()  # of the open round
        self.in_flight = InFlight(self)
        self.journals: dict[int, Journal] = {}
        self.uploads: dict[tuple[str, str], PartialUpload] = {}  # open ones, by site and file name
        self.announced: dict[TaskKey, int] = {}  # bytes that sites send to other sites in this round
        self.judged: set[str] = set()  # names of results that are being validated, without the lock
        self._eager = 0  # threads that wait for each result
        self.opens = False  # whether a task is being written
        self.bytes_in = self.bytes_out = 0  # of results received and tasks sent by this process
        self._due: deque[events.Effect] = deque()  # effects that a full disk delays
        self._deciding, self._later = False, deque[Event]()  # events that came while the machine decided
        self.required = required
        self._running, self._starting = Stopwatch(running=True, now=self.now), Stopwatch(running=True, now=self.now)
        self._awaits, self._held = False, False  # for sites at the start; by a queue or an approval
        self._stop = self.pausing = False

    @property
    def round(self) -> int:
        """Number of the current round."""
        return self.machine.newest.round

    @property
    def clip(self) -> float | None:
        """See `ServerPeers.clip`."""
        return self.limits.clip

    # ------------------------------------------------------------------------------------------------ the machine

    def handle(self, event: Event) -> Receipt | Wait | None:
        """Hand an event to the machine and carry out its effects; return its decision for the caller, if any.

        Raises OSError if the journal cannot be written. The effects are then carried out before those of the
        next event, so that no site is told of what a restarted server would not know.
        """
        with self.changed:
            if self._deciding:  # Python may collect an iterator at any time, which then cancels its tasks
                self._later.append(event)
                return None
            self._deciding = True
            try:
                effects = self.machine.handle(event, self.now())
            finally:
                self._deciding = False
            self._due.extend(effects)
            if not self._is_minor(event):
                self.changed.notify_all()
            while self._due:
                effect = self._due.popleft()  # first, since a site in memory may answer at once
                try:
                    self.carry_out(effect)
                except OSError:
                    if isinstance(effect, events.Journal):
                        self._due.appendleft(effect)
                    raise
            while self._later:
                self.handle(self._later.popleft())
        return next((effect for effect in effects if isinstance(effect, Receipt | Wait)), None)

    def _is_minor(self, event: Event) -> bool:
        """Return whether no thread waits for the event: a workflow that needs all results waits until the task closes."""
        if isinstance(event, events.Result) and event.refusal is None and event.key in self.machine.tasks:
            return not (self._eager or self.machine.tasks[event.key].closed)
        return isinstance(event, events.Announce)

    def carry_out(self, effect: events.Effect) -> None:
        """Write a journal entry, or tell a site or the log. Raises OSError."""
        match effect:
            case events.Journal(None, "rejoined", facts):
                self.record.rejoin(facts["site"])
            case events.Journal(None, "revoked", facts):
                self.record.revoke(facts["sites"])
            case events.Journal(None, _, facts):
                self.record.depart(facts["site"], Absence(facts["reason"], facts["message"]))
            case events.Journal(int() as number, name, facts):
                self.journals[number].append(name, **facts)
            case Tell(stream, TaskState() as task, None, counted, rounds):
                if self.older and self._is_too_old(stream, task.key):
                    return
                message = self.files[task.key].message
                if counted:
                    message = wire.Downward(task=message.task)  # a copy
                    message.task.counted, message.task.rounds = counted, rounds
                cast(Push, stream)(message)
            case Relay(stream, task, "", why):
                over = wire.Relayed(
                    key=wire_key(task.key), reason=why.reason if why else "", message=why.message if why else ""
                )
                cast(Push, stream)(wire.Downward(relayed=over))
            case Relay(stream, task, site):
                cast(Push, stream)(self.files[task.key].relayed(site))
            case Tell(stream, what, why):
                cast(Push, stream)(_notice(what, why or JOB_OVER))
            case Log(level, site, text):
                log.log(_LEVELS[level], "%s", text, extra={"site": site})

    def _is_too_old(self, stream: object, key: TaskKey) -> bool:
        """Leave a site out of a task that was written before its version was known, if it cannot carry that out."""
        site = next((site for site, its in self.older.items() if its is stream), None)
        if site is None or not self.files[key].is_beyond_older_sites(self.limits):
            return False
        why = "the site's older fedjob rounds buffers; upgrade it, or set spec.model.exchange.dtype to Keep"
        self._later.append(events.Result(site, key, refusal=Absence("Declined", why)))
        return True

    # ------------------------------------------------------------------------------------------------------ tasks

    def ask(self, to: str, task: Message) -> Message:
        """See `Peers.ask`."""
        key = self.begin(task, frozenset([to]), Rule(1, self.limits.round_seconds))
        try:
            return Answers(self, key).all()[0]
        except JobFailed as e:
            if e.reason != "QuorumNotMet":
                raise
            with self.changed:
                why = self.machine.absence(self.machine.tasks[key], to)
            raise PeerFailed(to, why.reason, why.message) from None

    def ask_all(self, to: Sequence[str], task: Message, *, quorum: int = 1, close: Close = "Deadline") -> Answers:
        """See `Peers.ask_all`."""
        limits = self.limits
        required = frozenset() if self.kinds[task.kind].ignores_required else self.required
        rule = Rule(quorum, limits.round_seconds, close, required, limits.wait_seconds)
        return Answers(self, self.begin(task, frozenset(to), rule))

    def send(self, to: str | Sequence[str], note: Message) -> None:
        """See `Peers.send`."""
        self.begin(note, frozenset([to] if isinstance(to, str) else to), None)

    def refuse(self, site: str, why: Absence) -> None:
        """See `ServerPeers.refuse`. It needs no journal: a restarted workflow finds the same reason."""
        with self.changed:
            roll_calls = [key for key, files in self.files.items() if files.kind.stands_for_round]
            updates = [key for key, files in self.files.items() if files.kind.update and site in files.results]
            for key in (keys := roll_calls or [updates[-1]]):
                self.discard(key, site, why)
        log.warning("%s: refused %s: %s", keys[-1].text, site, why, extra={"site": site})

    def discard(self, key: TaskKey, site: str, why: Absence) -> None:
        """Leave a site's result out of a closed task, if it has one."""
        with self.changed:
            self.files[key].refused[site] = why
            if site in self.machine.tasks[key].answered:
                self.machine.sites[site].discount(key.round, why)

    def sync(self) -> None:
        """See `ServerPeers.sync`."""
        self.retry_while_disk_full(self.journals[self.round].sync)

    def team(self) -> Team:
        """See `ServerPeers.team`."""
        return Team(self)

    def describe(self, details: Details) -> None:
        """See `ServerPeers.describe`."""
        self.details = details

    def warn(self, reason: str, message: str) -> None:
        """See `ServerPeers.warn`."""
        self.warnings.add(reason, message)
        self.warnings.save()

    def missing(self) -> list[Missing]:
        """See `ServerPeers.missing`."""
        return self.outcome(self.last_task())[2]

    def fill_buffer(
        self, ranked: Sequence[str], task: Message, in_flight: Mapping[str, int], rule: Buffering
    ) -> Buffer:
        """See `ServerPeers.fill_buffer`."""
        return self.in_flight.fill(ranked, task, in_flight, rule)

    def cancel_in_flight(self, rounds: int) -> None:
        """See `ServerPeers.cancel_in_flight`."""
        self.in_flight.cancel(rounds)

    def journal(self, number: int) -> Journal:
        """Return the journal of a round; open it if necessary."""
        if number not in self.journals:
            self.journals[number] = self.retry_while_disk_full(
                partial(Journal, self.folder / f"round-{number:06d}", self.now)
            )
        return self.journals[number]

    def begin(self, task: Message, sites: frozenset[str], rule: Rule | None) -> TaskKey:
        """Send a task, or resume it after a restart; return its key. Without the lock: its files may be large, and sites connect meanwhile."""
        with self.changed:
            self.opens = True
            before = [key for key in self.machine.tasks if (*key[:2], key.sender) == (task.kind, task.round, ())]
            key = TaskKey(task.kind, task.round, len(before))
        book = self.journal(task.round)
        exact = not self.older
        parts = self.retry_while_disk_full(
            partial(sent_parts, task, key, book.folder, self.limits, self.recycled, exact)
        )
        packed = self.retry_while_disk_full(partial(packed_parts, parts, key, book.folder, self.recycled))
        header = Header(task.num_examples, task.metrics, task.meta, held=task.held)
        header = header.described(self.described.packed if task.kind in FOR_SCRIPTS else "")
        text = header.to_json() if header != Header() else ""
        kind, is_note = self.kinds[task.kind], rule is None
        files = TaskFiles(key, kind, parts, task.parts, self.attempt, text, is_note, exact, task.encodings, packed)
        files.restore(book)
        state = TaskState(key, sites, rule, tuple((n, p.size, p.digest) for n, p in parts.items()))
        restore(state, book.records, files.results)
        sent = list(site_tasks.saved(book, key))
        with self.changed:
            self.files[key], self.opens = files, False
            self.retry_while_disk_full(partial(self.handle, Begin(state, book.elapsed_seconds())))
            for each in sent:
                self.retry_while_disk_full(partial(site_tasks.send, self, *each))
        return key

    def collect(self, key: TaskKey) -> bool:  # noqa: ARG002 - without aggregators, they are here
        """Get the tensors of a closed task's results; return False if the task had to open again."""
        return True

    @contextmanager
    def eager(self) -> Iterator[None]:
        """Be notified of each result, and not only when a task closes."""
        with self.changed:
            self._eager += 1
        try:
            yield
        finally:
            with self.changed:
                self._eager -= 1

    def leave(self, keys: Iterable[TaskKey]) -> None:
        """Cancel what is open of these tasks. After an interruption, the next server process continues them."""
        for key in [key for key in keys if key in self.machine.tasks] if not self._stop else ():
            self.retry_while_disk_full(partial(self.handle, Cancel(key)))

    def finish_round(self) -> None:
        """Delete the round's results, once the state after it is on disk. Call this between rounds only."""
        with self.changed:
            staying = self.in_flight.release()
            folders = {self.journals[number].folder for number in staying}
            for place in [place for place, upload in self.uploads.items() if upload.folder not in folders]:
                self.uploads.pop(place).close()
            for number in sorted(self.journals.keys() - staying):
                book = self.journals.pop(number)
                book.close()
                journal.archive_closed_round(book.folder)
                recycle(book.folder.iterdir(), self.recycled)
                book.folder.rmdir()
            self.conditions.has_room(*self.clients)
            self.machine.finish(self.round, staying)
            self.files = {key: files for key, files in self.files.items() if key.round in staying}
            self.announced = {}
            self.details = Details()

    def go_on_from(self, number: int) -> None:
        """Continue from the state on disk, which precedes this round. Call this before the round.

        Deletes what an earlier process has left of other rounds, except for the list of accepted results, and
        rounds that may have sites in flight: their results wait until the workflow has resumed them.
        """
        with self.changed:
            if not number:
                self.described.forget_earlier_attempt()
            staying = {found: folder for found, folder in self.in_flight.folders().items() if found < number}
            for folder in sorted(set(self.folder.glob("round-*")) - set(staying.values())):
                found = int(folder.name.partition("-")[2])
                if found < number:  # its results are in the state
                    journal.archive_closed_round(folder)
                    self.machine.accepted = journal.accepted(self.folder)
                if found != number:  # a later round, whose initial state was lost in a power cut
                    shutil.rmtree(folder)
            self.machine.finish(min(staying, default=number) - 1)

    def end_rounds(self) -> None:
        """Delete what only a further round would need: recycled files and the last round's journal."""
        shutil.rmtree(self.recycled, ignore_errors=True)
        forget(self.folder)

    # ---------------------------------------------------------------------------------------------------- the job

    def await_sites(self, count: int) -> None:
        """Wait until `count` sites have connected or departed. This does not count as the job's running time.

        Raises JobFailed: StartDeadlineExceeded at the start deadline, or another reason as soon as too few
        sites are left.
        """
        self._let_run(awaits=True)
        while True:
            with self.changed:
                self.check_reach(count)
                here = {s.name for s in self.machine.sites.values() if s.lines or s.left}
                if len(here) >= count:
                    self._let_run(awaits=False)
                    return
                left = self.limits.start_seconds - self._starting.seconds
                if left <= 0:
                    absent = ", ".join(sorted(set(self.clients) - here))
                    raise JobFailed(
                        "StartDeadlineExceeded",
                        f"{len(here)} of {count} sites connected within {self.limits.start_seconds:.0f} s "
                        f"(spec.startDeadlineSeconds); missing: {absent}",
                    )
                self.wait(left)

    def hold(self, *, held: bool) -> None:
        """Stop all deadlines while a queue or an approval holds back sites that the job needs; resume them after."""
        with self.changed:
            self._held = held
            self._let_run(awaits=self._awaits)
            self.changed.notify_all()

    def _let_run(self, *, awaits: bool) -> None:
        with self.changed:
            self._awaits = awaits
            self._starting.run(on=awaits and not self._held)
            self._running.run(on=not (awaits or self._held))

    def running_seconds(self) -> float:
        """Return how long the job has run, over all its server processes."""
        return self._running.seconds

    def add_running_seconds(self, seconds: float) -> None:
        """Add the running time of earlier server processes."""
        self._running.add(seconds)

    def end(self, result: JobResult) -> None:
        """Tell every site that the job is over, including sites that connect later."""
        self.handle(result)

    def await_departures(self, seconds: float) -> bool:
        """Wait, at most `seconds`, until every site knows of the end and has disconnected, or the server must stop.

        This includes sites that were lost a moment ago: they reconnect, and must not mistake the end for a
        lost server. Returns False if the time has passed.
        """
        with self.changed:
            long_gone, sites = self.now() - seconds, self.machine.sites.values()
            return self.changed.wait_for(lambda: self._stop or all(s.has_hung_up(long_gone) for s in sites), seconds)

    @property
    def stopping(self) -> bool:
        """Whether the server has been told to stop."""
        return self._stop

    def interrupt(self) -> None:
        """Make the workflow's thread raise Interrupted in its next wait."""
        with self.changed:
            self._stop = True
            self.changed.notify_all()

    def retry_while_disk_full(self, work: Callable[[], T]) -> T:
        """Return what `work` returns; retry while the disk is full. Raises Interrupted, or JobFailed at a deadline."""
        while True:
            try:
                done = work()
            except OSError as e:
                if not disk_space.is_full(e):
                    raise
                reclaim(self.recycled.glob("*"))
                disk_space.drop_downloads(self.folder)
                self.conditions.no_room(_SERVER, e, self.folder)
            else:
                self.conditions.has_room(_SERVER)
                return done
            with self.changed:
                self.wait(_SPACE_SECONDS)

    def check_reach(self, quorum: int) -> None:
        """Raise JobFailed if too many sites have departed for a quorum, unless the job waits for them."""
        left = {s.name: str(s.left) for s in self.machine.sites.values() if s.left and s.left != JOB_OVER}
        why = unreachable(len(self.clients), quorum, self.required, left)
        if why is not None and not self.limits.wait_seconds:
            raise JobFailed(*why)

    def wait_until(self, ready: Callable[[], T | None]) -> T:
        """Let tasks close as they are due, until `ready` returns a value. It is called with the lock. Raises as `wait`."""
        with self.changed:
            while True:
                due = self.retry_while_disk_full(partial(self.handle, None))
                if (found := ready()) is not None:
                    return found
                assert isinstance(due, Wait)
                self.wait(due.until_seconds - self.now())

    def wait(self, seconds: float) -> None:
        """Wait for a change, at most `seconds`. Raises Interrupted, or JobFailed at the job's own deadline."""
        if self._stop:
            raise Interrupted
        left = self.limits.active_seconds - self.running_seconds()
        if left <= 0:
            raise JobFailed(
                "DeadlineExceeded",
                f"the job has run for {self.limits.active_seconds:.0f} s (spec.activeDeadlineSeconds)",
            )
        self._clock.wait(self.changed, max(min(seconds, left), 0.001))

    # ----------------------------------------------------------------------------------------- status and history

    def recall(self, history: Sequence[RoundRecord]) -> None:
        """Restore from the history which sites contributed to which rounds."""
        with self.changed:
            for record in history:
                for name in (
                    set(record.contributors) & set(self.clients) if self.kinds.get(record.kind, TRAIN).update else ()
                ):
                    self.machine.sites[name].count(record.round)
                    self.machine.sites[name].examples = record.sites.get(name, SiteRound()).examples

    def sites(self) -> list[Member]:
        """Return a snapshot of all members."""
        with self.changed:
            return [replace(s) for s in self.machine.sites.values()]

    def last_task(self) -> TaskKey:
        """Return the newest task."""
        with self.changed:
            return self.machine.newest

    def outcome(self, key: TaskKey) -> tuple[dict[str, Message], dict[str, SiteRound], list[Missing]]:
        """Return the results of a task of the open round, their records, and which sites are missing and why."""
        with self.changed:
            task, files = self.machine.tasks[key], self.files[key]
            votes = self.machine.votes(task, self.now())
            answered, missing = sorted(task.answered.keys() - files.refused.keys()), []
            for name in sorted(task.sites - set(answered)):
                why = (
                    files.refused.get(name) or votes.absent.get(name) or Absence("DeadlineExceeded", votes.silent(name))
                )
                missing.append(Missing(name, why.reason, why.message))
            answered = sorted(files.results.keys() & answered)  # earlier rounds may have taken some
            return {n: files.results[n] for n in answered}, {n: files.records[n] for n in answered}, missing

    def round_seconds(self) -> float:
        """Return the running time of the round so far."""
        with self.changed:
            return self.machine.elapsed(self.round, self.now())


def _notice(what: TaskState | Revoke | JobResult, why: Absence) -> wire.Downward:
    """Return what a site is told of revoked sites, or of the end of a task or of the job."""
    if isinstance(what, Revoke):
        return wire.Downward(revoked=wire.Revoked(sites=sorted(what.sites)))
    if isinstance(what, JobResult):
        return wire.Downward(end=wire.End(state=what.state, reason=what.reason, message=what.message))
    return wire.Downward(cancel=wire.Cancel(key=wire_key(what.key), reason=why.reason, message=why.message))
