"""What holds for every workflow whose models stay at the sites: which tasks the server sends, also if some fail."""

from __future__ import annotations

import math
from collections.abc import Callable, Container
from dataclasses import replace
from itertools import count
from typing import Any

import numpy as np
import pytest

from fedjob import FLModel, JobFailed, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Workflow
from fedjob.api.limits import NAME, SENTENCE
from fedjob.client.peers.site_peers import SitePeers
from fedjob.model.held import MODEL, Held
from fedjob.server.round_loop import RoundLoop
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.tensors.tree import in_memory
from fedjob.workflows.decentralized import gossip, holding, leader
from fedjob.workflows.peers import Handler, Message
from harness.drifting import declines
from harness.quadratics import at_least, workflow

ALL = ["Swarm", "PeerCyclic", "Gossip", "Split"]
START = {"w": np.zeros(1), "top.w": np.zeros(1)}
FILE = Held("0" * 64, 8, ("c",))
Failing = Callable[[str, Container[int]], None]


def adds(step: float) -> testing.Client:
    return lambda m: FLModel(params={name: w + step for name, w in m.params.items()}, metrics={"step": step})


def top(model: FLModel) -> FLModel:
    assert not list(model.cut.batches())
    return adds(6)(model)


def job(name: str, rounds: int = 1, **options: Any) -> Workflow:
    return at_least(1, workflow(name, rounds, **options, **dict[str, Any]({"top": "c"} if name == "Split" else {})))


def run(w: Any, **scripts: testing.Client) -> testing.Result:
    return testing.run(w, START, {"a": adds(1), "b": adds(2), "c": top if w.type == "Split" else adds(6), **scripts})


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the server's calls of `ask_all`. "Lead0:a!<bc": of round 0, to a, with a quorum of 1; b and c hold MODEL."""
    calls, ask_all = list[str](), Coordinator.ask_all

    def tap(peers: Coordinator, to: list[str], task: Message, **how: Any) -> Any:
        holders = "<" + "".join(task.held[MODEL].holders) if MODEL in task.held else ""
        early = {"Deadline": "", "Quorum": "(first)"}[how.get("close", "Deadline")]
        calls.append(f"{task.kind}{task.round}:{''.join(to)}{'!' * how.get('quorum', 1)}{early}{holders}")
        return ask_all(peers, to, task, **how)

    monkeypatch.setattr(Coordinator, "ask_all", tap)
    return calls


@pytest.fixture
def failing(monkeypatch: pytest.MonkeyPatch) -> Failing:
    """Return a function that makes tasks of a kind fail, by their numbers over all sites."""

    def fail(kind: str, numbers: Container[int]) -> None:
        serve, seen = SitePeers.serve, count()

        def unreliable(site: SitePeers, served: str, handler: Handler) -> None:
            def handle(task: Message, peers: Any) -> Message:
                if served == kind and next(seen) in numbers:
                    raise OSError("disk full")
                return handler(task, peers)

            serve(site, served, handle)

        monkeypatch.setattr(SitePeers, "serve", unreliable)

    return fail


ROUNDS = {
    "Swarm": (
        "Seed0:abc! Train0:abc!<abc "
        "Hold0:a<c Hold0:c<c Lead0:c<abc "  # the leader's update outlives it
        "Hold0:a<c Hold0:c<c Collect1:c<ca Evaluate1:abc<ca"
    ),
    "PeerCyclic": (
        "Seed0:abc! "
        "Train0:a<abc Lead0:a<abc Hold0:a Hold0:b "
        "Train0:b<ab Lead0:b<ab Hold0:b Hold0:c "
        "Train0:c<bc Lead0:c<bc Hold0:a Hold0:c "
        "Collect1:c<ca Evaluate1:abc<ca"
    ),
    "Gossip": (
        "Seed0:abc! Train0:abc! Lead0:a<ab Lead0:b<bc Lead0:c<ca "
        "Mix0:a Mix0:b Mix0:c Hold0:a Hold0:b Hold0:c "
        "Mix1:c Hold1:a<c Hold1:c<c Collect1:c<ca Evaluate1:abc<ca"
    ),
    "Split": (
        "Seed0:ab! Seed0:c! Hold0:a<ab Hold0:b<ab Hold0:c RollCall0:c! RollCall0:ab! "
        "Lead0:a<ab Hold0:a<a Hold0:b<a Lead0:b<ab Hold0:a<b Hold0:b<b "  # the top gets no bottom
        "Lead0:c<ca Hold0:a<c Hold0:c<c "
        "Collect1:b<ba Collect1:c<ca RollCall1:c! RollCall1:ab!"
    ),
}


@pytest.mark.parametrize("name", ALL)
def test_the_tasks_of_an_undisturbed_job(name: str, asked: list[str]) -> None:
    assert run(job(name, evaluate=True)).rounds == 2
    assert " ".join(asked) == ROUNDS[name]


@pytest.mark.parametrize("name", ALL)
def test_a_suspension_collects_the_model_once(name: str, asked: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Coordinator, "pausing", property(lambda _: True, lambda *_: None), raising=False)
    monkeypatch.setattr(RoundLoop, "_should_pause", lambda *_: False)  # as if it were resumed at once
    assert run(job(name, 2)).rounds == 2
    kinds = [call.partition(":")[0] for call in asked if call.startswith(("Seed", "Collect"))]
    assert kinds[:: 2 if name == "Split" else 1] == ["Seed0", "Collect0", "Seed1", "Collect1"]


@pytest.mark.parametrize("name", ["Swarm", "PeerCyclic", "Gossip"])
def test_an_offered_model_gets_replicas_before_the_first_round(
    name: str, asked: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    server = WORKFLOWS[name].server

    def offered(peers: Any, s: Any, w: Workflow) -> Any:
        return server(peers, s if s.round else holding.start(holding.seeded(peers, 0, s.model, ["c"])), w)

    monkeypatch.setitem(WORKFLOWS, name, replace(WORKFLOWS[name], server=offered))
    run(job(name))
    assert asked[:3] == ["Seed0:c!", "Hold0:a<c", "Hold0:c<c"]
    assert next(call for call in asked if call.startswith("Lead")).partition("<")[2][:2] in ("ca", "ac")


@pytest.mark.parametrize("name", ["Swarm", "Gossip"])
def test_training_follows_sample_quorum_and_close(name: str, asked: list[str]) -> None:
    for each in ("FedAvg", name):
        run(job(each, 3, sampled=2).model_copy(update={"quorum": 2, "close": "Quorum", "seed": 4}))
    trainings = [call.partition("<")[0] for call in asked if call.startswith("Train")]
    assert trainings[:3] == trainings[3:]


@pytest.mark.parametrize("name", ["Swarm", "PeerCyclic", "Gossip", "Cyclic"])
def test_one_update_is_enough_for_a_quorum_of_one(name: str) -> None:
    assert run(job(name), a=declines, b=adds(math.nan)).history[0].contributors == ("c",)


@pytest.mark.parametrize("name", ["Swarm", "PeerCyclic", "Gossip"])
def test_a_round_without_a_valid_update_names_the_sites(name: str) -> None:
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: round 1: 1 valid .* got 0 \(a, b, c: NotFinite"):
        run(job(name), **dict.fromkeys("abc", adds(math.nan)))


def test_if_no_holder_delivers_the_server_waits_for_the_first(asked: list[str], failing: Failing) -> None:
    failing("Collect", {0, 1})
    assert run(job("PeerCyclic")).params["w"] == 9
    assert asked[-3:] == ["Collect1:c<ca", "Collect1:a<ca", "Collect1:ca!(first)<ca"]


def test_a_swarm_gives_each_site_three_turns_to_lead(asked: list[str], failing: Failing) -> None:
    failing("Hold", range(99))
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: round 1: none of 9 leaders delivered the mean$"):
        run(job("Swarm"))
    assert ["!" in call for call in asked if call.startswith("Lead")] == [False] * 8 + [True]


@pytest.mark.parametrize("name", ["PeerCyclic", "Split"])
def test_a_site_that_cannot_apply_its_update_trains_again(name: str, failing: Failing) -> None:
    failing("Lead", {0})
    result = run(job(name))
    assert (result.trained["a", 0], result.history[0].contributors) == (2, ("a", "b", "c"))


@pytest.mark.parametrize(
    ("name", "kind", "times"), [("PeerCyclic", "Lead", 2), ("PeerCyclic", "Hold", 6), ("Split", "Lead", 5)]
)
def test_a_site_that_keeps_losing_its_update_is_left_out(name: str, kind: str, times: int, failing: Failing) -> None:
    failing(kind, range(times))
    assert [(m.site, m.reason) for m in run(job(name)).history[0].missing] == [("a", "ModelLost")]


def test_gossip_repeats_a_step_without_the_site_that_failed(asked: list[str], failing: Failing) -> None:
    failing("Mix", {0})
    assert run(job("Gossip")).params["w"] == pytest.approx(3)
    assert sum(call.startswith("Mix0") for call in asked) == 3 + 2


def test_gossip_fails_if_no_site_keeps_the_consensus(failing: Failing) -> None:
    failing("Hold", range(3, 99))  # the three models of the round are stored
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: no site delivered the mean of all models$"):
        run(job("Gossip"))


def test_the_neighbors_in_gossip_follow_seed_and_round() -> None:
    u = dict.fromkeys("abc", 1 / 3)
    for t, record in enumerate(run(job("Gossip", 3).model_copy(update={"seed": 2})).history[:3]):
        u = {site: sum(got.values()) for site, got in gossip.shares(u, 1, 2, t).items()}
        assert record.details.weights == pytest.approx(u)
    six = dict.fromkeys("abcdef", 1.0)
    assert len({str(gossip.shares(six, 1, seed, t)) for seed in (0, 1) for t in (0, 1)}) == 4


def test_the_server_takes_no_tensors_from_scripts() -> None:
    kinds = holding.task_kinds(leader.LEAD)
    own = ("Offer", "Train", "Evaluate", "Seed", "Hold", "Collect", "Lead")
    assert tuple(kinds) == (*own, "Locate", "Relay")
    assert {(kinds[name].returns, kinds[name].needs, kinds[name].holds) for name in own[:2]} == {((), (), True)}
    assert kinds["Locate"].within == kinds["Relay"].within == own


def test_copies_go_to_the_sites_that_follow_the_holder() -> None:
    assert ["".join(holding.starting_at(site, "abc")) for site in "abcz"] == ["abc", "bca", "cab", "abc"]


def test_a_leader_may_get_the_model_from_any_site_that_has_trained_it() -> None:
    update = Message("Train", 4, sender="a", held={MODEL: FILE.at("a")})
    lead = Message("Lead", 4, meta={"a": 1.0}, held={MODEL: FILE.at("c", "a"), "a": FILE.at("a")})
    assert leader.Lead(FILE, [update]) == lead


def test_what_a_leader_says_of_others_is_bounded() -> None:
    led = Message("Lead", 0, meta={"a": "Why: one: two", "z": "Not: asked", "^reasons": {"a": "Why", "z": "Not"}})
    assert [(why.reason, why.message) for why in leader.refusals(led, "ab").values()] == [("Why", "one: two")]
    long = leader.refusals(replace(led, meta={"a": ": ".join(["x" * 9999] * 2), "^reasons": {"a": "X" * 9999}}), "a")[
        "a"
    ]
    assert len(long.reason) <= NAME.value < len(long.message) <= SENTENCE.value


def test_a_state_reads_the_lists_of_a_checkpoint() -> None:
    saved: Any = {MODEL: [FILE.digest, 8, ["c"]]}
    assert holding.State(1, saved).held == {MODEL: FILE}


def test_gossip_mixes_in_no_invalid_model(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    lead = leader._lead

    def hostile(files: Any, task: Message, peers: Any) -> Message:
        if peers.me != "b":
            return lead(files, task, peers)
        return Message(task.kind, task.round, held={MODEL: files.hold(in_memory({**START, "w": np.zeros(2)}))})

    monkeypatch.setattr(leader, "_lead", hostile)
    with pytest.raises(JobFailed, match="WrongShape"):
        run(job("Gossip"))
    assert "b: WrongShape: params: " in caplog.text


def test_the_top_holds_a_bottom_for_want_of_other_sites(asked: list[str]) -> None:
    run(job("Split", replicas=3))
    assert "Collect1:b<bca" in asked


def test_a_roll_call_waits_for_the_quorum(asked: list[str]) -> None:
    run(job("Split").model_copy(update={"quorum": 3}))
    assert "RollCall0:ab!!" in asked


def test_a_new_leader_is_told_of_the_copy_of_its_predecessors_update(
    failing: Failing, monkeypatch: pytest.MonkeyPatch
) -> None:
    lead, holders = leader._lead, []

    def tap(files: Any, task: Message, peers: Any) -> Message:
        holders.append(task.held["c"].holders)
        return lead(files, task, peers)

    monkeypatch.setattr(leader, "_lead", tap)
    failing("Lead", {0})
    assert (run(job("Swarm")).history[0].details.leader, holders) == ("a", [("c", "a")])


def test_the_next_site_takes_a_copy_that_failed(asked: list[str], failing: Failing) -> None:
    failing("Hold", {0})
    run(job("Swarm"))
    assert asked[2:6] == ["Hold0:a<c", "Hold0:c<c", "Hold0:b<c", "Lead0:c<abc"]


def test_in_gossip_a_lost_model_is_replaced_by_the_first_sites(monkeypatch: pytest.MonkeyPatch) -> None:
    copy, seen = holding._copy, []

    def without_b(files: Any, task: Message, peers: Any) -> Message:
        return copy(files, replace(task, held={name: held for name, held in task.held.items() if name != "b"}), peers)

    def idle(model: FLModel) -> FLModel:
        seen.append(model.params["w"][0])
        return declines(model)

    monkeypatch.setattr(holding, "_copy", without_b)
    run(job("Gossip", 2), b=idle)
    assert seen == [0, (1 + 6) / 2]


def test_each_term_of_split_has_the_next_number(failing: Failing) -> None:
    terms = []

    def bottom(model: Any) -> FLModel:
        terms.append(model.meta["term"])
        return adds(1)(model)

    failing("Lead", {0, 1})
    run(job("Split"), a=bottom)
    assert terms == [0, 1, 2]
