"""Laws of the robust means, and their direct forms without a Gram matrix."""

from __future__ import annotations

import itertools
import tracemalloc
from pathlib import Path
from typing import Any

import ml_dtypes
import numpy as np
import pytest
from numpy.testing import assert_allclose
from pydantic import ValidationError

from fedjob import FLModel, JobFailed, testing
from fedjob.api import JobSpec
from fedjob.tensors.tree import in_memory
from fedjob.testing import Faults, run
from fedjob.transport.objects.tensor_file import write_values
from fedjob.workflows import aggregation
from harness.quadratics import START, error, pushing, sites, workflow

ROBUST = ["Median", "TrimmedMean", "Krum", "RFA", "CenteredClipping", "NormClipping"]
D = np.random.default_rng(1).normal(size=(7, 3))
MEAN = workflow("FedAvg", 1, weighting="Uniform")


@pytest.mark.parametrize("count", [1, 2])
def test_law_the_median_of_one_or_two_is_their_mean_bit_for_bit(count: int) -> None:
    assert run(workflow("Median", 1), START, sites(count)).file == run(MEAN, START, sites(count)).file


def test_law_trimming_nothing_is_the_mean_bit_for_bit() -> None:
    assert run(workflow("TrimmedMean", 1, attackers=0), START, sites(5)).file == run(MEAN, START, sites(5)).file


@pytest.mark.parametrize("count", [5, 6])
def test_law_trimming_fully_is_the_median_bit_for_bit(count: int) -> None:
    median = run(workflow("Median", 1), START, pushing(*D[:count]))
    assert run(workflow("TrimmedMean", 1, attackers=2), START, pushing(*D[:count])).file == median.file
    assert error(median, np.median(START["w"] + D[:count], 0)) == 0


@pytest.mark.parametrize("huge", [1e12, -1.7e308])
@pytest.mark.parametrize(
    ("name", "f", "options"),
    [("Median", 3, {}), ("TrimmedMean", 3, {"attackers": 3}), ("Krum", 2, {"attackers": 2, "select": 9})],
)
def test_law_a_minority_cannot_leave_the_honest_range(name: str, f: int, options: Any, huge: float) -> None:
    step = run(workflow(name, 1, **options), {"w": np.zeros(3)}, pushing(*[huge] * f, *D[f:])).params["w"]
    assert ((D[f:].min(0) <= step) & (step <= D[f:].max(0))).all()


@pytest.mark.parametrize("huge", [1e12, -1.7e308])
@pytest.mark.parametrize("name", ROBUST)
def test_law_an_outlier_of_any_size_has_a_bounded_effect(name: str, huge: float) -> None:
    assert error(run(workflow(name, 1), START, pushing(huge, *D[:4])), START["w"]) < 1.5


@pytest.mark.parametrize("name", ["CenteredClipping", "NormClipping"])
def test_law_clipping_with_an_endless_radius_is_the_mean(name: str) -> None:
    plain = run(workflow("FedAvg", 3, weighting="Uniform"), START, sites())
    assert error(run(workflow(name, 3, radius=1e300), START, sites()), plain.params["w"]) < 1e-14


def test_law_the_geometric_median_of_two_is_their_mean() -> None:
    assert error(run(workflow("RFA", 1), START, sites(2)), run(MEAN, START, sites(2)).params["w"]) < 1e-10


def test_law_at_the_geometric_median_the_directions_to_the_updates_cancel() -> None:
    rays = START["w"] + D - run(workflow("RFA", 1), START, pushing(*D)).params["w"]
    assert_allclose((rays.T / np.linalg.norm(rays, axis=1)).sum(1), 0, atol=1e-9)


def test_the_trimmed_mean_in_its_direct_form() -> None:
    wide = np.random.default_rng(0).normal(size=(5, 40_000))
    result = run(workflow("TrimmedMean", 1), {"w": np.zeros(40_000)}, pushing(*wide))
    assert error(result, np.sort(wide, 0)[1:4].mean(0)) < 1e-15


def test_the_trimmed_mean_of_equal_updates_is_that_update() -> None:
    same = np.random.default_rng(0).normal(size=100)
    assert error(run(workflow("TrimmedMean", 1), {"w": np.zeros(100)}, pushing(*[same] * 9)), same) == 0


@pytest.mark.parametrize(("seed", "select"), list(itertools.product(range(4), (1, 3))))
def test_krum_in_its_direct_form(seed: int, select: int) -> None:
    d = np.random.default_rng(seed).normal(size=(7, 3))
    best = np.argsort([sum(sorted(((d - own) ** 2).sum(1))[1:4]) for own in d])[:select]
    result = run(workflow("Krum", 1, attackers=2, select=select), START, pushing(*d))
    assert error(result, START["w"] + d[best].mean(0)) < 1e-14
    assert result.history[0].details.weights == {f"s{k}": (k in best) / select for k in range(7)}


def test_rfa_in_its_direct_form() -> None:
    z = D.mean(0)
    for _ in range(2):
        z = np.average(D, 0, 1 / np.maximum(0.8, np.linalg.norm(D - z, axis=1)))
    assert error(run(workflow("RFA", 1, iterations=2, smoothing=0.8), START, pushing(*D)), START["w"] + z) < 1e-14


def test_norm_clipping_shortens_only_long_updates() -> None:
    result = run(workflow("NormClipping", 1, radius=2.5), START, pushing([6, 8, 0], [0, 0, 1]))
    assert error(result, START["w"] + [0.75, 1, 0.5]) == 0
    assert result.history[0].details.weights == {"s0": 0.125, "s1": 0.5}


def test_centered_clipping_in_its_direct_form() -> None:
    w, v = START["w"], np.zeros(3)
    for _ in range(3):
        for _ in range(2):
            v = v + np.mean([(d - v) * min(1, 0.8 / np.linalg.norm(d - v)) for d in D], 0)
        w = w + v
    assert error(run(workflow("CenteredClipping", 3, radius=0.8, iterations=2), START, pushing(*D)), w) < 1e-14


def test_centered_clipping_does_not_carry_a_variance_past_the_updates() -> None:
    clients = {"a": lambda _: FLModel(params={"running_var": np.full(1, 0.01)})}
    result = run(workflow("CenteredClipping", 4, radius=0.2), {"running_var": np.ones(1)}, clients)
    assert_allclose(result.params["running_var"], 0.01)


@pytest.mark.parametrize("count", [5, 6])
@pytest.mark.parametrize("name", ROBUST)
def test_the_first_site_chooses_neither_integers_nor_masks(name: str, count: int) -> None:
    def sends(n: int, mask: float) -> testing.Client:
        return lambda _: FLModel(params={"n": np.full(2, n), "mask": np.full(1, mask)})

    clients = {"a": sends(-(2**62), 5.0), **{f"s{k}": sends(2**60 + k, -np.inf) for k in range(1, count)}}
    final = run(workflow(name, 1), {"n": np.full(2, 0), "mask": np.full(1, -np.inf)}, clients).params
    assert (final["n"].tolist(), final["mask"].tolist()) == ([2**60 + 2] * 2, [-np.inf])


@pytest.mark.parametrize(("name", "least"), [("Krum", 7), ("TrimmedMean", 5)])
def test_too_few_results_for_the_attackers_are_refused(name: str, least: int) -> None:
    def job(count: int, **fields: int) -> JobSpec:
        chosen = {"type": name, "rounds": 1, "options": {"attackers": 2}, **fields}
        names = [{"name": site} for site in sites(count)]
        return JobSpec.model_validate({"workflow": chosen, "trainer": {"command": ["x"]}, "sites": names})

    job(least, quorum=least)
    job(2 * least - 2)
    with pytest.raises(ValidationError, match=f"workflow.quorum: expected at least {least}, because"):
        job(2 * least - 3)
    with pytest.raises(ValidationError, match=f"workflow.options.attackers: .* takes {least} results"):
        job(20, clientsPerRound=least - 1)
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        run(workflow(name, 1, attackers=2), START, sites(least), faults=Faults(silent={"s0": frozenset({0})}))


def test_the_gram_matrix_covers_all_floating_point_tensors() -> None:
    x = np.random.default_rng(0).normal(size=(3, 70_000)).astype(ml_dtypes.bfloat16)
    trees = [in_memory({"a": row[:5], "n": np.arange(3), "b": row[5:], "empty": row[:0]}) for row in x]
    assert_allclose(aggregation.gram(trees), x.astype(float) @ x.astype(float).T, rtol=1e-11)


def test_the_gram_matrix_of_many_files_takes_little_memory(tmp_path: Path) -> None:
    trees = [write_values(tmp_path / "update", {"w": np.ones(50_000)})] * 256  # 100 MB
    tracemalloc.start()
    try:
        products, peak = aggregation.gram(trees), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (products == 50_000).all()
    assert peak < 32 << 20
