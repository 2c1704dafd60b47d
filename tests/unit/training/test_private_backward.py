"""The backward pass of forks against PyTorch's own."""

import pytest
import torch
from torch import nn
from torch.utils.checkpoint import checkpoint

from fedjob.training.dp_sgd import backward


class Scale(torch.autograd.Function):
    """A function with an argument that is no tensor, and with two results."""

    @staticmethod
    def forward(ctx, factor, constant, x):
        """Return x scaled, and x shifted."""
        ctx.factor = factor
        return factor * x, constant + x

    @staticmethod
    def backward(ctx, of_scaled, of_shifted):
        """Return a gradient for each argument."""
        return None, of_shifted, ctx.factor * of_scaled + of_shifted


def with_hooks(layer, x):
    layer.weight.register_hook(lambda gradient: gradient * 2)
    layer.register_full_backward_pre_hook(lambda _, gradients: (gradients[0] * 3,))
    layer.register_full_backward_hook(lambda _, gradients, __: (gradients[0] * 5,))
    hidden = layer(x).clone()
    hidden.register_hook(lambda gradient: gradient + 1)
    return hidden.relu_()


def with_a_changed_view(layer, x):
    hidden = layer(x)
    hidden[:, 1:] *= 2
    return hidden


GRAPHS = {
    "broadcast and promoted": lambda layer, x: layer(x).double() * layer.bias,
    "shared layer, unused result": lambda layer, x: layer(layer(x).tanh()).chunk(2)[1],
    "hooks": with_hooks,
    "changed view": with_a_changed_view,
    "custom function": lambda layer, x: Scale.apply(-2, torch.ones(3), layer(x))[0],
    "reentrant checkpoint": lambda layer, x: checkpoint(layer, x, use_reentrant=True),
    "checkpoint": lambda layer, x: checkpoint(layer, x, use_reentrant=False),
    "second order": lambda layer, x: torch.autograd.grad(layer(x).sin().sum(), x, create_graph=True)[0],
    "transforms": lambda layer, x: torch.func.vmap(torch.func.grad(lambda row: layer(row).sin().sum()))(x),
}


def differentiate(graph):
    torch.manual_seed(0)
    layer = nn.Linear(3, 3)
    x = torch.randn(4, 3, requires_grad=True)
    graph(layer, x).square().sum().backward()
    return x.grad, layer.weight.grad, layer.bias.grad


@pytest.mark.integration
@pytest.mark.parametrize("case", GRAPHS)
def test_gradients_are_those_of_pytorch(case, monkeypatch):
    expected = differentiate(GRAPHS[case])
    for owner, name in [(torch.Tensor, "register_hook"), (torch.autograd.Variable, "_execution_engine")]:
        monkeypatch.setattr(owner, name, getattr(owner, name))  # to restore it afterwards
    backward.replace_engine()
    torch.testing.assert_close(differentiate(GRAPHS[case]), expected, rtol=0, atol=0)
