"""Laws of cyclic weight transfer, through the server and from site to site."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import FLModel, JobFailed, testing
from fedjob.api import Exchange
from fedjob.api.v1alpha1.workflows.cyclic import Cyclic, PeerCyclic
from fedjob.testing import Crash, Faults
from fedjob.workflows.sampling import rank
from harness.drifting import START, THREE, Network, declines, pulls

both = pytest.mark.parametrize("kind", [Cyclic, PeerCyclic])


def in_one_place(sites: Any) -> bytes:
    """Return the weights after training on the data of these sites, one after the other."""
    params = START
    for site in sites:
        params = THREE[site](FLModel(params=params)).params
    return params["w"].tobytes()


@both
def test_law_one_site_is_centralised_training(kind: Any) -> None:
    assert testing.run(kind(rounds=3), START, {"a": THREE["a"]}).params["w"].tobytes() == in_one_place("aaa")


@both
def test_law_a_cycle_is_training_on_the_concatenated_shards(network: Network, kind: Any) -> None:
    result = network(kind(rounds=2, options={"evaluate": True}), START, THREE)
    assert (result.params["w"].tobytes(), result.params["steps"]) == (in_one_place("abcabc"), 6)
    assert [(r.kind, "".join(r.contributors)) for r in result.history] == [("Train", "abc")] * 2 + [("Evaluate", "abc")]


def test_law_both_give_the_same_bytes_with_rounded_differences() -> None:
    exchange = Exchange(params="Diff", dtype="BF16")
    assert (
        len({testing.run(w, START, THREE, exchange=exchange).file for w in (Cyclic(rounds=2), PeerCyclic(rounds=2))})
        == 1
    )


@both
def test_a_random_order_follows_the_seed(kind: Any) -> None:
    result = testing.run(kind(rounds=3, seed=3, clients_per_round=2, options={"order": "Random"}), START, THREE)
    orders = ["".join(rank(list(THREE), 3, t)[:2]) for t in range(3)]
    assert ["".join(record.details.order) for record in result.history[:3]] == orders
    assert result.params["w"].tobytes() == in_one_place("".join(orders))


@both
@pytest.mark.parametrize(("script", "reason"), [(declines, "Declined"), (pulls(math.nan), "NotFinite")])
def test_a_site_without_an_update_is_skipped_unless_it_is_needed(kind: Any, script: Any, reason: str) -> None:
    clients = {**THREE, "b": script}
    result = testing.run(kind(rounds=1, quorum=2), START, clients)
    assert (result.params["w"].tobytes(), result.trained["b", 0]) == (in_one_place("ac"), 1)
    assert [(m.site, m.reason) for m in result.history[0].missing] == [("b", reason)]
    for quorum, required in ((3, []), (2, ["b"])):
        with pytest.raises(JobFailed, match=f"QuorumNotMet.*b: {reason}"):
            testing.run(kind(rounds=1, quorum=quorum), START, clients, required=required)


@both
def test_a_killed_server_changes_nothing(kind: Any, crash_points) -> None:
    undisturbed = testing.run(kind(rounds=1), START, THREE)
    for k in crash_points(range(0, undisturbed.calls, 3)):
        result = testing.run(kind(rounds=1), START, THREE, faults=Faults(k, frozenset({k})))
        assert (result.file, result.trained) == (undisturbed.file, undisturbed.trained), k


@pytest.mark.nightly
def test_a_site_that_loses_its_files_changes_nothing(crash_points) -> None:
    undisturbed = testing.run(PeerCyclic(rounds=1), START, THREE)
    for k in crash_points(range(0, undisturbed.calls, 3)):
        faults = Faults(k, crashes={k: Crash("b", keeps_files=False)})
        assert testing.run(PeerCyclic(rounds=1), START, THREE, faults=faults).file == undisturbed.file, k


def test_the_optimizer_travels_with_the_model() -> None:
    def counts(model: FLModel) -> FLModel:
        state = {"w": (model.optimizer_params or {"w": np.zeros(1)})["w"] + 1}
        return FLModel(params=state, optimizer_params=state)

    assert testing.run(Cyclic(rounds=2), {"w": np.zeros(1)}, dict.fromkeys("ab", counts)).params["w"] == 4


@both
def test_a_cycle_cannot_close_at_its_quorum(kind: Any) -> None:
    with pytest.raises(ValidationError, match="one after the other"):
        kind(rounds=1, close="Quorum")
