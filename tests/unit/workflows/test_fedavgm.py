"""Laws of FedAvgM."""

from __future__ import annotations

import numpy as np
import pytest

from fedjob import FLModel, JobFailed
from fedjob.testing import Faults, run
from harness.quadratics import START, error, pushing, sites, workflow


def test_law_plain_sgd_with_rate_one_is_fedavg() -> None:
    plain = run(workflow("FedAvg", 3), START, sites())
    assert error(run(workflow("FedAvgM", 3, momentum=0), START, sites()), plain.params["w"]) < 1e-14


def test_a_constant_difference_adds_up_as_a_geometric_series() -> None:
    result = run(workflow("FedAvgM", 3, momentum=0.5, serverLearningRate=3), START, pushing(2))
    assert error(result, START["w"] + 3 * 2 * (1 + 1.5 + 1.75)) == 0


def test_a_variance_that_is_not_named_a_buffer_turns_negative() -> None:
    clients, start = {"a": lambda got: FLModel(params={"var": got.params["var"] / 4})}, {"var": np.ones(1)}
    with pytest.raises(JobFailed, match="NegativeVariance"):
        run(workflow("FedAvgM", 2), start, clients)
    assert run(workflow("FedAvgM", 2, buffers=["v*"]), start, clients).params["var"] == 1 / 16


def test_a_step_that_overflows_fails_the_job() -> None:
    with pytest.raises(JobFailed) as failed:
        run(workflow("FedAvgM", 1, serverLearningRate=10), {"w": np.zeros(1, np.float32)}, pushing(1e38))
    assert failed.value.reason == "OutOfRange"
    assert (
        failed.value.message
        == "the server's step takes 'w' beyond F32: training has diverged; lower the learning rates"
    )


@pytest.mark.parametrize("kills", [(), (9, 23)], ids=["undisturbed", "restarted"])
def test_nesterov_momentum_is_that_of_torch_on_the_pseudo_gradient(kills: tuple[int, ...]) -> None:
    import torch

    clients = sites()
    diloco = workflow("FedAvgM", 5, nesterov=True, serverLearningRate=0.7, weighting="Uniform")
    result = run(diloco, START, clients, faults=Faults(kill_before=frozenset(kills)))
    assert result.calls > max(kills, default=0)

    weights = torch.tensor(START["w"])
    optimizer = torch.optim.SGD([weights], lr=0.7, momentum=0.9, nesterov=True)
    for t in range(5):
        average = np.mean([site.seen[t][2] for site in clients.values()], axis=0)
        weights.grad = weights - torch.tensor(average)
        optimizer.step()
    assert error(result, weights.numpy()) < 1e-13


def test_a_job_without_nesterov_momentum_does_not_name_it() -> None:
    """Older sites reject the field, and it would change the digest that an approval covers."""
    assert "nesterov" not in workflow("FedAvgM", 1, nesterov=False).model_dump()["options"]
    assert workflow("FedAvgM", 1, nesterov=True).model_dump()["options"]["nesterov"] is True
