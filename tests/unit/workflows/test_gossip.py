"""Laws of gossip by push-sum."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedjob import FLModel, JobFailed, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import FedAvg, FedAvgOptions
from fedjob.api.v1alpha1.workflows.gossip import Gossip, GossipOptions
from fedjob.testing import Crash, Faults
from fedjob.workflows.decentralized import gossip, holding
from harness.drifting import START, THREE, Network, declines, pulls

VALUES = {"a": 1.0, "b": 2.0, "c": 6.0, "d": 11.0}
ZERO = {"w": np.zeros(1)}


def averaging(value: float) -> testing.Client:
    """A script that brings a value in the first round, and then leaves the model alone."""
    return lambda m: FLModel(params={"w": m.params["w"] + value * (m.current_round == 0)}, metrics={"z": m.params["w"]})


FOUR = {site: averaging(value) for site, value in VALUES.items()}


@given(st.lists(st.floats(0.01, 10), min_size=1, max_size=8), st.integers(1, 9), st.integers(0, 99))
def test_law_each_site_splits_its_mass_evenly(masses: list[float], neighbors: int, t: int) -> None:
    u = {f"s{k}": mass for k, mass in enumerate(masses)}
    got, parts = gossip.shares(u, neighbors, 0, t), min(neighbors + 1, len(u))
    for sender, mass in u.items():
        assert sender in got[sender]
        assert [each[sender] for each in got.values() if sender in each] == [mass / parts] * parts


@pytest.mark.integration
@pytest.mark.sample(1)
def test_law_mass_and_sum_are_conserved_while_the_models_converge(network: Network) -> None:
    result = network(Gossip(rounds=8, options=GossipOptions(evaluate=True)), ZERO, FOUR)
    *rounds, evaluation = result.history
    for before, after in itertools.pairwise(rounds):
        u = before.details.weights
        assert sum(u.values()) == pytest.approx(1)
        assert sum(u[site] * after.sites[site].metrics["z"] for site in u) == pytest.approx(5, rel=1e-14)
    spread = [np.ptp([site.metrics["z"] for site in record.sites.values()]) for record in rounds]
    assert spread[-1] < spread[1] / 10
    assert result.params["w"][0] == evaluation.sites["a"].metrics["z"] == pytest.approx(5, rel=1e-14)


def test_law_a_pair_ends_equal() -> None:
    second = testing.run(Gossip(rounds=2), START, {"a": pulls(1), "b": pulls(0.7)}).history[1]
    assert second.sites["a"].metrics == second.sites["b"].metrics


def test_law_a_complete_graph_is_uniform_fedavg_bit_for_bit() -> None:
    uniform = testing.run(FedAvg(rounds=2, options=FedAvgOptions(weighting="Uniform")), START, THREE)
    assert testing.run(Gossip(rounds=2, options=GossipOptions(neighbors=2)), START, THREE).file == uniform.file


@pytest.mark.integration
def test_law_a_seed_gives_the_same_bytes_whatever_is_killed(crash_points) -> None:
    undisturbed = testing.run(Gossip(rounds=2), START, THREE)
    assert undisturbed.file != testing.run(Gossip(rounds=2, seed=1), START, THREE).file
    for k in crash_points(range(0, undisturbed.calls, 13)):
        result = testing.run(
            Gossip(rounds=2), START, THREE, faults=Faults(k, frozenset({k}), crashes={k // 2: Crash("b")})
        )
        assert (result.file, result.trained) == (undisturbed.file, undisturbed.trained), k


@pytest.mark.integration
def test_law_a_site_without_its_files_changes_nothing_or_fails_the_job(crash_points) -> None:
    undisturbed = testing.run(Gossip(rounds=2), START, THREE)
    for k in crash_points(range(0, undisturbed.calls, 5)):
        try:
            outcome = testing.run(
                Gossip(rounds=2), START, THREE, faults=Faults(k, crashes={k: Crash("b", 1, False)})
            ).file
        except JobFailed as e:
            outcome = e.reason
        assert outcome in (undisturbed.file, "SiteStateLost"), k


@pytest.mark.parametrize("quorum", [None, 1])
def test_a_round_that_no_site_can_store_fails_the_job(quorum, monkeypatch) -> None:
    copy = holding._copy

    def copy_until_full(files, task, peers):
        return copy(files, replace(task, held={}) if task.round == 1 else task, peers)

    monkeypatch.setattr(holding, "_copy", copy_until_full)
    with pytest.raises(JobFailed, match="SiteStateLost: round 2: a and its neighbors could not store its model"):
        testing.run(Gossip(rounds=3, quorum=quorum), START, THREE)


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_law_no_mass_is_lost_with_a_site(crash_points) -> None:
    for k in crash_points(range(0, testing.run(Gossip(rounds=2), ZERO, FOUR).calls, 17)):
        result = testing.run(Gossip(rounds=2), ZERO, FOUR, faults=Faults(k, crashes={k: Crash("b", math.inf)}))
        assert [sum(record.details.weights.values()) for record in result.history[:2]] == pytest.approx([1, 1]), k


@pytest.mark.parametrize("script", [declines, averaging(math.nan)])
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_without_an_update_keeps_its_model_and_mass(script: testing.Client) -> None:
    result = testing.run(Gossip(rounds=2), ZERO, {**FOUR, "d": script})
    assert (result.params["w"][0], result.history[1].details.weights["d"]) == (pytest.approx(9 / 4), 1 / 4)
    with pytest.raises(JobFailed, match=r"QuorumNotMet: round 1.*d: "):
        testing.run(Gossip(rounds=1, quorum=4), ZERO, {**FOUR, "d": script})


@pytest.mark.integration
def test_tasks_stay_within_their_limit_when_many_sites_hold_the_initial_model() -> None:
    sites = {f"s{k}".ljust(40, "x"): averaging(21) for k in range(42)}
    assert testing.run(Gossip(rounds=1, clients_per_round=2), ZERO, sites).params["w"][0] == pytest.approx(1)


def test_a_run_resumes_with_other_sites(monkeypatch: pytest.MonkeyPatch) -> None:
    server = gossip.server

    def resumed(peers: Any, s: Any, w: Gossip) -> Any:
        if s.round:
            return server(peers, s, w)
        model = holding.seeded(peers, 1, s.model, ["a", "b"]).at("gone", "a", "b")
        return server(peers, holding.State(1, {"a": model, "gone": model}, {"a": 0.5, "gone": 1.5}), w)

    monkeypatch.setitem(WORKFLOWS, "Gossip", replace(WORKFLOWS["Gossip"], server=resumed))
    result = testing.run(
        Gossip(rounds=2, quorum=1), ZERO, {"a": declines, "b": lambda _: FLModel(params={"w": np.full(1, 3.0)})}
    )
    assert result.history[0].details.weights == pytest.approx({"a": 1 / 3, "b": 2 / 3})
    assert result.params["w"][0] == pytest.approx(2)
