"""Laws of Swarm, and how it survives its leaders."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import FLModel, JobFailed, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Exchange, FedAvg, FedAvgOptions
from fedjob.api.v1alpha1.workflows.cyclic import PeerCyclic
from fedjob.api.v1alpha1.workflows.peer import MAX_PEERS
from fedjob.api.v1alpha1.workflows.swarm import Swarm, SwarmOptions
from fedjob.client.peers.holder import Holder
from fedjob.server.round_loop import RoundLoop
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.tensors.tree import in_memory
from fedjob.testing import Crash, Faults
from fedjob.workflows.decentralized import holding, leader
from fedjob.workflows.sampling import rank
from harness.drifting import START, THREE, Network, pulls

LEADER, DEPUTY, THIRD = rank(list(THREE), 0, 0)
LARGE = {**START, "w": np.linspace(0, 1, 600_000, dtype=np.float32)}  # three chunks
FEDAVG = testing.run(FedAvg(rounds=1), START, THREE)


def swarm(rounds: int = 1, quorum: int = 2, **options: Any) -> Swarm:
    return Swarm(rounds=rounds, quorum=quorum, options=SwarmOptions(**options))


@pytest.mark.sample(3)
@pytest.mark.integration
@pytest.mark.parametrize("peers", ["Direct", "Relay"])
@pytest.mark.parametrize(
    "exchange", [Exchange(), Exchange(params="Diff", dtype="BF16")], ids=["weights", "differences"]
)
def test_law_swarm_is_fedavg_bit_for_bit(network: Network, peers: str, exchange: Exchange) -> None:
    result = network(swarm(2, peers=peers), LARGE, THREE, exchange=exchange)
    assert result.file == testing.run(FedAvg(rounds=2), LARGE, THREE, exchange=exchange).file
    assert {each.relayed for record in result.history for each in record.transfers} == {peers == "Relay"}


def test_sampling_and_weighting_are_those_of_fedavg() -> None:
    ours = Swarm(rounds=3, clients_per_round=2, seed=5, options=SwarmOptions(weighting="Uniform"))
    theirs = FedAvg(rounds=3, clients_per_round=2, seed=5, options=FedAvgOptions(weighting="Uniform"))
    result = testing.run(ours, START, THREE)
    assert result.file == testing.run(theirs, START, THREE).file
    assert [r.details.leader for r in result.history[:3]] == [rank(list(THREE), 5, t)[0] for t in range(3)]
    assert set(result.history[0].details.weights.values()) == {0.5}


def test_the_history_says_who_led_and_who_sent_to_whom() -> None:
    first = testing.run(swarm(), START, THREE, faults=Faults(unreachable=frozenset({THIRD}))).history[0]
    assert (first.kind, first.details.leader, first.details.term) == ("Train", LEADER, 0)
    assert first.details.weights == pytest.approx({"a": 0.1, "b": 0.2, "c": 0.7})
    size = len(FEDAVG.file)
    update = size + 120  # with its origin
    assert {(t.sender, t.receiver, t.bytes, t.relayed) for t in first.transfers} == {
        (DEPUTY, LEADER, update, False),
        (THIRD, LEADER, update, True),
        (LEADER, DEPUTY, update + size, False),  # its update, and the mean
    }
    assert first.sites["c"].metrics == {"first": 0.0}


@pytest.mark.nightly
def test_law_a_server_killed_before_any_step_gives_the_same_bytes_with_one_training_each(crash_points) -> None:
    relayed = frozenset({THIRD})
    for k in crash_points(range(testing.run(swarm(), START, THREE, faults=Faults(unreachable=relayed)).calls)):
        result = testing.run(swarm(), START, THREE, faults=Faults(k, frozenset({k}), unreachable=relayed))
        assert (result.file, result.trained) == (FEDAVG.file, FEDAVG.trained), k


def crashed(crash: Crash, crash_points=list) -> list[testing.Result]:
    """Return runs with a crash at steps all over a round."""
    steps = crash_points(range(0, testing.run(swarm(), START, THREE).calls, 2))
    return [testing.run(swarm(), START, THREE, faults=Faults(k, crashes={k: crash})) for k in steps]


@pytest.mark.integration
def test_law_a_leader_that_restarts_gives_the_same_bytes_with_one_training_each(crash_points) -> None:
    assert all((r.file, r.trained) == (FEDAVG.file, FEDAVG.trained) for r in crashed(Crash(LEADER), crash_points))


@pytest.mark.nightly
def test_law_the_next_in_rank_replaces_a_dead_leader_and_has_its_update() -> None:
    others = testing.run(FedAvg(rounds=1), START, {site: THREE[site] for site in (DEPUTY, THIRD)})
    seen = set()
    for result in crashed(Crash(LEADER, math.inf)):
        first = result.history[0]
        assert result.file == (FEDAVG if LEADER in first.contributors else others).file
        assert set(result.trained.values()) == {1}
        seen.add((first.details.leader, first.details.term, len(first.contributors)))
    assert (DEPUTY, 1, 3) in seen


@pytest.mark.nightly
@pytest.mark.parametrize("site", [LEADER, THIRD])
def test_a_site_that_loses_its_only_copy_of_an_update_trains_again(site: str) -> None:
    results = crashed(Crash(site, keeps_files=False))
    assert {result.file for result in results} == {FEDAVG.file}
    assert {key for result in results for key, count in result.trained.items() if count > 1} == {(site, 0)}


def test_law_the_mean_of_a_leader_that_was_replaced_is_refused(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The first leader hangs beyond its deadline, does not hear of it, and sends another model during the next term."""
    lead = leader._lead

    def late(files: Any, task: Any, peers: Any) -> Any:
        network = peers._line._inner._network
        network.pause(lambda: False, network.now() + (3601 if peers.me == LEADER else 10))
        return lead(files, replace(task, meta={LEADER: 1}) if peers.me == LEADER else task, peers)

    monkeypatch.setattr(leader, "_lead", late)
    monkeypatch.setattr(Holder, "objection", lambda *_: "")
    monkeypatch.setattr(testing.Site, "is_over", lambda *_: False)
    result = testing.run(swarm(), START, THREE)
    assert f"refused {LEADER}: PastRound: Lead of round 1" in caplog.text
    assert (result.file, result.history[0].details.leader) == (FEDAVG.file, DEPUTY)


@pytest.mark.parametrize(
    ("w", "reason"),
    [(np.full(5, np.nan, np.float32), "NotFinite"), (START["w"][:2], "WrongShape"), (LARGE["w"], "TooLarge")],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_the_leader_refuses_what_a_server_would(w: Any, reason: str) -> None:
    kept = []

    def wrong(model: FLModel) -> FLModel:
        kept.append(model.keep)
        return FLModel(params={**START, "w": w}, meta={"num_examples": 20}, keep={"x": np.ones(1)})

    clients = {**THREE, "b": wrong}
    result = testing.run(swarm(2), START, clients)
    assert kept == [None, None]
    assert result.file == testing.run(FedAvg(rounds=2), START, clients).file
    assert [(m.site, m.reason) for m in result.history[0].missing] == [("b", reason)]
    with pytest.raises(JobFailed, match=rf"QuorumNotMet: round 1: 3 valid updates needed.*got 2 \(b: {reason}: \w"):
        testing.run(swarm(quorum=3), START, clients)
    with pytest.raises(JobFailed, match=f"b: {reason}"):
        testing.run(swarm(), START, clients, required=["b"])


def test_a_result_without_a_model_or_with_an_optimizer_is_named() -> None:
    result = testing.run(swarm(), START, {**THREE, "b": lambda _: FLModel(metrics={"x": 1})})
    assert result.history[0].missing[0].reason == "NoParams"
    with pytest.raises(ValueError, match="Swarm exchanges only params; omit optimizer_params"):
        testing.run(swarm(), START, {**THREE, "b": lambda _: FLModel(params=START, optimizer_params=START)})


def test_a_holder_cannot_publish_another_model(monkeypatch: pytest.MonkeyPatch) -> None:
    def forges(files: Any, task: Any, peers: Any, collect: Any = holding.collect) -> Any:
        result = collect(files, task, peers)
        return replace(result, parts={"params": in_memory(START)}) if peers.me == LEADER else result

    monkeypatch.setattr(holding, "collect", forges)
    assert testing.run(swarm(), START, THREE).file == FEDAVG.file


def test_direct_never_falls_back_to_the_server() -> None:
    with pytest.raises(JobFailed, match=r"no direct connection, and spec\.workflow\.options\.peers is Direct"):
        testing.run(swarm(peers="Direct"), START, THREE, faults=Faults(unreachable=frozenset(THREE)))


def test_a_model_that_is_not_published_reaches_the_scripts_alone() -> None:
    result = testing.run(swarm(publish=False, evaluate=True), START, THREE)
    assert (result.params, result.rounds, result.history[-1].kind) == (None, 2, "Evaluate")
    assert result.history[-1].metrics["first"] == pytest.approx(FEDAVG.params["w"][0])
    with pytest.raises(ValidationError, match="the final model would be lost"):
        swarm(publish=False, evaluate=False)


@pytest.mark.parametrize("kind", ["Collect", "Relay"])
def test_a_server_cannot_ask_for_a_model_that_the_job_withholds(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def greedy(peers: Any, s: holding.State, *_: object) -> Any:
        return holding.ask_first(peers, peers.clients, holding.Message(kind, 1, held=s.held))

    asking = replace(WORKFLOWS["Swarm"].at_sites, gather=greedy)
    monkeypatch.setitem(WORKFLOWS, "Swarm", replace(WORKFLOWS["Swarm"], at_sites=asking))
    with pytest.raises(JobFailed, match=f"Declined: .* {kind}"):
        testing.run(swarm(publish=False, evaluate=True, peers="Direct"), START, THREE)


@pytest.mark.parametrize("workflow", [Swarm(rounds=2), PeerCyclic(rounds=2)], ids=["swarm", "cyclic"])
def test_the_server_takes_the_model_over_a_suspension(workflow: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    undisturbed = testing.run(workflow, START, THREE)
    monkeypatch.setattr(Coordinator, "pausing", property(lambda _: True, lambda *_: None), raising=False)
    monkeypatch.setattr(RoundLoop, "_should_pause", lambda *_: False)  # as if it were resumed at once
    result = testing.run(workflow, START, THREE)
    assert {("Collect", 0), ("Seed", 1)} <= {key[:2] for key in result.missing.keys() - undisturbed.missing}
    assert result.file == undisturbed.file


def test_the_number_of_sites_is_bounded() -> None:
    assert [len(list(swarm().broken_site_rules(["a"] * count))) for count in (100, 101)] == [0, 1]


@pytest.mark.nightly
def test_a_leader_that_reaches_none_of_the_most_sites_gets_all_updates_through_the_server() -> None:
    sites = {f"s{k}": pulls(1 + k) for k in range(MAX_PEERS)}
    result = testing.run(swarm(), START, sites, faults=Faults(unreachable=frozenset(sites)))
    assert (len(result.history[0].contributors), result.trained.total()) == (MAX_PEERS, MAX_PEERS)
