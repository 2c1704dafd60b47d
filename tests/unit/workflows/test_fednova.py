"""Laws of FedNova."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose

from fedjob.client.outbound import local_rule
from fedjob.testing import run
from harness.quadratics import START, Site, at_least, error, optimum, sites, workflow


def unequal(lr: float) -> dict[str, Site]:
    return {name: replace(site, steps=k) for (name, site), k in zip(sites(lr=lr).items(), (1, 4, 16), strict=True)}


@pytest.mark.parametrize(("like", "options"), [("FedAvg", {}), ("FedProx", {"mu": 2})])
def test_law_with_equal_steps_it_is_fedavg_or_fedprox(like: str, options: dict[str, float]) -> None:
    expected = run(workflow(like, 3, **options), START, sites()).params["w"]
    assert error(run(workflow("FedNova", 3, **options), START, sites()), expected) < 1e-14


def test_law_with_unequal_steps_its_error_shrinks_with_the_rate_and_fedavgs_does_not() -> None:
    def bias(name: str, lr: float) -> float:
        """A round is affine in each element, so two runs give its fixed point."""
        once = workflow(name, 1, weighting="Uniform")
        at_0, at_1 = (run(once, {"w": np.full(3, x)}, unequal(lr)).params["w"] for x in (0.0, 1.0))
        return np.abs(at_0 / (1 - at_1 + at_0) - optimum(sites())).max()

    assert bias("FedNova", 0.001) < bias("FedNova", 0.01) / 8
    assert bias("FedAvg", 0.001) > 0.9 * bias("FedAvg", 0.01) > 5 * bias("FedNova", 0.01)


def test_one_round_by_hand() -> None:
    clients, p, a = unequal(0.1), np.array([1, 2, 3]) / 6, np.array([1, 4, 16])
    result = run(workflow("FedNova", 1), START, clients)
    d = [site.seen[0][2] - START["w"] for site in clients.values()]
    assert error(result, START["w"] + (p @ a) * (p / a) @ d) < 1e-14
    assert_allclose(list(result.history[0].details.weights.values()), p / a / (p / a).sum())


@pytest.mark.parametrize("name", ["FedNova", "SCAFFOLD"])
@pytest.mark.parametrize(
    "stated", [0, -1.0, 1e-13, 1e13, 10**400, float("nan"), "1", True, None, [1]], ids=lambda x: str(x)[:8]
)
def test_a_hostile_rate_is_refused(name: str, stated: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    honest = local_rule.report
    monkeypatch.setattr(
        local_rule,
        "report",
        lambda task, given, config: {"total_rate": stated} if config.site == "s1" else honest(task, given, config),
    )
    (missing,) = run(at_least(1, workflow(name, 1)), START, sites(2)).history[0].missing
    assert (missing.site, missing.reason) == ("s1", "BadWeight")
    assert missing.message.endswith("expected a number from 1e-12 to 1e+12")
