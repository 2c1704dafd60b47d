"""The machine of a job's rounds, by transcripts: text files of what happens and what is decided.

A line at the margin is an event, `SECONDS WHAT`; the indented lines after it are its effects. `#` begins a
comment, and `SECONDS status` shows the sites. After a change of the machine, `REWRITE=1 pytest tests/unit/rounds/test_transcripts.py` writes the
effects anew: read the difference.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from fedjob.api.result import Absence, JobResult
from fedjob.model.task_kinds import EVALUATE, OFFER, TRAIN, TaskKind, table
from fedjob.server.rounds.events import (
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
)
from fedjob.server.rounds.machine import Machine, Receipt
from fedjob.server.rounds.membership import Member
from fedjob.server.rounds.quorum import Rule, Wait
from fedjob.server.rounds.task import TaskKey, TaskState, restore

LEAD, SHARE = TaskKind("Lead"), TaskKind("Share")
FOLDER = Path(__file__).with_name("transcripts")
TASK = r"(\w+ \d+(?:\.\d+)?(?: of \w+ in \w+(?:\.\d+)?)?)"


class Play:
    """A server of the sites in a transcript: a machine, and what it has journalled."""

    def __init__(self, sites: str, lost: str) -> None:
        self.sites, self.lost = sites.split(), float(lost)
        self.entries: dict[int, list[dict[str, Any]]] = {}
        self.departed: dict[str, Absence] = {}
        self.revoked: list[str] = []
        self.streams: dict[str, str] = {}
        self.count = 0
        self.start(0.0)

    def start(self, now: float) -> None:
        """Start a server process, which knows only what was journalled."""
        kinds = table(OFFER, TRAIN, EVALUATE, LEAD, SHARE)
        self.machine = Machine(self.sites, kinds, 2, self.lost, now, self.departed, self.revoked)

    def connect(self, site: str, attempt: str | None) -> Event:
        """Return the event of a new control stream, which is the site's own unless its attempt is over."""
        self.count += 1
        stream = f"{site}#{self.count}"
        if attempt is None:
            self.streams[site] = stream
        return Connect(site, stream, int(attempt or 2))

    def begin(self, task: TaskKey, sites: str, rule: dict[str, str]) -> Event:
        """Return the event of a task, restored from the journal as after a restart."""
        closes = "Quorum" if rule.get("close") == "Quorum" else "Deadline"
        state = TaskState(
            task, frozenset(sites.split()),
            Rule(int(rule["quorum"]), float(rule["deadline"]), closes, frozenset(rule.get("required", "").split()),
                 float(rule.get("wait", 0))) if rule else None,
            (("params", 100, "d1"),) if task.kind != "Offer" else (),
        )  # fmt: skip
        entries = self.entries.get(task.round, [])
        damaged = rule.get("damaged", "").split()
        restore(state, entries, {e["site"] for e in entries if e["event"] == "accepted"} - set(damaged))
        return Begin(state, max((e["at"] for e in entries), default=0.0))

    def keep(self, effect: Journal, now: float) -> None:
        """Journal an entry, as the coordinator does."""
        if effect.round is not None:
            at = self.machine.elapsed(effect.round, now)
            self.entries.setdefault(effect.round, []).append({"event": effect.event, "at": at, **effect.facts})
        elif effect.event == "revoked":
            self.revoked = effect.facts["sites"]
        elif effect.event == "departed":
            self.departed[effect.facts["site"]] = Absence(effect.facts["reason"], effect.facts["message"])
        else:
            del self.departed[effect.facts["site"]]

    def event(self, text: str) -> Event | None:
        """Return the event that a line describes."""
        for pattern, make in self._grammar().items():
            if found := re.fullmatch(pattern, text):
                return make(*found.groups())
        raise ValueError(f"no such event: {text}")

    def _grammar(self) -> dict[str, Callable[..., Event | None]]:
        def stream(site: str) -> str:
            return self.streams.get(site, "")

        def why(text: str) -> Absence:
            return Absence(*text.split(": ", 1))

        return {
            r"(\w+) connects(?: with attempt (\d+))?": self.connect,
            r"(\w+) disconnects": lambda s: Disconnect(s, stream(s)),
            r"(\w+) disconnects late": lambda s: Disconnect(s, f"{s}#1"),
            r"(\w+) reconnects with a renewed certificate": lambda s: Disconnect(s, stream(s), renews=True),
            r"(\w+) says (\w+: .+)": lambda s, t: Farewell(s, why(t), False, stream(s)),
            r"(\w+) says late (\w+: .+)": lambda s, t: Farewell(s, why(t), False, f"{s}#1"),
            r"(\w+) departs with (\w+: .+)": lambda s, t: Farewell(s, why(t), True, stream(s)),
            r"the hub says that (\w+) departed with (\w+: .+)": lambda s, t: Farewell(s, why(t), True, None),
            r"the hub (holds|releases) the job": lambda verb: Hold(verb == "holds"),
            r"the hub revokes ([\w ]+)": lambda s: Revoke(frozenset(s.split())),
            rf"ask {TASK} of ([\w ]+?): (.+)": lambda k, s, rule: self.begin(
                key(k), s, dict(each.split(" ", 1) for each in rule.split(", "))
            ),
            rf"note {TASK} for ([\w ]+)": lambda k, s: self.begin(key(k), s, {}),
            rf"(\w+) wants to send {TASK}(?: with attempt (\d+))?": lambda s, k, a: Ask(s, key(k), int(a or 2)),
            rf"(\w+) announces (\w+) for {TASK}(?: with attempt (\d+))?": lambda s, u, k, a: Announce(
                s, key(k), u, int(a or 2)
            ),
            rf"(\w+) has sent (\w+) for {TASK}": lambda s, u, k: Result(s, key(k), u, facts={"parts": "…"}),
            rf"(\w+) fails {TASK} with (\w+: .+)": lambda s, k, t: Result(s, key(k), refusal=why(t)),
            rf"an aggregator loses {TASK} from ([\w ]+)": lambda k, s: Lost(key(k), tuple(s.split())),
            rf"cancel {TASK}": lambda k: Cancel(key(k)),
            r"the job is (\w+) with (\w+)": lambda state, reason: JobResult(state, reason),
            r"time passes": lambda: None,
        }


def key(text: str) -> TaskKey:
    """Return the task that a line names: `Train 3.1`, or `Train 3 of a in Lead` if site a has sent it."""
    kind, place, *sender = text.replace(" of ", " ").replace(" in ", " ").split()
    number, _, ask = place.partition(".")
    outer = sender[1].partition(".") if sender else ("", "", "")
    return TaskKey(kind, int(number), int(ask or 0), (sender[0], outer[0], int(outer[2] or 0)) if sender else ())


def named(task: TaskKey) -> str:
    """Return a task as a line names it."""
    sender = f" of {task.sender[0]} in {task.sender[1]}.{task.sender[2]}" if task.sender else ""
    return f"{task.kind} {task.round}.{task.number}{sender}"


def shown(effect: Effect) -> str:
    """Return an effect as a line."""
    match effect:
        case Journal(number, event, facts):
            where = "job" if number is None else f"round {number}"
            return f"journal of {where}: {event} {' '.join(f'{k}={v}' for k, v in facts.items() if v != {})}".rstrip()
        case Tell(stream, JobResult() as end):
            return f"tell {stream}: {end.state}, {end}"
        case Tell(stream, TaskState() as task, None, counted):
            return f"tell {stream}: {named(task.key)}" + (
                f", its last result was of round {counted - 1}" if counted else ""
            )
        case Tell(stream, TaskState() as task, why):
            return f"tell {stream}: {named(task.key)} is over: {why}"
        case Relay(stream, task, "", why):
            return f"tell {stream}: {named(task.key)} has closed" + (f": {why}" if why else "")
        case Relay(stream, task, site):
            return f"tell {stream}: the result of {site} for {named(task.key)}"
        case Log(level, site, text):
            return f"log {level} of {site}: {text}"
        case Receipt(accepted, reason, message):
            said = {True: "accepted", False: "refused"}[accepted]
            return f"receipt: {said}" + (f", {reason}: {message}" if reason else "")
        case Wait(seconds):
            return f"wait until {seconds:g}" if seconds > 0.0 else "not yet: ask again"


def state(site: Member, now: float) -> str:
    """Return a site as the job's status has it, and how long it has had its task."""
    rounds = f", has results in rounds {sorted(site.rounds)}" if site.rounds else ""
    since = f", asked at {site.asked_at:g}" if site.asked_at else ""
    return f"{site.name}: {site.shown(now)}{rounds}{since}" + (f": {site.message}" if site.message else "")


def played(text: str) -> Iterator[str]:
    """Yield the lines of a transcript, with the effects that the machine has now."""
    play: Play | None = None
    for line in text.splitlines():
        if line.startswith("  "):
            continue
        yield line
        if found := re.fullmatch(r"sites ([\w ]+), lost after (\d+) s", line):
            play = Play(*found.groups())
        if not (found := re.fullmatch(r"([\d.]+) (.+)", line)):
            continue
        assert play is not None
        now, what = float(found[1]), found[2]
        if what == "the server restarts":
            play.start(now)
        elif what == "status":
            yield from (f"  {state(site, now)}" for site in play.machine.sites.values())
        elif what.startswith("the state after round "):
            play.machine.finish(int(what.split()[4]))
        else:
            yield from effects(play, play.event(what), now)


def effects(play: Play, event: Event | None, now: float) -> Iterator[str]:
    """Yield what the machine decides, and what it says of tasks whose quorum cannot be met."""
    for effect in play.machine.handle(event, now):
        if isinstance(effect, Journal):
            play.keep(effect, now)
        yield f"  {shown(effect)}"
    for task in play.machine.tasks.values() if event is None else ():
        if task.unmet and not task.closed:
            yield f"  {task.key.text} fails: {task.unmet}"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.txt")), ids=lambda path: path.stem)
def test_transcript(path: Path) -> None:
    written = path.read_text(encoding="utf-8")
    now = "\n".join(played(written)) + "\n"
    if os.environ.get("REWRITE"):
        path.write_text(now, encoding="utf-8")
    assert now == written


def test_a_round_that_is_not_open_has_not_run() -> None:
    assert Play("a", "15").machine.elapsed(3, 7.0) == 0.0


def test_a_site_that_leaves_after_the_round_was_there_when_it_closed() -> None:
    """The history says of it that it was silent, and not that it was lost."""
    play = Play("a b", "15")
    for text in ("a connects", "b connects", "ask Train 0 of a b: quorum 1, deadline 60, close Quorum"):
        list(effects(play, play.event(text), 0.0))
    list(effects(play, play.event("a has sent u1 for Train 0"), 1.0))
    list(effects(play, play.event("b disconnects"), 2.0))
    assert play.machine.votes(play.machine.tasks[TaskKey("Train", 0)], 100.0).absent == {}
