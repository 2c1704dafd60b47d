"""Laws of `params: Int8Diff`: error feedback, its order with a clip, and every workflow with it."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob import FLModel, LocalProtocolError, ParamsType
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Acceptance, Exchange, Filter
from fedjob.testing import Client, Crash, Faults, Result, run
from harness.quadratics import error, pushing, workflow

INT8, DIFF = Exchange(params="Int8Diff"), Exchange(params="Diff")
START = {"w": np.zeros((33, 32), np.float32)}
STEPS = np.random.default_rng(0).uniform(-1, 1, (5, 33, 32))
LEVEL = 1 / 127  # between two codes of a step


def descending(k: int) -> Client:
    def train(received: FLModel) -> FLModel:
        received.params = received.params or START  # a task to submit a model has none
        if "top.w" in received.params:
            with received.cut as cut:
                list(cut.batches())
        gradients = {name: w - STEPS[k].astype(np.float32) for name, w in received.params.items()}
        received.personal.apply(received.params, gradients, 0.5)
        steps = received.correction.apply(received.params, gradients, 0.5)
        return FLModel(params={name: w - steps[name] / 2 for name, w in received.params.items()}, metrics={"m": 1})

    return train


def trained(name: str, exchange: Exchange, sites: int, faults: Faults = Faults()) -> Result:
    options: Any = {"top": "s0"} if name == "Split" else {}
    clients = {f"s{k}": descending(k) for k in range(sites)}
    return run(
        workflow(name, 3, **options),
        {**START, "top.w": START["w"]} if name == "Split" else START,
        clients,
        exchange=exchange,
        faults=faults,
    )


@pytest.mark.sample(8)
@pytest.mark.parametrize("name", sorted(WORKFLOWS.keys() - {"Statistics", "BoostedTrees", "Regression", "Alone"}))
def test_law_every_workflow_ends_near_its_exact_model(name: str) -> None:
    exact, rounded = (trained(name, exchange, 5 if name == "Krum" else 3).params["w"] for exchange in (DIFF, INT8))
    assert 0 < np.linalg.norm(rounded - exact) < 0.02 * np.linalg.norm(exact)


@pytest.mark.integration
@pytest.mark.parametrize("name", ["SCAFFOLD", "FedBuff", "Swarm", "Split"])
def test_law_kills_change_no_byte(name: str) -> None:
    calm = trained(name, INT8, 2)
    for step in (calm.calls // 2, 3 * calm.calls // 4):
        for faults in (Faults(kill_before=frozenset({step})), Faults(crashes={step: Crash("s1")})):
            assert trained(name, INT8, 2, faults).file == calm.file, faults


@pytest.mark.parametrize("dtype", ["Keep", "BF16"])
def test_law_errors_do_not_add_up(dtype: Any) -> None:
    result = run(workflow("FedAvg", 20), START, pushing(STEPS[0]), exchange=Exchange(params="Int8Diff", dtype=dtype))
    assert 0.4 * LEVEL < error(result, 20 * STEPS[0]) < 0.7 * LEVEL  # 10 levels without feedback
    assert result.history[0].bytes_int8 == 5 * 260


def test_law_a_clip_bounds_what_leaves_and_what_it_cuts_never_follows() -> None:
    seen = []

    def train(received: FLModel) -> FLModel:
        seen.append(received.params["w"].copy())
        return FLModel(params={"w": seen[-1] + STEPS[0] * (len(seen) <= 10)})

    exchange = Exchange(params="Int8Diff", filters=(Filter(clip=1.0),))
    run(workflow("FedAvg", 12), {"w": np.zeros((33, 32))}, {"a": train}, exchange=exchange)
    *clipped, idle = np.linalg.norm(np.diff(seen, axis=0), axis=(1, 2))
    assert 0.999 < min(clipped) <= max(clipped) <= 1
    assert 0 < idle < 0.01


@pytest.mark.integration
@pytest.mark.parametrize(
    ("reason", "change"),
    [
        ("BadWeight", {"meta": {"num_examples": 0}}),
        ("NotFinite", {"params": {"w": START["w"] + np.nan}}),
        ("NotFinite", {"params": {"w": START["w"] + np.inf}}),
        ("WrongShape", {"params": {"w": START["w"].T}, "params_type": ParamsType.DIFF}),
        ("WrongShape", {"params": {"v": START["w"]}, "params_type": ParamsType.DIFF}),
    ],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_law_a_refused_update_leaves_the_residual_as_it_was(reason: str, change: dict[str, Any]) -> None:
    clients, fedavg = pushing(*STEPS[:3]), workflow("FedAvg", 3)

    def refused_once(received: FLModel) -> FLModel:
        return replace(clients["s0"](received), **(change if received.current_round == 1 else {}))

    result = run(fedavg, START, {**clients, "s0": refused_once}, exchange=INT8)
    assert [each.reason for each in result.history[1].missing] == [reason]
    assert result.file == run(fedavg, START, clients, exchange=INT8, faults=Faults(silent={"s0": frozenset({1})})).file


def test_law_the_variates_of_scaffold_follow_what_was_sent() -> None:
    shifts = []

    def site(k: int) -> Client:
        def train(received: FLModel) -> FLModel:
            shifts.append(received.correction.shift["w"].copy())
            return descending(k)(received)

        return train

    run(workflow("SCAFFOLD", 3), START, {"a": site(0), "b": site(1)}, exchange=INT8)
    assert np.abs(shifts[-1] + shifts[-2]).max() < 1e-5 < np.abs(shifts[-1]).max()


def test_a_submitted_model_is_not_quantized() -> None:
    seen = []

    def script(received: FLModel) -> FLModel:
        seen.append((received.params or START)["w"].copy())
        return FLModel(params={"w": STEPS[min(len(seen), 2)].astype(np.float32)}, metrics={"m": 1})

    run(workflow("CrossSiteEvaluation", 1), START, {"a": script}, exchange=INT8)
    assert np.abs(seen[2] - STEPS[2]).max() < 1e-6  # it has trained, submitted, and now evaluates that model


def test_weights_of_another_shape_are_an_error() -> None:
    with pytest.raises(LocalProtocolError, match=r"'w' is F32 \[32, 33\], expected F32 \[33, 32\]"):
        run(workflow("FedAvg", 1), START, {"a": lambda _: FLModel(params={"w": START["w"].T})}, exchange=INT8)


def test_a_pod_deletes_its_residuals_once_the_job_is_complete(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.TemporaryDirectory", lambda: contextlib.nullcontext(str(tmp_path)))
    monkeypatch.setattr("fedjob.client.outbound.quantization.STATE_FOLDER", str(tmp_path / "site-pod"))
    run(workflow("FedAvg", 5), START, dict.fromkeys(("pod", "local"), pushing(STEPS[0])["s0"]), exchange=INT8)
    assert [len(list(tmp_path.glob(f"site-{site}/residual/*"))) for site in ("pod", "local")] == [0, 3]


def test_an_accepted_loss_of_a_residual_costs_one_rounding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))

    def erases(received: FLModel) -> FLModel:
        for path in tmp_path.glob("*/site-a/residual/*") if received.current_round == 5 else ():
            path.unlink()
        return pushing(STEPS[0])["s0"](received)

    result = run(
        workflow("FedAvg", 10), START, {"a": erases}, exchange=INT8, accept=[Acceptance(reason="SiteStateLost")]
    )
    assert 0.7 * LEVEL < error(result, 10 * STEPS[0]) < 1.2 * LEVEL
