"""Laws of SCAFFOLD. A site's shift is c - c_i, so c is the mean of the c_i if the shifts sum to zero."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose

from fedjob import FLModel
from fedjob.api import Acceptance, Exchange, Filter
from fedjob.errors import RemoteProtocolError
from fedjob.testing import Faults, run
from harness.quadratics import START, Site, at_least, error, optimum, sites, workflow

ACCEPT = [Acceptance(reason="SiteStateLost")]


def assert_balanced(clients: dict[str, Site], t: int, tolerance: float = 1e-13) -> None:
    shifts = [site.seen[t][1] for site in clients.values()]
    assert np.abs(shifts).max() > 0.1
    assert_allclose(sum(shifts), 0, atol=tolerance)


@pytest.mark.parametrize("rate", [1, 0.5])
def test_law_the_first_round_is_uniform_fedavg(rate: float) -> None:
    step = run(workflow("FedAvg", 1, weighting="Uniform"), START, sites()).params["w"] - START["w"]
    assert (
        error(run(workflow("SCAFFOLD", 1, serverLearningRate=rate), START, sites()), START["w"] + rate * step) < 1e-15
    )


def test_law_one_site_is_sgd() -> None:
    alone = sites(1, steps=20)["s0"](FLModel(params=START)).params["w"]
    assert error(run(workflow("SCAFFOLD", 4), START, sites(1)), alone) < 1e-14


def test_law_c_is_the_mean_of_the_sites_variates(network: Any) -> None:
    clients = sites()
    clients["s0"].steps, clients["s1"].lr = 2, 0.03
    network(workflow("SCAFFOLD", 4), START, clients)
    assert_balanced(clients, 3)


def test_law_c_stays_the_mean_with_absent_sites_and_lost_results() -> None:
    clients = sites(4)

    def refused_once(received: FLModel) -> FLModel:
        return replace(clients["s0"](received), meta={"num_examples": int(received.current_round != 2)})

    faults = Faults(silent={"s1": frozenset({0, 3}), "s2": frozenset({1, 2, 3})})
    result = run(at_least(1, workflow("SCAFFOLD", 5)), START, {**clients, "s0": refused_once}, faults=faults)
    assert result.history[2].contributors == ("s1", "s3")
    assert_balanced(clients, 4)


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("sampled", [0, 2])
def test_law_it_finds_the_optimum_that_fedavg_misses(sampled: int) -> None:
    best = optimum(sites())
    assert error(run(workflow("SCAFFOLD", 50, sampled=sampled), START, sites()), best) < 1e-8
    assert error(run(workflow("FedAvg", 5, sampled=sampled, weighting="Uniform"), {"w": best}, sites()), best) > 0.04


@pytest.mark.parametrize(
    "exchange",
    [
        Exchange(dtype="BF16"),
        Exchange(params="Diff", dtype="BF16"),
        Exchange(params="Diff", filters=[Filter(clip=0.5)]),
    ],
)
def test_the_variates_follow_what_was_sent_after_filters_and_rounding(exchange: Exchange) -> None:
    clients = sites()
    run(workflow("SCAFFOLD", 4), {"w": START["w"].astype(np.float32)}, clients, exchange=exchange)
    assert_balanced(clients, 3, 1e-5)


@pytest.mark.parametrize("name", ["SCAFFOLD", "FedDyn"])
@pytest.mark.parametrize("lost", ["keep-*", "keep-000001-*"], ids=["all", "the last"])
def test_an_accepted_loss_restarts_all_states(
    name: str, lost: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    clients = sites()

    def erases(received: FLModel) -> FLModel:
        for path in tmp_path.glob(f"*/site-s[12]/workflow/{lost}") if received.current_round == 2 else ():
            path.unlink()
        return clients["s0"](received)

    faults = Faults(silent={"s1": frozenset({2}), "s2": frozenset({2})})
    result = run(at_least(1, workflow(name, 7)), START, {**clients, "s0": erases}, faults=faults, accept=ACCEPT)
    assert result.file == run(workflow(name, 3), {"w": clients["s0"].seen[4][0]}, sites()).file
    assert [line for line in caplog.messages if "resetting" in line] == [
        "round 4: s1, s2 lost the workflow's state; resetting it at all sites"
    ]


def test_a_script_keeps_its_own_state_beside_the_variate() -> None:
    site, kept = sites()["s0"], []

    def train(received: FLModel) -> FLModel:
        kept.append(received.keep)
        return replace(site(received), keep={"round": received.current_round})

    run(workflow("SCAFFOLD", 3), START, {"a": train})
    assert kept == [None, {"round": 0}, {"round": 1}]


@pytest.mark.usefixtures("_majority_quorum")
def test_an_update_of_another_shape_is_refused_as_under_fedavg() -> None:
    def grows(received: FLModel) -> FLModel:
        return replace(sites()["s0"](received), params={"v": np.zeros(4)})

    assert run(workflow("SCAFFOLD", 1), START, {**sites(), "x": grows}).history[0].missing[0].reason == "WrongShape"


def test_a_site_refuses_a_task_that_does_not_date_the_states(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fedjob.workflows.scaffold.SINCE", "other")
    with pytest.raises(RemoteProtocolError, match="no round in 'state_since'"):
        run(workflow("SCAFFOLD", 1), START, sites())
