"""Laws of cross-site evaluation."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

from fedjob import FLModel, testing
from fedjob.api import Exchange, FedAvg, FedAvgOptions, Filter, PeerCrossSiteEvaluation
from fedjob.api.v1alpha1.workflows.cross_site import CrossSiteEvaluation, CrossSiteOptions
from fedjob.nvflare import FLMetaKey, ModelName
from fedjob.server.hub_reporter import body
from fedjob.server.status import JobProgress
from fedjob.telemetry.events import RoundCompleted
from fedjob.telemetry.records import Cell, Details, Evaluation, JobRef, RoundRecord, Status

Network = Callable[..., testing.Result]
START = {"w": np.ones(1), "private": np.zeros(1)}
ALONE = CrossSiteEvaluation(rounds=0)


def site(own: float, calls: list[float] | None = None, **instead: testing.Client) -> testing.Client:
    """A script whose model is `own`, and whose score of a model w is 10 w + own. instead: for submit or score."""

    def script(model: FLModel) -> FLModel:
        if calls is not None:
            calls.append(own)
        if model.params is None:
            assert (model.meta or {})[FLMetaKey.SUBMIT_MODEL_NAME] == ModelName.BEST_MODEL
        if other := instead.get("submit" if model.params is None else "score"):
            return other(model)
        metrics = {"score": 10 * model.params["w"][0] + own, "tensors": len(model.params)} if model.params else {}
        return FLModel(params={**START, "w": np.full(1, own)}, metrics=metrics, meta={"num_examples": own})

    return script


def declines(_: FLModel) -> FLModel:
    raise testing.Decline("x" * 300)


TWO = {"a": site(2.0), "b": site(6.0)}


def matrix(result: testing.Result, metric: str = "score") -> list[tuple[str, str, Any]]:
    return [(c.model, c.site, c.metrics.get(metric, c.reason)) for c in result.history[-1].details.matrix]


@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Diff")], ids=["weights", "differences"])
def test_law_each_cell_is_a_sites_score_of_a_model_and_the_diagonal_its_own(
    network: Network, exchange: Exchange
) -> None:
    result = network(ALONE, START, TWO, exchange=exchange)
    assert matrix(result) == [
        ("a", "a", 22), ("a", "b", 26), ("b", "a", 62), ("b", "b", 66), ("server", "a", 12), ("server", "b", 16),
    ]  # fmt: skip
    assert (result.rounds, result.trained.total()) == (1, 0)


@pytest.mark.sample(2)
@pytest.mark.parametrize("rounds", [0, 2])
@pytest.mark.parametrize("exchange", [Exchange(), Exchange(params="Diff", dtype="F16")], ids=["weights", "differences"])
@pytest.mark.usefixtures("_majority_quorum")
def test_law_between_sites_the_model_and_the_matrix_are_the_same(rounds: int, exchange: Exchange) -> None:
    def wrong(model: FLModel) -> FLModel:
        return FLModel(params={**START, "w": np.full(1, np.nan)})

    sites = {**TWO, "c": site(7.0, submit=declines), "d": site(9.0, submit=wrong)}
    central, peer = (
        testing.run(kind(rounds=rounds), START, sites, exchange=exchange)
        for kind in (CrossSiteEvaluation, PeerCrossSiteEvaluation)
    )
    assert peer.file == central.file
    assert [cell for cell in matrix(peer) if cell[0] != "d"] == [cell for cell in matrix(central) if cell[0] != "d"]
    assert all("NotFinite" in cell.message for cell in peer.history[-1].details.matrix if cell.model == "d")


@pytest.mark.nightly
def test_law_between_sites_a_killed_server_or_site_changes_no_cell(crash_points) -> None:
    workflow = PeerCrossSiteEvaluation(rounds=1, options={"peers": "Relay"})
    calm = testing.run(workflow, START, TWO)
    for k in crash_points(range(calm.calls)):
        for faults in (testing.Faults(k, frozenset({k})), testing.Faults(k, crashes={k: testing.Crash("a")})):
            result = testing.run(workflow, START, TWO, faults=faults)
            assert (result.file, matrix(result)) == (calm.file, matrix(calm)), k


def test_law_the_rounds_and_the_scores_of_the_final_model_are_those_of_fedavg() -> None:
    plain = testing.run(FedAvg(rounds=2, options=FedAvgOptions(evaluate=True, weighting="Uniform")), START, TWO)
    result = testing.run(CrossSiteEvaluation(rounds=2, options=CrossSiteOptions(weighting="Uniform")), START, TWO)
    assert result.file == plain.file
    assert [(r.round, r.kind, r.metrics) for r in result.history] == [
        (r.round, r.kind, r.metrics) for r in plain.history
    ]
    assert matrix(result)[-1] == ("server", "b", 46)


def test_law_a_submitted_model_passes_the_selection_and_the_filters(network: Network) -> None:
    exchange = Exchange(params="Diff", include=("w",), filters=(Filter(clip=2.5),))
    result = network(ALONE, START, TWO, exchange=exchange)
    assert matrix(result)[2] == ("b", "a", 10 * (1 + 2.5) + 2)
    assert {count for *_, count in matrix(result, "tensors")} == {1}


def test_law_a_missing_cell_has_a_reason_and_no_number() -> None:
    clients = {"a": site(2.0, submit=declines, score=declines), "b": site(6.0, score=lambda _: FLModel(metrics={}))}
    result = testing.run(ALONE, START, clients)
    assert [why for *_, why in matrix(result)] == ["NoModel", "NoModel", *["Declined", "NoMetrics"] * 2]
    cells = result.history[-1].details.matrix
    assert cells[1] == Cell("a", "b", {}, "NoModel", "Declined: " + "x" * 187 + "…")
    assert cells[2] == Cell("b", "a", {}, "Declined", "x" * 197 + "…")
    assert max(key.number for key in result.missing if key.kind == "Evaluate") == 2  # the row of the global model


@pytest.mark.parametrize(("w", "why"), [(np.ones(2), "WrongShape"), (np.full(1, np.nan), "NotFinite")])
@pytest.mark.usefixtures("_majority_quorum")
def test_an_invalid_model_reaches_no_site_and_does_not_fail_the_job(w: Any, why: str) -> None:
    clients = {"a": site(2.0, submit=lambda _: FLModel(params={**START, "w": w}), score=declines)}
    own, overall = testing.run(ALONE, START, clients).history[-1].details.matrix
    assert (own.reason, own.message.partition(":")[0], overall.reason) == ("NoModel", why, "Declined")


def test_a_matrix_beyond_its_limit_keeps_the_first_metrics_and_warns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fedjob.workflows.cross_site.MATRIX_VALUES", SimpleNamespace(value=16))
    clients = {"a": site(2.0, score=lambda _: FLModel(metrics=dict.fromkeys("abcdefghi", 1.0)))}
    result = testing.run(ALONE, START, clients)
    assert "".join(result.history[-1].details.matrix[0].metrics) == "abcdefgh"
    assert "ValuesDropped" in [each.reason for each in result.warnings]


def test_law_a_server_killed_before_any_step_gives_the_same_matrix_and_repeats_no_task(crash_points) -> None:
    calls: list[float] = []
    workflow, clients = CrossSiteEvaluation(rounds=1), {"a": site(2.0, calls, submit=declines), "b": site(6.0, calls)}
    undisturbed = testing.run(workflow, START, clients)
    for k in crash_points(range(undisturbed.calls)):
        calls.clear()
        killed = testing.run(workflow, START, clients, faults=testing.Faults(k, frozenset({k})))
        assert (killed.history[-1].details, len(calls)) == (undisturbed.history[-1].details, 2 * 4), k


def test_a_large_matrix_is_bounded_in_the_status_and_absent_from_reports_to_the_hub() -> None:
    sites = [str(number) for number in range(30)]
    cells = tuple(Cell(model, site, {"score": 1.0}) for model in [*sites, "server"] for site in sites)
    progress = JobProgress(JobRef(), 0)
    progress.apply(RoundCompleted(RoundRecord(0, "Evaluate", details=Details(matrix=cells))))
    assert progress.evaluation == Evaluation(True, matrix=cells[-60:], cells_left_out=870)
    assert b"score" not in body(Status(evaluation=progress.evaluation))


def test_what_it_cannot_honour_is_refused() -> None:
    with pytest.raises(ValidationError, match="use the type FedAvg"):
        CrossSiteOptions(evaluate=False)
    with pytest.raises(ValidationError, match="none of stopWhen"):
        CrossSiteEvaluation(rounds=0, clients_per_round=1)
    assert [len(list(ALONE.broken_site_rules(["a"] * sites))) for sites in (64, 65)] == [0, 1]


def test_a_cell_with_a_score_has_no_reason() -> None:
    clients = {"a": lambda _: FLModel(params={"w": np.ones(1)}, metrics={"loss": 1})}
    result = testing.run(CrossSiteEvaluation(rounds=1), {"w": np.zeros(1)}, clients)
    assert [cell.reason for cell in result.history[-1].details.matrix] == ["", ""]
