"""Which site has which task, what it returned, and when a round closes.  PURE

Theory of operation
-------------------
`Machine.handle` takes an event and the time, and returns its effects in the order in which they must be
carried out: journal entries, messages to sites, log lines, a decision for the site that asked for one. What
must survive a restart is journalled before any site is told of it. The machine does no I/O. So the
coordinator drives it with sites on the network, `fedjob.testing` with sites in memory, and its tests with
transcripts: text files of events and effects.

A task is identified by (kind, round, n-th task of the kind in the round), never by the process that sends it or
returns its result. So after a restart the same task finds its earlier results, and only the missing sites get it again.

A site that works on a task of the server may send tasks and notes to other sites. They are tasks like the
server's own, except that their results go to that site, and that they end with the task on which it works.

A revoked site is out of every task: none waits for it, so that whatever it is still sending is refused.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Any, Literal

from ...api.endings import AFTER_LAST_ROUND, SCRIPT_ENDED, ended_early
from ...api.limits import TASKS_OF_A_SITE
from ...api.result import Absence, JobResult
from ...model.receipt import Receipt
from ...model.task_kinds import TaskKind
from ...telemetry.records import SiteState
from .events import (
    Announce,
    Ask,
    Begin,
    Cancel,
    Connect,
    Disconnect,
    Effect,
    Event,
    Farewell,
    Hold,
    Journal,
    Log,
    Lost,
    Relay,
    Result,
    Revoke,
    Tell,
)  # fmt: skip
from .membership import JOB_OVER, REVOKED, Member, absences, lost_for, reset_lost_timers, silence
from .quorum import Closed, NotMet, Votes, Wait, decide
from .task import TaskKey, TaskState, absence_facts

_TICK_SECONDS = 10.0  # of a round's running time that a killed server may lose
_LEFT_OUT = lost_for(REVOKED)
_NOT_ADMITTED = JobResult("Failed", "NotAdmitted", REVOKED.message)


class Machine:
    """The sites and open tasks of a job.

    sites: names. kinds: of tasks that the job uses. attempt: of the job; clients of an older attempt are
    refused. departed: sites that had departed, and why. now: as in `handle`. revoked: as in `Revoke`.
    accepted: `TaskKey.entry`, site and upload of the results that the last closed round took.
    rounds: of training; None if unknown.
    """

    def __init__(
        self,
        sites: Iterable[str],
        kinds: Mapping[str, TaskKind],
        attempt: int,
        site_lost_seconds: float,
        now: float,
        departed: Mapping[str, Absence],
        revoked: Iterable[str] = (),
        rounds: int | None = None,
    ) -> None:
        self._rounds = rounds
        # The journal does not have the sites' progress, so a restarted server assumes that it lasted until now.
        self.sites = {name: Member(name, gone_since=now, progress_at=now) for name in sorted(sites)}
        for name, why in departed.items():
            self.sites[name].left, self.sites[name].state = why, "Left"
            self.sites[name].why = why if self.sites[name].has_dropped_out else None
        self.revoked = frozenset(self.sites.keys() & revoked)
        for name in self.revoked:
            self.sites[name].leave(REVOKED)
        self.tasks: dict[TaskKey, TaskState] = {}
        self.newest = TaskKey("", 0)
        self.accepted: frozenset[tuple[str | int, ...]] = frozenset()
        self.end: JobResult | None = None
        self._kinds, self._attempt, self._site_lost_seconds = kinds, attempt, site_lost_seconds
        self._saved = -1  # the last round whose results are in the state on disk
        self._began: dict[int, float] = {}  # open rounds: when each would have begun without interruptions
        self._sent: set[TaskKey] = set()  # tasks that sites have sent, or begun to send, in the open rounds
        self._noted = now  # when an entry was last journalled
        self._arrivals = 0  # the highest of `TaskState.arrivals`
        self._is_held = False
        self._effects: list[Effect] = []

    def handle(self, event: Event, now: float) -> Sequence[Effect]:
        """Return what to do about an event. now: seconds of a clock that only moves forward.

        For None, the last effect is a Wait until the next call with None is due.
        """
        if self._is_held and self.end is None:
            self._restart_timers(now)
        match event:
            case None:
                self._look(now)
            case Hold():
                self._hold(event, now)
            case Connect():
                self._connect(event, now)
            case Disconnect():
                self._disconnect(event, now)
            case Farewell():
                self._farewell(event, now)
            case Revoke():
                self._revoke(frozenset(self.sites.keys() & event.sites), now)
            case Begin():
                self._begin(event, now)
            case Ask() | Announce() if event.attempt != self._attempt:
                self._refuse("StaleAttempt", f"attempt {event.attempt}, the job is at attempt {self._attempt}")
            case Ask():
                self._ask(event)
            case Announce():
                self._announce(event)
            case Result():
                self._result(event, now)
            case Cancel():
                self._cancel(self.tasks[event.key])
                if event.key.sender:  # the workflow cancels its own again after a restart
                    self._note_closed(self.tasks[event.key])
            case Lost():
                self._reopen(self.tasks[event.key], event.sites, now)
            case JobResult():
                self.end = event
                for site in self.sites.values():
                    self._tell_end(site)
        effects, self._effects = self._effects, []
        return effects

    def finish(self, number: int, staying: Container[int] = ()) -> None:
        """Forget the rounds up to this one: the state on disk has their results. staying: with sites in flight."""

        def is_open(found: int) -> bool:
            return found > number or found in staying

        closed = [task for key, task in self.tasks.items() if not is_open(key.round)]
        if closed:
            self.accepted = frozenset(
                (*task.key.entry, site, upload) for task in closed for site, upload in task.answered.items()
            )
        self.tasks = {key: task for key, task in self.tasks.items() if is_open(key.round)}
        self._began = {found: began for found, began in self._began.items() if is_open(found)}
        self._sent = {key for key in self._sent if key.round > number}
        self._saved = max(self._saved, number)

    def elapsed(self, number: int, now: float) -> float:
        """Return the running time of an open round in seconds, over all server processes; 0 if it is not open."""
        return now - self._began.get(number, now)

    def votes(self, task: TaskState, now: float) -> Votes:
        """Return the state of a task at its sites, for `quorum.decide`."""
        awaited = task.sites - task.answered.keys() - task.out.keys() if not task.closed else ()
        members = [self.sites[name] for name in awaited]
        left, lost = absences((site for site in members if site.stream is None), now, self._site_lost_seconds)
        # Not that of lost sites, because a script that keeps crashing downloads the task in each try.
        progress_at = max((site.progress_at for site in members if site.name not in lost), default=-math.inf)
        return Votes(
            sites=task.sites,
            answered=frozenset(task.answered),
            out={**task.out, **left},
            lost=lost,
            silent=lambda name: silence(self.sites[name]),
            given_up=frozenset(name for name in lost if self._is_given_up(self.sites[name], task, now)),
            quiet_seconds=now - progress_at,
        )

    def _is_given_up(self, site: Member, task: TaskState, now: float) -> bool:
        """Return whether a lost site is not worth a wait for a task that needs no result.

        Its script may crash on this task in every try, unless the task runs beside the script. And after a whole wait,
        each further task of an evaluation would take as long again.
        """
        has_crashed = site.said is not None and not self._kinds[task.key.kind].aside
        return has_crashed or (task.rule is not None and now - site.gone_since >= task.rule.longest_seconds)

    # ---------------------------------------------------------------------------------------------------- sites

    def _connect(self, event: Connect, now: float) -> None:
        site = self.sites[event.site]
        if site.revoked:
            self._effects.append(Tell(event.stream, _NOT_ADMITTED))
            return
        if event.attempt != self._attempt:
            why = f"this process belongs to attempt {event.attempt}, the job is at attempt {self._attempt}"
            self._effects.append(Tell(event.stream, JobResult("Failed", "StaleAttempt", why)))
            self._log("warning", site.name, f"refused {site.name}: StaleAttempt: {why}")
            return
        if site.stream is not None:
            why = "a newer process of this site has connected"
            self._effects.append(Tell(site.stream, JobResult("Failed", "Superseded", why)))
        self._log("debug" if site.moving else "info", site.name, f"site {site.name} connected")
        reset_lost_timers(self.sites.values(), now, self._site_lost_seconds)
        if site.left:
            self._journal(None, "rejoined", site=site.name)
        site.connect(event.stream)
        self._tell_revoked([site])
        if self.end is not None:
            self._tell_end(site)
        for task in self.tasks.values():
            if task.waits_for(site.name):
                self._send(site, task, now)
            elif task.closed and site.name in task.sites - task.answered.keys():  # it may have missed that
                self._tell_closed(site, task)
            if task.key.site == site.name:
                self._return(task, task.answered)
        site.moving = False

    def _disconnect(self, event: Disconnect, now: float) -> None:
        site = self.sites[event.site]
        if site.stream is not event.stream:
            return
        site.moving = event.renews
        site.disconnect(now)
        if self.end is None and not site.moving:
            self._log("warning", site.name, f"site {site.name} lost")
        if site.told:
            self._departs(site, JOB_OVER)

    def _farewell(self, event: Farewell, now: float) -> None:
        site = self.sites[event.site]
        if event.stream is None:  # a site that is connected overrides the hub
            if not (site.left or site.stream is not None or self.end is not None):
                self._leaves(site, event.why, joined=site.lines > 0)
        elif site.stream is not event.stream:
            return  # a newer process of this site has taken its place
        elif event.final and self.end is not None:  # it has done its part, and need not be told of the end
            self._departs(site, JOB_OVER)
            site.told = True
            site.disconnect(now)
        elif event.final or self._has_finished(site, event.why):
            self._leaves(site, event.why, joined=site.lines > 1)  # the supervisor has opened one of them
        else:
            site.said = site.why = event.why
            self._log("warning", site.name, f"site {site.name}: {event.why}")

    def _leaves(self, site: Member, why: Absence, *, joined: bool) -> None:
        """Record that a site has departed. joined: whether its script has called `init`, as far as is known."""
        if self._has_finished(site, why):
            self._departs(site, AFTER_LAST_ROUND)
            self._log("info", site.name, f"site {site.name}: {AFTER_LAST_ROUND.message}")
            site.leave(AFTER_LAST_ROUND)
            site.why = None
            return
        if why.reason == SCRIPT_ENDED:
            why = Absence(SCRIPT_ENDED, ended_early(len(site.rounds), joined=joined))
        self._departs(site, why)
        self._log("warning", site.name, f"site {site.name} departed: {why}")
        site.leave(why)

    def _has_finished(self, site: Member, why: Absence) -> bool:
        """Return whether a script ends after its update of the last round, as one does that counts its rounds."""
        return why.reason == SCRIPT_ENDED and self.end is None and site.counted == self._rounds

    def _departs(self, site: Member, why: Absence) -> None:
        self._journal(None, "departed", site=site.name, reason=why.reason, message=why.message)

    def _revoke(self, revoked: frozenset[str], now: float) -> None:
        if revoked == self.revoked:
            return
        self._journal(None, "revoked", sites=sorted(revoked))
        before, self.revoked = self.revoked, revoked
        for name in sorted(before - revoked):
            self._log("info", name, f"site {name} is admitted again")
            self.sites[name].readmit(now)
        for name in sorted(revoked - before):
            self._log("warning", name, f"site {name} is revoked; refusing its calls")
            if (stream := self.sites[name].stream) is not None:
                self._effects.append(Tell(stream, _NOT_ADMITTED))
            self.sites[name].leave(REVOKED)
        self._tell_revoked(self.sites.values())
        for task in self.tasks.values():
            self._exclude_revoked(task)

    def _tell_revoked(self, sites: Iterable[Member]) -> None:
        if any(kind.holds for kind in self._kinds.values()):  # else sites do not call each other
            self._effects += [Tell(site.stream, Revoke(self.revoked)) for site in sites if site.stream is not None]

    def _tell_end(self, site: Member) -> None:
        site.told = site.stream is not None
        if site.stream is not None and self.end is not None:
            self._effects.append(Tell(site.stream, self.end))

    # ---------------------------------------------------------------------------------------------------- tasks

    def _begin(self, event: Begin, now: float) -> None:
        task, key = event.task, event.task.key
        self._began.setdefault(key.round, now - event.elapsed)
        self.tasks[key] = task
        if task.arrivals:
            self._arrivals = max(self._arrivals, *task.arrivals.values())
        if key.sender:
            self._sent.add(key)
            task.closed |= task.rule is not None and not self.tasks[key.parent].waits_for(key.site)
        elif task.rule is not None:
            self.newest = key
        if task.since is None:
            task.since = self.elapsed(key.round, now)
            self._journal(key.round, "asked", ask=key.entry, **event.facts)
        for name in task.answered:  # before a restart
            self._settle(task, name, "Answered")
            self._counts(task, name)
        self._exclude_revoked(task)
        self._include_readmitted(task, now)
        for name in sorted(task.sites):
            site = self.sites[name]
            if site.stream is not None:
                site.said = None  # during an earlier task
            if task.waits_for(name):
                self._send(site, task, now)
        self._return(task, task.answered)

    def _send(self, site: Member, task: TaskState, now: float) -> None:
        """Send a task to a site. A site that is not connected gets it when it connects."""
        if task.rule is None or self._kinds[task.key.kind].aside:
            if site.stream is not None:
                self._effects.append(Tell(site.stream, task))
            return
        site.ask(now)
        if site.stream is not None:
            if not task.parts:
                site.state = "Training"
            self._effects.append(Tell(site.stream, task, counted=site.counted, rounds=len(site.rounds)))

    def _ask(self, event: Ask) -> None:
        key, outer = event.key, self.tasks.get(event.key.parent)
        if key in self.tasks:
            return self._effects.append(Receipt(True))  # from an earlier process of the site, or the receipt was lost
        if outer is None and self._comes_again(key.parent, event.site):
            return self._effects.append(Wait(0.0))
        if outer is None or not outer.waits_for(event.site):
            return self._refuse("PastRound", f"{key.parent.text} is over for this site")
        if key not in self._sent and sum(sent.site == event.site for sent in self._sent) == TASKS_OF_A_SITE.value:
            return self._refuse("TooMany", f"this site has sent {TASKS_OF_A_SITE.value} messages in this round already")
        self._sent.add(key)
        return None

    def _return(self, task: TaskState, sites: Iterable[str] = ()) -> None:
        """Send the site that has sent a task these results of it, and its end if it has closed."""
        stream = self.sites[task.key.site].stream if task.key.sender else None
        if stream is not None:
            self._effects += [Relay(stream, task, site) for site in sites]
            if task.closed:
                self._effects.append(Relay(stream, task, why=self._shortfall(task)))

    def _shortfall(self, task: TaskState) -> Absence | None:
        """Return why a closed task has too few results; None if it has enough."""
        if not task.unmet:
            return None
        return self.absence(task, *task.sites) if len(task.sites) == 1 else Absence("QuorumNotMet", task.unmet)

    def absence(self, task: TaskState, name: str) -> Absence:
        """Return why a task has no result of a site."""
        site = self.sites[name]
        if name in task.out:
            return task.out[name]
        return lost_for(site.left) if site.left else Absence("PeerLost", silence(site))

    def _announce(self, event: Announce) -> None:
        site, key, task = event.site, event.key, self.tasks.get(event.key)
        if task and site in task.answered:
            if task.answered[site] == event.upload:
                return self._effects.append(Receipt(True))  # the first receipt was lost on its way
            return self._refuse("AlreadyAnswered", f"{key.text} already has this site's {key.kind} result")
        if task is None and self._comes_again(key, site):
            return self._effects.append(Wait(0.0))
        if task and task.waits_for(site):
            return None
        if (*key.entry, site, event.upload) in self.accepted:
            return self._effects.append(Receipt(True))  # the first receipt was lost, and the round has closed since
        why = f"{key.kind} of {key.text} is over for this site; the job is at {self.newest.text}"
        self._log("warning", site, f"refused {site}: PastRound: {why}")
        return self._refuse("PastRound", why)

    def _comes_again(self, key: TaskKey, site: str) -> bool:
        """Return whether a restarted server has yet to reach this task, which an earlier process sent."""
        if key.sender and key.parent in self.tasks:
            return False
        if self._kinds[key.kind].once and any(not self._kinds[open_.kind].once for open_ in self.tasks):
            return False
        # The server has gone back to an older state, and cannot reach the task without this site's earlier results.
        if any(task.key.round < key.round and task.waits_for(site) for task in self.tasks.values()):
            return False
        return self.end is None and key.round > self._saved

    def _result(self, event: Result, now: float) -> None:
        site, task, refusal = self.sites[event.site], self.tasks.get(event.key), event.refusal
        if task and event.upload and task.answered.get(site.name) == event.upload:
            return self._effects.append(Receipt(True))  # it came twice, within a message and as an upload
        if task is None or not task.waits_for(site.name):
            return self._refuse("PastRound", f"{event.key.text} closed during the upload")
        if refusal is not None:
            state: Literal["Declined", "Refused"] = "Declined" if refusal.reason == "Declined" else "Refused"
            self._log("warning", site.name, f"{event.key.text}: {state.lower()} {site.name}: {refusal}")
            self._out(task, site.name, refusal)
            self._settle(task, site.name, state, refusal)
            self._effects.append(Receipt(state == "Declined", refusal.reason, refusal.message))
        else:
            ask, facts = event.key.entry, event.facts
            if task.arrivals is not None:
                task.arrivals[site.name] = self._arrivals = self._arrivals + 1
                facts = {**facts, "arrival": self._arrivals}
            self._journal(event.key.round, "accepted", ask=ask, site=site.name, upload=event.upload, **facts)
            task.answered[site.name] = event.upload
            self._counts(task, site.name)
            self._settle(task, site.name, "Answered")
            self._effects.append(Receipt(True))
            self._return(task, [site.name])
        self._end_tasks_of(site.name, task.key)
        self._decide(task, now)
        return None

    def _settle(self, task: TaskState, name: str, state: SiteState, why: Absence | None = None) -> None:
        if not self._kinds[task.key.kind].aside:
            self.sites[name].settle(state, why)

    def _reopen(self, task: TaskState, lost: Sequence[str], now: float) -> None:
        self._journal(task.key.round, "lost", ask=task.key.entry, sites=list(lost))
        task.reopen(lost, self.elapsed(task.key.round, now))
        for name in lost:
            self._log("warning", name, f"{task.key.text}: lost the result of site {name}; requesting it again")
            self.sites[name].uncount(task.key.round)
        self._exclude_revoked(task)
        for name in sorted(filter(task.waits_for, task.sites)):
            self._send(self.sites[name], task, now)

    def _exclude_revoked(self, task: TaskState) -> None:
        """Close a task that a revoked site has sent; leave revoked sites out of another, with their unused results."""
        if task.key.site in self.revoked and not task.closed:
            self._cancel(task)
            self._note_closed(task)
        for name in sorted(task.sites & self.revoked):
            if task.is_unused(name) and self._kinds[task.key.kind].trains:
                self.sites[name].uncount(task.key.round)
            if task.is_unused(name) or task.waits_for(name):
                self._out(task, name, _LEFT_OUT)

    def _include_readmitted(self, task: TaskState, now: float) -> None:
        """Ask sites again that were revoked before a restart and are admitted now, if the task fails without them."""
        back = sorted(name for name, why in task.out.items() if _is_revocation(why) and name not in self.revoked)
        if not back or task.closed or task.rule is None:
            return
        if isinstance(decide(task.rule, self.votes(task, now), self.running(task, now)), NotMet):
            self._journal(task.key.round, "lost", ask=task.key.entry, sites=back)
            task.reopen(back, self.elapsed(task.key.round, now))

    def _counts(self, task: TaskState, name: str) -> None:
        if self._kinds[task.key.kind].trains and not task.key.sender:
            self.sites[name].count(task.key.round)

    def _refuse(self, reason: str, message: str) -> None:
        self._effects.append(Receipt(False, reason, message))

    def _out(self, task: TaskState, name: str, why: Absence) -> None:
        """Journal that a site will not return a result for a task."""
        ask = task.key.entry
        self._journal(task.key.round, "out", ask=ask, site=name, **absence_facts(why))
        task.leave_out(name, why)

    def _cancel(self, task: TaskState) -> None:
        """Close a task, and cancel it at the sites that have not returned a result."""
        for name in sorted(task.sites):
            if task.waits_for(name):
                self._tell_closed(self.sites[name], task)
                self._end_tasks_of(name, task.key)
        task.closed = True

    def _tell_closed(self, site: Member, task: TaskState) -> None:
        if site.stream is not None:
            why = Absence("PastRound", f"{task.key.text} closed without this site's result")
            self._effects.append(Tell(site.stream, task, why))

    def _end_tasks_of(self, name: str, parent: TaskKey) -> None:
        """Cancel the tasks that a site has sent while it worked on a task that is over for it. Its notes stay."""
        for task in self.tasks.values() if self._sent else ():
            if task.key.site == name and task.key.parent == parent and task.rule and not task.closed:
                self._cancel(task)

    # ----------------------------------------------------------------------------------------------------- time

    def _look(self, now: float) -> None:
        """Decide about all open tasks, and find out when to do so again."""
        due = now + _TICK_SECONDS
        for task in self.tasks.values():
            if task.rule and not task.closed and isinstance(step := self._decide(task, now), Wait):
                away = [self.sites[name] for name in task.sites if task.waits_for(name)]
                lost = [site.gone_since + self._site_lost_seconds for site in away if site.stream is None]
                ends = now + step.until_seconds - self.running(task, now)
                due = min([due, ends, *(at for at in lost if at > now)])
        if now - self._noted >= _TICK_SECONDS:
            for number in self._began:
                self._journal(number, "tick")
            if self._is_held:
                self._note_new_deadlines()
            self._noted = now
        self._effects.append(Wait(due))

    def _hold(self, event: Hold, now: float) -> None:
        """Begin or end a wait. After it, open tasks have their whole time again, as the scripts may restart."""
        if event.is_held != self._is_held:
            self._is_held = event.is_held
            self._restart_timers(now)
            self._note_new_deadlines()

    def _restart_timers(self, now: float) -> None:
        """Count the deadlines of the open tasks, and the absence of each site, from now."""
        for task in self._list_open_tasks():
            task.since = self.elapsed(task.key.round, now)
        for site in self.sites.values():
            site.gone_since = now

    def _note_new_deadlines(self) -> None:
        """Journal that the open tasks begin again without losing a result, since the hub may stop a waiting server."""
        for task in self._list_open_tasks():
            self._journal(task.key.round, "lost", ask=task.key.entry, sites=[])

    def _list_open_tasks(self) -> list[TaskState]:
        return [task for task in self.tasks.values() if task.rule and not task.closed]

    def running(self, task: TaskState, now: float) -> float:
        """Return for how long a task has run, in seconds."""
        return self.elapsed(task.key.round, now) - (task.since or 0.0)

    def _decide(self, task: TaskState, now: float) -> Wait | Closed | NotMet:
        """Decide whether a task closes. If so, journal its set of results before other sites are told."""
        if task.closed or task.rule is None:
            return Closed()
        votes = self.votes(task, now)
        step = decide(task.rule, votes, self.running(task, now))
        task.unmet = step.message if isinstance(step, NotMet) else ""
        if isinstance(step, Closed) or (task.unmet and task.key.sender):  # without a quorum, the workflow fails the job
            for name in sorted(set(votes.absent) - set(task.out)):  # lost sites: the history has the reason
                self._out(task, name, votes.absent[name])
            self._note_closed(task)
            self._cancel(task)
            self._return(task)
        return step

    def _note_closed(self, task: TaskState) -> None:
        unmet = {"unmet": task.unmet} if task.unmet else {}
        self._journal(task.key.round, "closed", ask=task.key.entry, sites=sorted(task.answered), **unmet)

    def _journal(self, number: int | None, event: str, **facts: Any) -> None:
        self._effects.append(Journal(number, event, facts))

    def _log(self, level: Literal["debug", "info", "warning"], site: str, text: str) -> None:
        self._effects.append(Log(level, site, text))


def _is_revocation(why: Absence) -> bool:
    return why.reason == _LEFT_OUT.reason and why.cause is not None and why.cause.reason == REVOKED.reason
