"""Hand-written loops with the wrapped modules and optimizers of Accelerate and Lightning Fabric."""

import pytest
import torch
from accelerate import Accelerator
from lightning.fabric import Fabric

import fedjob
from fedjob import testing
from fedjob.api.v1alpha1.workflows.fedprox import FedProx


def with_accelerate(model, optimizer):
    return Accelerator(cpu=True).prepare(model, optimizer)


def with_fabric(model, optimizer):
    return Fabric(accelerator="cpu").setup(model, optimizer)


@pytest.mark.parametrize("wrap", [with_accelerate, with_fabric])
def test_fedprox_corrects_a_wrapped_optimizer(wrap):
    def script():
        plain = torch.nn.Linear(1, 1, bias=False)
        model, optimizer = wrap(plain, torch.optim.SGD(plain.parameters(), lr=0.25))
        while fedjob.is_running():
            received = fedjob.receive(into=(model, optimizer))
            received.correction.attach(model, optimizer)
            for _ in range(2):
                plain.weight.grad = torch.full((1, 1), -4.0)
                optimizer.step()
            fedjob.send(fedjob.FLModel(params=model.state_dict()))

    workflow = FedProx(rounds=2, options={"mu": 2})
    result = testing.run(workflow, {"weight": torch.zeros(1, 1)}, {"a": testing.Script(script)})
    assert result.params["weight"].item() == 3  # 1 + 0.5 in each round; 4 without the term
    assert not result.warnings
