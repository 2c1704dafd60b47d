"""Scripts with `fedjob.private`, run with the real client and server in one process."""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn
from torch.nn import functional
from torch.utils.data import TensorDataset

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Acceptance, Exchange, FedAvg, Privacy

Loop = Callable[[Any, Any, Any], object]  # model, optimizer, loader
DEVICE = os.environ.get("PRIVATE_TRAINING_DEVICE", "cpu")  # see tests/devices/test_private_training.py

multiprocessing.set_start_method("fork", force=True)  # as at a site
if DEVICE == "cpu":
    # The first backward pass starts a thread for each device, and a process with such threads cannot fork for probes.
    # So it must precede other tests' torch.compile, which feigns a GPU in a build with CUDA.
    torch.ones((), requires_grad=True).backward()


def records(count: int = 40) -> TensorDataset:
    inputs = torch.randn(count, 4, generator=torch.Generator().manual_seed(1))
    return TensorDataset(inputs, (inputs[:, 0] > 0).long())


def net() -> nn.Sequential:
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 8), nn.ReLU(inplace=True), nn.Linear(8, 2))


def sgd(model: nn.Module) -> torch.optim.SGD:
    return torch.optim.SGD(model.parameters(), lr=1.0)


def privacy(**fields: Any) -> Privacy:
    differential = {"unit": "Record", "epsilon": 3, "batchSize": 40, "stepsPerRound": 2, **fields}
    return Privacy.model_validate({"differential": differential})


def step(model: Any, optimizer: Any, batch: Any, loss: Any = functional.cross_entropy) -> None:
    optimizer.zero_grad()
    loss(model(batch[0].to(DEVICE)), batch[1].to(DEVICE)).backward()
    optimizer.step()


def epoch(model: Any, optimizer: Any, loader: Any, loss: Any = functional.cross_entropy) -> None:
    for batch in loader:
        step(model, optimizer, batch, loss)


def with_loss(loss: Any) -> Loop:
    return lambda *made: epoch(*made, loss=loss)


@dataclass(frozen=True)
class Job:
    """One site of 40 declared records. By default, each batch has all of them."""

    model: Callable[[], nn.Module] = net
    privacy: Privacy = privacy()  # noqa: RUF009
    workflow: Any = FedAvg(rounds=1)  # noqa: RUF009
    exchange: Exchange = Exchange()  # noqa: RUF009
    accept: tuple[str, ...] = ()

    def run(self, main: Callable[[], object]) -> testing.Result:
        """Run a script."""
        examples = {"a": 40} if self.privacy.differential else None
        initial, sites = self.model().state_dict(), {"a": testing.Script(main)}
        accept = [Acceptance(reason=reason) for reason in self.accept]
        return testing.run(
            self.workflow,
            initial,
            sites,
            privacy=self.privacy,
            examples=examples,
            exchange=self.exchange,
            accept=accept,
        )

    def update(self, loop: Loop = epoch, dataset: Any = None, **options: Any) -> torch.Tensor:
        """Run the usual script around a loop, and return how the global model has changed."""

        def main() -> None:
            model = self.model().to(DEVICE)
            made = fedjob.private(model, sgd(model), records() if dataset is None else dataset, **options)
            while fedjob.receive(into=model):
                result = loop(*made)
                fedjob.send(result if isinstance(result, FLModel) else FLModel(params=model.state_dict()))

        return self.change(self.run(main).params)

    def change(self, params: Any) -> torch.Tensor:
        """Return the difference from the initial model, flat."""
        return torch.cat([(params[n] - w).flatten() for n, w in self.model().state_dict().items() if n in params])


def close(one: torch.Tensor, other: torch.Tensor) -> bool:
    return torch.allclose(one, other, rtol=1e-4, atol=1e-5)
