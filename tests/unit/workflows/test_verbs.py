"""The five verbs of `Peers`, over the wire and in memory: one suite for both."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

import numpy as np
import pytest

from fedjob import FLModel, JobFailed, ReceiveTimeout, algorithms, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Exchange
from fedjob.api.limits import TASKS_OF_A_SITE
from fedjob.client.connection import ServerConnection
from fedjob.client.link.inbox import Inbox
from fedjob.client.peers import envelopes
from fedjob.client.peers.sealed_connection import SealedConnection
from fedjob.errors import PeerFailed
from fedjob.model.task_kinds import TaskKind
from fedjob.server.rounds.task_files import TaskFiles
from fedjob.tensors.tree import in_memory
from fedjob.trust.security import certificates
from fedjob.trust.security.sealing import Route, seal, unseal
from fedjob.workflows import custom
from fedjob.workflows.algorithm import Algorithm
from fedjob.workflows.peers import Message, Offer, Peers, SitePeers, Train
from fedjob.workflows.trees import array
from harness import toy

Network = Callable[..., testing.Result]
Lead = Callable[[Message, SitePeers], Message]
TOY = Algorithm(toy.State, toy.start, toy.server, toy.TASK_KINDS, client=toy.client)
START = {"w": np.zeros(3, np.float32)}
LARGE = {"w": np.zeros(700_000, np.float32)}  # three chunks: too large to travel within a message


@pytest.fixture(autouse=True)
def listed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Load the toy, or what a test puts in its place, as the file of a Custom workflow."""

    def loaded(*_: Any) -> Any:
        found = WORKFLOWS["Toy"]
        return SimpleNamespace(**vars(found), State=found.state, TASK_KINDS=found.task_kinds)

    monkeypatch.setitem(WORKFLOWS, "Toy", TOY)
    monkeypatch.setattr(custom, "UserWorkflow", loaded)
    monkeypatch.setattr(algorithms, "upgrade_custom", TOY.upgrade)  # the toy keeps its own state


def toy_with(server: Any, client: Any) -> Algorithm:
    """Return the toy with other functions. The server is not called for a final evaluation."""
    return replace(
        TOY, server=lambda peers, s, w: server(peers, s, w) if s.round < w.rounds else iter(()), client=client
    )


def adds(number: int) -> testing.Client:
    """A script whose training adds a number."""
    return lambda model: FLModel(params={"w": model.params["w"] + np.float32(number)})


def declines(_: FLModel) -> FLModel:
    raise testing.Decline("no data")


THREE = {"a": adds(1), "b": adds(2), "c": adds(6)}


@pytest.mark.sample(1)
@pytest.mark.parametrize("start", [START, pytest.param(LARGE, marks=pytest.mark.integration)], ids=["small", "large"])
@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Diff")], ids=["weights", "differences"])
def test_a_workflow_with_all_verbs_gives_what_its_formula_says(
    network: Network, start: Any, exchange: Exchange
) -> None:
    """Each round adds the mean, 3, and twice the sum of the sites' numbers, 2 * (1 + 2 + 3) * 10 (t + 1)."""
    result = network(toy.Toy(rounds=3), start, THREE, exchange=exchange)
    assert np.unique(result.params["w"]).tolist() == [3 * 3 + 2 * (1 + 2 + 3) * 10 * (1 + 2 + 3)]
    assert set(result.trained.values()) == {1}


@pytest.mark.integration
def test_a_server_killed_before_any_step_ends_with_the_same_bytes_and_nobody_trains_twice(crash_points) -> None:
    undisturbed = testing.run(toy.Toy(rounds=1), START, THREE)
    for k in crash_points(range(undisturbed.calls)):
        killed = testing.run(toy.Toy(rounds=1), START, THREE, faults=testing.Faults(k, frozenset({k, k + 9})))
        assert (killed.file, killed.trained) == (undisturbed.file, undisturbed.trained), k


def led_by(network: Network, monkeypatch: pytest.MonkeyPatch, lead: Lead, clients: Mapping[str, testing.Client]) -> Any:
    """Run one round in which site a has a task of the workflow; return its result's metrics."""
    found: list[Message] = []

    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        found.append(peers.ask("a", Message("Mix", 0, {"params": s.model})))
        yield toy.State(1, s.model)

    def client(peers: SitePeers) -> None:
        peers.serve("Mix", lead)

    monkeypatch.setitem(WORKFLOWS, "Toy", toy_with(server, client))
    network(toy.Toy(rounds=1), START, clients)
    return found[0].metrics


def train(task: Message) -> Message:
    return Train(round=task.round, params=task.parts["params"])


def test_ask_returns_one_result_or_says_why_there_is_none(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def lead(task: Message, peers: SitePeers) -> Message:
        assert (task.sender, peers.me, peers.clients) == ("server", "a", ("a", "b", "c"))
        result = peers.ask("b", train(task))
        with pytest.raises(PeerFailed, match=r"^c: Declined: no data$"):
            peers.ask("c", train(task))
        with pytest.raises(PeerFailed, match=r"QuorumNotMet: 2 of 2 results needed, got [01] .*c: Declined: no data"):
            peers.ask_all(["b", "c"], train(task), quorum=2).all()
        return Message("Mix", 0, metrics={result.sender: 1.0})

    assert led_by(network, monkeypatch, lead, {**THREE, "c": declines}) == {"b": 1.0}


def test_an_iterator_over_results_can_be_asked_more(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def lead(task: Message, peers: SitePeers) -> Message:
        answers, seen = peers.ask_all(["a", "b"], train(task)), []
        for result in answers:
            seen.append(result.sender)
            if len(seen) == 1:
                answers.ask("c", train(task))
        return Message("Mix", 0, metrics={name: seen.count(name) for name in peers.clients})

    assert led_by(network, monkeypatch, lead, THREE) == {"a": 1, "b": 1, "c": 1}


def test_leaving_the_iterator_ends_the_task_for_the_others(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """The quorum-th result closes the task too."""

    def lead(task: Message, peers: SitePeers) -> Message:
        first = next(iter(peers.ask_all(["b", "c"], train(task))))
        closed = peers.ask_all(["b", "c"], train(task), close="Quorum").all()
        return Message("Mix", 0, metrics={"first": first.sender in "bc", "closed": len(closed)})

    assert led_by(network, monkeypatch, lead, THREE) == {"first": 1, "closed": 1}


def test_notes_arrive_once_each_by_kind_and_sender(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def lead(task: Message, peers: SitePeers) -> Message:
        for number in (1, 2):
            note = Message("Share", 0, {"number": in_memory({"x": np.full(2, number)})}, meta={"number": number})
            peers.send(["a", "b"], note)
        got = [peers.receive("Share", sender="a"), peers.receive("Share")]
        with pytest.raises(ReceiveTimeout):
            peers.receive("Share", timeout=0.01)
        with pytest.raises(ReceiveTimeout):
            peers.receive("Hint", sender="server", timeout=0.01)
        tensors = [note.parts["number"].read(note.parts["number"].layout.by_name["x"], 0, 2).tolist() for note in got]
        assert tensors == [[1, 1], [2, 2]]
        return Message("Mix", 0, metrics={str(note.meta["number"]): 1.0 for note in got})

    assert led_by(network, monkeypatch, lead, THREE) == {"1": 1.0, "2": 1.0}


@pytest.mark.integration
@pytest.mark.sample(1)
def test_what_the_server_does_not_relay_is_refused_by_name(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def refusal(peers: SitePeers, to: Sequence[str], note: Message) -> str:
        with pytest.raises(PeerFailed) as caught:
            peers.send(to, note)
        return str(caught.value)

    def lead(task: Message, peers: SitePeers) -> Message:
        for nobody in (["z"], list[str]()):
            why = "server: Malformed: a message needs receivers, among a, b, c"
            assert refusal(peers, nobody, Message("Share", 0)) == why
        assert "expected for Share: ['number']" in refusal(peers, "a", Message("Share", 0, {"x": task.parts["params"]}))
        for kind in ("Hint", "Mix", "Train"):  # only for the server, or no notes
            why = f"server: NotAllowed: in this workflow, a site that works on Mix sends no {kind}"
            assert refusal(peers, "a", Message(kind, 0)) == why
        with pytest.raises(ValueError, match="Share is of round 7; this site works on round 0"):
            peers.send("a", Message("Share", 7))
        for _ in range(TASKS_OF_A_SITE.value - 5):  # those that the server has refused count too
            peers.send("b", Message("Share", 0))
        assert "TooMany: this site has sent 256 messages" in refusal(peers, "b", Message("Share", 0))
        return Message("Mix", 0)

    led_by(network, monkeypatch, lead, THREE)


def test_a_handler_that_fails_declines_the_task_with_its_error(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lead(task: Message, peers: SitePeers) -> Message:
        raise KeyError("layer1")

    with pytest.raises(PeerFailed, match="a: Declined: KeyError: 'layer1'"):
        led_by(network, monkeypatch, lead, THREE)


def test_a_site_whose_own_task_is_over_can_send_no_more(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    caught: list[PeerFailed] = []

    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        answers = peers.ask_all(["a", "b"], Message("Mix", 0), close="Quorum")
        assert [result.sender for result in answers] == ["b"]
        peers.ask("a", Message("Mix", 0))  # it is free again
        yield toy.State(1, s.model)

    def mix(task: Message, peers: SitePeers) -> Message:
        if peers.me == "b":
            peers.receive("Share", sender="a")  # so that site a is at work when the task closes
        elif not caught:
            peers.send("b", Message("Share", 0))
            try:
                peers.receive("Share")
            except PeerFailed as e:
                caught.append(e)
        return Message("Mix", 0)

    monkeypatch.setitem(WORKFLOWS, "Toy", toy_with(server, lambda peers: peers.serve("Mix", mix)))
    network(toy.Toy(rounds=1), START, THREE)
    assert [str(e) for e in caught] == ["server: PastRound: Mix is over for this site"]


def test_a_kind_that_no_site_serves_is_declined(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        peers.ask_all(peers.clients, Message("Mix", 0)).all()
        yield s

    monkeypatch.setitem(WORKFLOWS, "Toy", toy_with(server, None))
    with pytest.raises(JobFailed, match="does not know the task Mix"):
        network(toy.Toy(rounds=1), START, THREE)


def test_results_arrive_once_over_a_new_control_stream(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """In memory, the kills of the server cover this."""

    def lead(task: Message, peers: SitePeers) -> Message:
        peers.send("a", Message("Share", 0))
        answers = peers.ask_all(["a", "b", "c"], train(task))
        found = [next(answers).sender]
        if isinstance(line := cast(Any, peers)._line._inner._inner, ServerConnection):
            line.renew(certificates.read(cast(Any, peers)._config.tls))
        found += [result.sender for result in answers]
        peers.receive("Share")
        with pytest.raises(ReceiveTimeout):
            peers.receive("Share", timeout=0.05)
        return Message("Mix", 0, metrics={name: found.count(name) for name in peers.clients})

    assert led_by(network, monkeypatch, lead, THREE) == {"a": 1, "b": 1, "c": 1}


def run_with(
    network: Network, monkeypatch: pytest.MonkeyPatch, server: Any, clients: Any = THREE, rounds: int = 1, **served: Any
) -> testing.Result:
    """Run a workflow of these functions. served: kind -> handler at the sites."""

    def client(peers: SitePeers) -> None:
        for kind, handler in served.items():
            peers.serve(kind, handler)

    monkeypatch.setitem(WORKFLOWS, "Toy", toy_with(server, client))
    return network(toy.Toy(rounds=rounds), START, clients)


def test_scripts_work_for_several_leaders_one_after_the_other(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        task = Message("Mix", 0, {"params": s.model})
        results = peers.ask_all(peers.clients, task, quorum=3).all()
        assert [result.metrics["count"] for result in results] == [2, 2, 2]
        yield toy.State(1, s.model)

    def mix(task: Message, peers: SitePeers) -> Message:
        others = [name for name in peers.clients if name != peers.me]
        return Message("Mix", 0, metrics={"count": len(peers.ask_all(others, train(task), quorum=2).all())})

    assert set(run_with(network, monkeypatch, server, Mix=mix).trained.values()) == {2}


@pytest.mark.usefixtures("_majority_quorum")
def test_a_leader_has_time_left_when_a_site_is_silent() -> None:
    faults = testing.Faults(silent={"c": frozenset({0})})
    assert testing.run(toy.Toy(rounds=1), START, THREE, faults=faults).rounds == 1


def test_a_handler_that_works_for_another_site_cannot_send(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    """It says so at once, and does not leave that site waiting."""

    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        peers.ask("a", Message("Lead", 0, {"params": s.model}))
        yield toy.State(1, s.model)

    def lead(task: Message, peers: SitePeers) -> Message:
        with pytest.raises(
            PeerFailed, match="b: Declined: server: NotAllowed: Train is a task of a; a site sends only"
        ):
            peers.ask("b", train(task))
        return Message("Lead", 0, task.parts)

    def relayed(task: Message, peers: SitePeers) -> Message:
        peers.send("c", Message("Share", 0))
        raise AssertionError

    monkeypatch.setattr("fedjob.client.link.inbox.FOR_SCRIPTS", {})  # so that a handler gets it
    run_with(network, monkeypatch, server, Lead=lead, Train=relayed)


def test_a_site_that_misses_a_cancellation_serves_the_next_round(monkeypatch: pytest.MonkeyPatch, crash_points) -> None:
    """Its handler waits for a note when the server is killed, and the round closes without it."""

    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        for t in range(s.round, 2):
            if t == 0:
                peers.ask_all(["a", "b"], Message("Mix", 0), close="Quorum").all()
            else:
                peers.ask("a", Message("Mix", 1))
            yield toy.State(t + 1, s.model)

    def mix(task: Message, peers: SitePeers) -> Message:
        if (peers.me, task.round) == ("a", 0):
            peers.receive("Share")
        return Message("Mix", task.round)

    for k in crash_points(range(run_with(testing.run, monkeypatch, server, rounds=2, Mix=mix).calls)):
        killed = partial(testing.run, faults=testing.Faults(kill_before=frozenset({k})))
        assert run_with(killed, monkeypatch, server, rounds=2, Mix=mix).rounds == 2


def test_the_initial_model_is_asked_for_in_the_first_round() -> None:
    assert Offer() == Message("Offer", 0)


# ------------------------------------------------------------------------------------------ end-to-end encryption

SECRET = "MRN-4711"


@pytest.fixture
def at_the_server(monkeypatch: pytest.MonkeyPatch) -> bytearray:
    """Return all bytes that sites give the server."""
    seen, submit = bytearray(), testing.Site.submit

    def tap(site: Any, announce: Any, parts: Any) -> Any:
        seen.extend(b"".join([announce.SerializeToString(), *(part.read(0, part.layout.size) for part in parts)]))
        return submit(site, announce, parts)

    monkeypatch.setattr(testing.Site, "submit", tap)
    return seen


def asks_b(task: Message, peers: SitePeers) -> Message:
    params = in_memory({"w": np.frombuffer(SECRET.encode() + b"task", np.float32)})
    result = peers.ask("b", Train(round=0, params=params, meta={"note": SECRET}))
    return Message("Mix", 0, metrics={"read": float(result.meta["note"] == SECRET and SECRET in result.metrics)})


def tells(model: FLModel) -> FLModel:
    return FLModel(params=model.params, metrics={SECRET: 1}, meta={"note": SECRET})


@pytest.mark.security
def test_the_server_reads_neither_task_nor_result(at_the_server, monkeypatch) -> None:
    assert led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": tells}) == {"read": 1.0}
    assert SECRET.encode() not in at_the_server


@pytest.mark.security
def test_a_server_that_strips_keys_gets_no_plain_task(at_the_server, monkeypatch) -> None:
    monkeypatch.setattr(Inbox, "introduction", lambda *_: b"")
    with pytest.raises(PeerFailed, match="UntrustedKey"):
        led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": tells})
    assert SECRET.encode() not in at_the_server


@pytest.mark.security
def test_a_site_takes_no_plain_task(monkeypatch) -> None:
    monkeypatch.setattr(SealedConnection, "_send_task", lambda layer, *task: layer._inner.submit(*task))
    with pytest.raises(PeerFailed, match="its message is not encrypted"):
        led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": tells})


@pytest.mark.security
@pytest.mark.parametrize("checks_itself", [True, False])
def test_an_invalid_result_is_refused_though_the_server_cannot_read_it(checks_itself, monkeypatch) -> None:
    check = SealedConnection._check_result
    if not checks_itself:
        monkeypatch.setattr(SealedConnection, "_check_result", lambda s, *a: s._config.site != "b" and check(s, *a))
    with pytest.raises(PeerFailed, match=r"b: (Declined: )?NotFinite"):
        led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": adds(np.nan)})


@pytest.mark.security
def test_an_earlier_result_is_refused_as_that_of_a_later_task(monkeypatch) -> None:
    relayed, first = TaskFiles.relayed, []

    def replaying(files: TaskFiles, site: str) -> Any:
        first.append(event := relayed(files, site))
        event.relayed.parts[0].CopyFrom(first[0].relayed.parts[0])
        return event

    monkeypatch.setattr(TaskFiles, "relayed", replaying)
    with pytest.raises(PeerFailed, match="b: Replayed"):
        led_by(testing.run, monkeypatch, lambda *a: asks_b(*a) and asks_b(*a), {"a": declines, "b": tells})


@pytest.mark.security
def test_a_part_that_a_kind_does_not_send_is_refused_by_its_receiver(monkeypatch) -> None:
    def lead(task: Message, peers: SitePeers) -> Message:
        return peers.ask("b", Message("Train", 0, {"params": task.parts["params"], "control": task.parts["params"]}))

    check = SealedConnection._check_task
    monkeypatch.setattr(SealedConnection, "_check_task", lambda s, *a: s._config.site != "a" and check(s, *a))
    with pytest.raises(PeerFailed, match="b: Declined: a: Malformed: 2 parts"):
        led_by(testing.run, monkeypatch, lead, {"a": declines, "b": tells})


@pytest.mark.security
def test_a_result_stays_encrypted_whatever_the_server_says_of_its_task(at_the_server, monkeypatch) -> None:
    told = testing.Site._told

    def as_a_note(site: Any, stream: int, event: Any) -> None:
        if event.task.key.HasField("sender"):
            event.task.note = True
        told(site, stream, event)

    monkeypatch.setattr(testing.Site, "_told", as_a_note)
    with pytest.raises(PeerFailed, match="PastRound"):
        led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": tells})
    assert SECRET.encode() not in at_the_server


@pytest.mark.security
def test_a_message_of_an_unknown_kind_does_not_leave(at_the_server, monkeypatch) -> None:
    with pytest.raises(PeerFailed, match="this workflow has no Shar"):
        led_by(testing.run, monkeypatch, lambda _, p: p.ask("b", Message("Shar", 0, meta={"n": SECRET})), THREE)
    assert SECRET.encode() not in at_the_server


def test_a_note_fails_if_one_of_its_receivers_is_refused(monkeypatch) -> None:
    introduction = Inbox.introduction
    monkeypatch.setattr(Inbox, "introduction", lambda inbox, site: b"{}" if site == "c" else introduction(inbox, site))
    with pytest.raises(PeerFailed, match="UntrustedKey: c"):
        led_by(testing.run, monkeypatch, lambda _, p: p.send(["b", "c"], Message("Share", 0)), THREE)


@pytest.mark.security
def test_a_result_stays_encrypted_if_the_server_withdraws_the_key_after_the_task(at_the_server, monkeypatch) -> None:
    def withdrawing(model: FLModel) -> FLModel:
        monkeypatch.setattr(Inbox, "introduction", lambda *_: b"")
        return tells(model)

    with pytest.raises(PeerFailed, match="UntrustedKey"):
        led_by(testing.run, monkeypatch, asks_b, {"a": declines, "b": withdrawing})
    assert SECRET.encode() not in at_the_server


@pytest.mark.security
@pytest.mark.parametrize(("introduction", "says"), [(b"{}", "UntrustedKey"), (b"", "UntrustedKey"), (None, "PeerLost")])
def test_a_tree_is_sealed_for_all_of_its_receivers_or_not_at_all(introduction, says, monkeypatch) -> None:
    known = Inbox.introduction
    monkeypatch.setattr(Inbox, "introduction", lambda inbox, site: introduction if site == "c" else known(inbox, site))
    with pytest.raises(PeerFailed, match=f"c: {says}"):
        through_the_server(monkeypatch, lambda _, box: box)


@pytest.mark.security
@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda read, size: envelopes.Content("", {"other": (read, size)}), "has sealed no tensors"),
        (lambda read, size: envelopes.Content("", {"tree": (read, size - 1)}), "but the header says"),
        (lambda read, size: envelopes.Content(1, {"tree": (read, size)}), "invalid encrypted message"),
    ],
)
def test_what_a_faulty_site_has_sealed_is_refused(change, says, monkeypatch) -> None:
    sealed = envelopes.sealed
    monkeypatch.setattr(envelopes, "sealed", lambda content, *rest: sealed(change(*content.parts["tree"]), *rest))
    with pytest.raises(PeerFailed, match=says):
        through_the_server(monkeypatch, lambda _, box: box)


def test_a_task_with_an_invalid_header_is_declined_by_name(monkeypatch) -> None:
    told = testing.Site._told

    def damaging(site: Any, stream: int, event: Any) -> None:
        if event.task.key.kind == "Mix":
            event.task.header = "[]"
        told(site, stream, event)

    monkeypatch.setattr(testing.Site, "_told", damaging)
    with pytest.raises(PeerFailed, match="Mix from server: Malformed"):
        led_by(testing.run, monkeypatch, asks_b, THREE)


def through_the_server(monkeypatch: pytest.MonkeyPatch, carry: Any, reader: str = "b") -> Any:
    """Site a seals a tree for b and c in round 0; `carry` takes it to a reader. Return what that one finds."""
    kinds, found = {**toy.TASK_KINDS, "Box": TaskKind("Box", returns=("box",))}, []

    def server(peers: Peers, s: toy.State, w: toy.Toy) -> Iterator[toy.State]:
        box = peers.ask("a", Message("Box", 0)).parts["box"]
        found.append(peers.ask(reader, Message("Box", 0, {"box": carry(peers, box)})).metrics)
        yield toy.State(1, s.model)

    def handle(task: Message, peers: SitePeers) -> Message:
        if not task.parts:
            secret = in_memory({"n": np.frombuffer(SECRET.encode(), np.uint8)})
            return Message("Box", 0, {"box": peers.seal(secret, ["b", "c"])})
        if task.meta.get("forge"):
            return Message("Box", 0, {"box": forged(task.parts["box"], peers._mail._keyring)})
        opened = peers.open(task.parts["box"], "a", round=task.meta.get("round"))
        return Message("Box", 0, metrics={"read": float(array(opened, "n").tobytes() == SECRET.encode())})

    algorithm = toy_with(server, lambda peers: peers.serve("Box", handle))
    monkeypatch.setitem(WORKFLOWS, "Toy", replace(algorithm, task_kinds=kinds))
    testing.run(toy.Toy(rounds=1), START, {**THREE, "d": declines})
    return found[0]


def forged(box: Any, keyring: Any) -> Any:
    """Return an envelope with other content under the same key, as one of its receivers can make it."""
    tensors, pair, subject = {name: array(box, name) for name in box.layout.by_name}, keyring.pair("a"), ("tree", 0)
    key = unseal(*pair.incoming(*subject), tensors["to/c"].tobytes())[:32]
    route = Route(pair.other, pair.other, subject)
    content = unseal(key, route, tensors["sealed"].tobytes()).replace(b"4711", b"0815")
    return in_memory({**tensors, "sealed": np.frombuffer(seal(key, route, content), np.uint8)})


@pytest.mark.security
def test_a_sealed_tree_passes_through_the_servers_workflow_unread(at_the_server, monkeypatch) -> None:
    assert through_the_server(monkeypatch, lambda _, box: box) == {"read": 1.0}
    assert SECRET.encode() not in at_the_server


@pytest.mark.security
@pytest.mark.parametrize(
    ("carry", "reader", "says"),
    [
        (lambda _, box: box, "d", "Misaddressed"),
        (lambda peers, box: peers.ask("b", Message("Box", 0, {"box": box}, meta={"round": 1})), "b", "Replayed"),
        (lambda peers, box: peers.ask("c", Message("Box", 0, {"box": box}, meta={"forge": 1})).parts["box"], "b", "Altered: another receiver"),
    ],
)  # fmt: skip
def test_a_sealed_tree_opens_only_as_it_was_sealed(carry, reader, says, monkeypatch) -> None:
    with pytest.raises(PeerFailed, match=says):
        through_the_server(monkeypatch, carry, reader)


@pytest.mark.parametrize(("away_seconds", "answers"), [(100.0, 3), (1e6, 2)])
def test_a_task_waits_for_the_key_of_a_late_site_as_long_as_a_round_does(away_seconds, answers, monkeypatch) -> None:
    start = testing.Site.start

    def late(site: Any, script: Any) -> None:
        if site.config.site == "c":
            site._network.start(partial(start, site, script), away_seconds)
        else:
            start(site, script)

    def lead(task: Message, peers: SitePeers) -> Message:
        results = peers.ask_all(
            peers.clients, Train(round=0, params=task.parts["params"]), quorum=answers, close="Quorum"
        ).all()
        return Message("Mix", 0, metrics={"answers": len(results)})

    monkeypatch.setattr(testing.Site, "start", late)
    assert led_by(testing.run, monkeypatch, lead, THREE) == {"answers": answers}
