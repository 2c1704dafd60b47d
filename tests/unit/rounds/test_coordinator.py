"""The coordinator by itself: no network, and a journal that an earlier process has left."""

from __future__ import annotations

import errno
import gc
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import numpy as np
import pytest

from fedjob.api.result import Absence, JobResult
from fedjob.base.failure import RAN_SECONDS
from fedjob.errors import JobFailed, PeerFailed
from fedjob.model.receipt import Receipt
from fedjob.server.rounds.clock import Clock
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.events import Cancel, Result
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.machine import Machine
from fedjob.server.rounds.membership import Member, absences, silence
from fedjob.server.rounds.monitor import Interrupted
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.rounds.task import TaskKey
from fedjob.server.state.journal import Journal
from fedjob.telemetry.records import RoundRecord
from fedjob.tensors.tree import in_memory
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.workflows.peers import Answers, Message, Offer

FIRST, SECOND = ["Offer", 0], ["Offer", 1]
LOST_SECONDS = 300.0


def restarted(folder: Path, *events: tuple[float, str, Sequence[object]]) -> Coordinator:
    """A coordinator whose predecessor wrote these events: (running time of the round, event, task). Deadline: 90 s."""
    written = Journal(folder / "round-000000")
    for at, event, ask in events:
        written._since -= at - written.elapsed_seconds()
        why = {"site": "a", "reason": "Declined", "message": "no"} if event == "out" else {}
        written.append(event, ask=list(ask), **why)
    written.close()
    return begun(folder)


def begun(folder: Path) -> Coordinator:
    """A coordinator with the state in this folder."""
    return Coordinator("ab", frozenset(), Limits(90.0, 0.0, 600.0, 600.0, 6000.0), folder)


@pytest.mark.parametrize(
    ("events", "over"),
    [
        pytest.param([(100.0, "out", FIRST)], False, id="asked for the first time, long after the round began"),
        pytest.param([(100.0, "out", FIRST), (100.0, "asked", SECOND), (160.0, "tick", [])], False, id="for a minute"),
        pytest.param([(100.0, "out", FIRST), (100.0, "asked", SECOND), (195.0, "tick", [])], True, id="for too long"),
    ],
)
def test_each_ask_has_its_own_clock_which_survives_a_restart(
    events: list[tuple[float, str, list[object]]], over: bool, tmp_path: Path
) -> None:
    coordinator = restarted(tmp_path, *events)
    with pytest.raises(PeerFailed, match="Declined"):
        coordinator.ask("a", Offer())
    coordinator.interrupt()  # ends threads that still wait for a result
    with pytest.raises(PeerFailed if over else Interrupted):
        coordinator.ask("b", Offer())


def connect(coordinator: Coordinator, site: str) -> Callable[[], None]:
    """Connect a process of a site; return a function that ends its control stream."""

    def push(_: object) -> None: ...

    SiteEvents(coordinator).connect(site, 1, push)
    return lambda: SiteEvents(coordinator).disconnect(site, push)


def lost(coordinator: Coordinator, seconds: float) -> set[str]:
    """Return the sites that a round continues without, so many seconds from now."""
    away = [site for site in coordinator.sites() if site.stream is None]
    return set(absences(away, coordinator.now() + seconds, LOST_SECONDS)[1])


@pytest.mark.parametrize("stays", [True, False])
def test_an_outage_of_all_sites_is_no_sites_own_and_the_first_that_is_back_does_not_close_the_round_alone(
    stays: bool, tmp_path: Path
) -> None:
    clock = Minutes()
    limits = Limits(6000.0, 0.0, LOST_SECONDS, 600.0, 6000.0)
    coordinator = Coordinator("abc", frozenset(), limits, tmp_path, clock=clock)
    cuts = [connect(coordinator, site) for site in "abc"]
    for cut in cuts[int(stays) :]:
        cut()
    clock.at += 1000.0
    away = {"b", "c"} if stays else {"a", "b", "c"}
    assert lost(coordinator, 0.0) == away
    connect(coordinator, "b")
    assert lost(coordinator, 0.0) == (away - {"b"} if stays else set())
    assert lost(coordinator, 31.0) == away - {"b"}
    connect(coordinator, "c")
    assert lost(coordinator, 31.0) == (set() if stays else {"a"})


def test_a_site_that_gives_no_answer_is_named_with_what_its_script_said_last(tmp_path: Path) -> None:
    """The site was restarted, and is connected when the round closes."""
    coordinator = Coordinator("a", frozenset(), Limits(0.2, 0.0, LOST_SECONDS, 600.0, 6000.0), tmp_path)

    def push(event: wire.Downward) -> None:
        if event.HasField("task"):
            SiteEvents(coordinator).farewell("a", push, "ScriptFailed", "KeyError: 'test_loader'", False)
            SiteEvents(coordinator).disconnect("a", push)
            connect(coordinator, "a")

    SiteEvents(coordinator).connect("a", 1, push)
    with pytest.raises(PeerFailed, match=r"^a: PeerLost: KeyError: 'test_loader' \(no result when the round closed\)$"):
        coordinator.ask("a", Offer())
    (missing,) = coordinator.missing()
    assert (missing.reason, missing.message) == (
        "DeadlineExceeded",
        "KeyError: 'test_loader' (no result when the round closed)",
    )
    with pytest.raises(PeerFailed, match=r"^a: PeerLost: no result when the round closed$"):
        coordinator.ask("a", Offer())  # without a farewell this time


def test_a_site_that_is_lost_is_named_with_what_its_script_said_last() -> None:
    site = Member("a", said=Absence("ScriptFailed", "KeyError: 'x'"))
    why = Absence("PeerLost", "KeyError: 'x' (not connected for 5 s)")
    assert absences([site], 9.0, 5.0)[1] == {"a": why}


def open_round(coordinator: Coordinator, number: int) -> Answers:
    """Send both sites a training task, which is open as long as the caller keeps the answers."""
    return coordinator.ask_all(["a", "b"], Message("Train", number), quorum=2)


@pytest.mark.parametrize("process", ["same", "next", "one after a kill between the state and the end of the round"])
def test_an_answer_whose_verdict_was_lost_is_accepted_again_when_its_round_is_over(
    tmp_path: Path, process: str
) -> None:
    coordinator = begun(tmp_path)
    first = open_round(coordinator, 0)
    coordinator.dispatcher.handle(Result("a", TaskKey("Train", 0), "sent"))
    if process != "one after a kill between the state and the end of the round":
        coordinator.finish_round()
    if process != "same":
        coordinator = begun(tmp_path)
        coordinator.resume_from(1)
    second = open_round(coordinator, 1)

    def verdict(site: str, upload: str, kind: str = "Train", number: int = 0) -> str:
        announced = wire.Announce(key=wire.Key(kind=kind, round=number, ask=0), attempt=1, upload=upload)
        said = SiteEvents(coordinator).begin(site, announced)
        assert isinstance(said, Receipt)
        return said.reason or f"accepted: {said.accepted}"

    assert verdict("a", "sent") == "accepted: True"
    assert verdict("a", "another") == verdict("b", "sent") == verdict("a", "sent", "Evaluate") == "PastRound"
    assert [path.name for path in tmp_path.glob("round-*")] == ["round-000001"]
    del first, second


def test_a_site_leaves_as_it_has_heard_of_the_end_and_is_not_lost() -> None:
    site = Member("a", stream=object(), told=True, state="Training")
    site.disconnect(1.0)
    assert site.state == "Left"


def test_a_site_that_has_the_model_and_sends_nothing_is_told_what_it_does_not_call() -> None:
    site = Member("a", stream=object())
    site.fetch(1.0, 0, 0)
    assert silence(site) == "no result when the round closed"
    site.fetch(1.0, 8, 8)
    assert silence(site).endswith("the script has received the model but not called fedjob.send() since")


# ------------------------------------------------------------------------------------------- a job, in virtual time


class Minutes(Clock):
    """A clock that moves only when the server waits. events: what happens at which second."""

    def __init__(self, events: Mapping[float, Callable[[], object]] | None = None) -> None:
        self.at, self.events = 0.0, dict(events or {})

    def now(self) -> float:
        """See `Clock.now`."""
        return self.at

    def wait(self, _: threading.Condition, seconds: float) -> None:
        """See `Clock.wait`."""
        due = min([at for at in self.events if at <= self.at + seconds], default=None)
        self.at = self.at + seconds if due is None else max(self.at, due)
        if due is not None:
            self.events.pop(due)()


def timed(folder: Path, clock: Minutes, **limits: float) -> Coordinator:
    """A coordinator of sites a and b in virtual time, with a minute for everything but these."""
    named = dict.fromkeys(("round_seconds", "site_lost_seconds", "start_seconds", "active_seconds"), 60.0)
    return Coordinator("ab", frozenset(), Limits(**{"wait_seconds": 0.0, **named, **limits}), folder, clock=clock)


def test_a_round_says_for_whom_it_waits_beyond_its_deadline(tmp_path: Path) -> None:
    coordinator = timed(tmp_path, clock := Minutes(), wait_seconds=600.0, active_seconds=9999.0)
    connect(coordinator, "a")
    answers = coordinator.ask_all("ab", Message("Train", 0), quorum=2)
    assert not coordinator.list_conditions()
    clock.at = 61.0
    [condition] = coordinator.list_conditions()
    assert condition.text == (
        "RoundOverdue: WaitingForSites: round 1 has passed spec.workflow.roundTimeoutSeconds, and waits up to "
        "10 min 00 s without progress (a: no result yet; b: not connected for 60 s)"
    )
    del answers
    assert not coordinator.list_conditions()


def patient(folder: Path, clock: Minutes) -> Coordinator:
    """A coordinator that needs every site, and waits ten minutes for one."""
    return timed(folder, clock, wait_seconds=600.0, active_seconds=9999.0, needs_every_site=True)


def test_a_short_disconnection_does_not_undo_the_progress_of_a_slow_site(tmp_path: Path) -> None:
    coordinator = patient(tmp_path, clock := Minutes())
    events, push = SiteEvents(coordinator), [].append
    log_value = partial(coordinator.dispatcher.sites.note_progress, "a")
    events.connect("a", 1, push)
    clock.events = {
        500.0: log_value,
        1000.0: log_value,
        1100.0: partial(events.disconnect, "a", push),
        1110.0: partial(events.connect, "a", 1, push),
    }
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        coordinator.ask_all("a", Message("Train", 0)).all()
    assert clock.at == 1600.0


def test_a_restarted_server_waits_again_for_a_site_that_was_making_progress(tmp_path: Path) -> None:
    first = patient(tmp_path, clock := Minutes())
    connect(first, "a")
    clock.events = {500.0: partial(first.dispatcher.sites.note_progress, "a"), 1000.0: first.interrupt}
    with pytest.raises(Interrupted):
        first.ask_all("a", Message("Train", 0)).all()

    second = patient(tmp_path, clock)
    connect(second, "a")
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        second.ask_all("a", Message("Train", 0)).all()
    assert clock.at == 1600.0


def test_a_series_of_evaluations_waits_only_once_for_a_lost_site(tmp_path: Path) -> None:
    coordinator = patient(tmp_path, clock := Minutes())
    for _ in range(3):
        assert not coordinator.ask_all("a", Message("Evaluate", 0), quorum=0).all()
    assert clock.at == 660.0


def test_a_job_without_enough_sites_fails_at_its_start_deadline(tmp_path: Path) -> None:
    coordinator = timed(tmp_path, clock := Minutes())
    connect(coordinator, "a")
    coordinator.await_sites(1)
    clock.at = 10.0
    with pytest.raises(JobFailed, match=r"StartDeadlineExceeded: 1 of 2 sites connected within 60 s .*missing: b$"):
        coordinator.await_sites(2)
    assert clock.at == 70.0
    assert coordinator.running_seconds() == 10.0  # waiting for sites is not running


def test_deadlines_stand_still_while_a_queue_holds_sites_back(tmp_path: Path) -> None:
    coordinator = timed(tmp_path, clock := Minutes(), start_seconds=20.0)
    coordinator.hold(held=True)
    clock.events = {15.0: lambda: coordinator.hold(held=False), 30.0: lambda: connect(coordinator, "a")}
    coordinator.await_sites(1)
    assert (clock.at, coordinator.running_seconds()) == (30.0, 0.0)
    clock.at = 35.0
    coordinator.hold(held=True)
    clock.at = 95.0
    coordinator.hold(held=False)
    assert coordinator.running_seconds() == 5.0


def test_the_time_of_earlier_processes_counts_for_the_jobs_deadline(tmp_path: Path) -> None:
    coordinator = timed(tmp_path, clock := Minutes(), active_seconds=50.0)
    coordinator.add_running_seconds(40.0)
    connect(coordinator, "a")
    with pytest.raises(JobFailed, check=lambda e: (e.reason, e.values) == ("DeadlineExceeded", {RAN_SECONDS: 50})):
        coordinator.ask("a", Offer())
    assert clock.at == 10.0


def test_a_full_disk_is_tried_again_each_second(tmp_path: Path) -> None:
    coordinator, tries = timed(tmp_path, clock := Minutes()), list[str]()

    def write() -> str:
        tries.append(str(coordinator.conditions.now()))
        if len(tries) < 4:
            raise OSError(errno.ENOSPC, "full")
        return "done"

    assert coordinator.retry_while_disk_full(write) == "done"
    assert clock.at == 3.0
    assert tries[0] == "()"
    assert "the server" in tries[3]
    assert not coordinator.conditions.now()
    with pytest.raises(FileNotFoundError):  # no other error goes away by itself
        coordinator.retry_while_disk_full((tmp_path / "none").read_bytes)


def test_a_new_server_knows_which_sites_have_departed_and_which_are_back(tmp_path: Path) -> None:
    first = begun(tmp_path)
    for site in "ab":
        SiteEvents(first).gone(site, "Evicted", f"{site} is full")
    second = begun(tmp_path)
    assert [site.left for site in second.sites()] == [Absence("Evicted", f"{site} is full") for site in "ab"]
    connect(second, "b")
    assert [site.left for site in begun(tmp_path).sites()] == [Absence("Evicted", "a is full"), None]


@pytest.mark.parametrize("wait", [0.0, 30.0])
def test_a_quorum_out_of_reach_fails_the_job(wait: float, tmp_path: Path) -> None:
    coordinator = timed(tmp_path, Minutes(), wait_seconds=wait)
    SiteEvents(coordinator).gone("b", "Evicted", "full")
    with pytest.raises(JobFailed, match="b"):
        coordinator.dispatcher.sites.check_quorum_reachable(2)
    coordinator.dispatcher.sites.check_quorum_reachable(1)


def test_only_updates_count_as_contributions(tmp_path: Path) -> None:
    coordinator = begun(tmp_path)
    coordinator.restore_contributions(
        [RoundRecord(0, "Train", contributors=("a", "z")), RoundRecord(1, "Evaluate", contributors=("b",))]
    )
    assert [(site.rounds, site.counted) for site in coordinator.sites()] == [({0}, 1), (set(), 0)]


def test_the_server_waits_until_every_site_knows_of_the_end(tmp_path: Path) -> None:
    coordinator = begun(tmp_path)
    cuts = [connect(coordinator, site) for site in "ab"]
    coordinator.end(JobResult("Complete", "RoundsCompleted"))
    thread = threading.Thread(target=coordinator.await_departures, args=(60.0,))
    thread.start()
    cuts[0]()
    thread.join(0.1)
    assert thread.is_alive()
    cuts[1]()
    thread.join(10.0)
    assert not thread.is_alive()


def test_the_workflow_is_interrupted_while_it_waits(tmp_path: Path) -> None:
    coordinator, caught = begun(tmp_path), list[type[BaseException]]()

    def ask() -> None:
        try:
            coordinator.ask("a", Offer())
        except Interrupted as e:
            caught.append(type(e))

    thread = threading.Thread(target=ask)
    thread.start()
    connect(coordinator, "a")
    coordinator.interrupt()
    thread.join(5.0)
    assert caught == [Interrupted]


def test_nothing_is_left_of_the_rounds_once_the_job_has_its_model(tmp_path: Path) -> None:
    coordinator = begun(tmp_path)
    open_round(coordinator, 0)
    coordinator.finish_round()
    coordinator.recycled.mkdir(exist_ok=True)
    assert (tmp_path / "closed.jsonl").exists()
    coordinator.end_rounds()
    assert sorted(path.name for path in tmp_path.iterdir() if path.name != "job.json") == []


def test_a_site_downloads_a_task_that_has_parts_and_works_on_one_without(tmp_path: Path) -> None:
    for kind, parts, state in (
        ("Offer", {}, "Training"),
        ("Train", {"params": in_memory({"w": np.ones(3)})}, "Waiting"),
    ):
        coordinator = Coordinator(["bonn"], frozenset(), Limits(*[60.0] * 5), tmp_path / kind)
        connect(coordinator, "bonn")
        coordinator.send("bonn", Message(kind, 0, parts))
        assert coordinator.tasks.state(TaskKey(kind, 0)).sites == {"bonn"}
        coordinator.ask_all(["bonn"], Message(kind, 0, parts))
        assert coordinator.sites()[0].state == state


def test_large_tasks_overwrite_the_files_of_closed_rounds(tmp_path: Path) -> None:
    """A new file costs several times as much."""
    coordinator = begun(tmp_path)
    coordinator.recycled.mkdir()
    old = coordinator.recycled / "old"
    old.write_bytes(bytes(2 << 20))
    inode = old.stat().st_ino
    coordinator.send("a", Message("Train", 0, {"params": in_memory({"w": np.ones(300_000)})}))
    assert coordinator.tasks.files(TaskKey("Train", 0)).parts["params"].path.stat().st_ino == inode


def test_an_event_during_a_decision_waits_for_its_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python collects garbage at any time, and a forgotten iterator then cancels its tasks."""
    coordinator, heard = begun(tmp_path), list[wire.Downward]()
    SiteEvents(coordinator).connect("a", 1, heard.append)
    answers, key = coordinator.ask_all(["a", "b"], Offer()), TaskKey("Offer", 0)
    decide = Machine._result

    def collected(machine: Machine, event: Result, now: float) -> None:
        assert coordinator.dispatcher.handle(Cancel(key)) is None
        decide(machine, event, now)

    monkeypatch.setattr(Machine, "_result", collected)
    assert coordinator.dispatcher.handle(Result("b", key, "sent")) == Receipt(True)
    assert [event.WhichOneof("event") for event in heard] == ["task", "cancel"]
    del answers


def test_a_workflow_that_leaves_its_loop_ends_the_task_at_once(tmp_path: Path) -> None:
    """Not whenever Python collects garbage."""
    coordinator = begun(tmp_path)
    gc.disable()
    try:
        answers = coordinator.ask_all(["a", "b"], Offer())
        assert not coordinator.tasks.state(TaskKey("Offer", 0)).closed
        del answers
        assert coordinator.tasks.state(TaskKey("Offer", 0)).closed
    finally:
        gc.enable()
