"""Small optimizers that keep the weights in some form of their own."""
# ruff: noqa: D102

import torch


class _Stepping(torch.optim.Optimizer):
    def step(self, closure=None):
        loss = closure() if closure else None
        with torch.no_grad():
            for group in self.param_groups:
                self.update(group)
        return loss


class Masters(_Stepping):
    """SGD with momentum on a copy of each weight in its state, which it makes in the first step."""

    def __init__(self, parameters, lr, momentum=0.0):
        super().__init__(parameters, {"lr": lr, "momentum": momentum})

    def update(self, group):
        for weight in (each for each in group["params"] if each.grad is not None):
            state = self.state[weight]
            if not state:
                state.update(fine=weight.float().clone(), speed=torch.zeros_like(weight))
            state["speed"].mul_(group["momentum"]).add_(weight.grad)
            weight.copy_(state["fine"].sub_(state["speed"], alpha=group["lr"]))


class MastersInGroups(_Stepping):
    """The same on one flat copy in double precision for each group, which it makes when it is built."""

    def __init__(self, parameters, lr, momentum=0.0):
        super().__init__(parameters, {"lr": lr, "momentum": momentum})
        for group in self.param_groups:
            group["flat"] = torch.cat([each.detach().flatten() for each in group["params"]]).double()
            group["speed"] = torch.zeros_like(group["flat"])

    def update(self, group):
        group["speed"].mul_(group["momentum"]).add_(torch.cat([each.grad.flatten() for each in group["params"]]))
        group["flat"].sub_(group["speed"], alpha=group["lr"])
        parts = group["flat"].split([each.numel() for each in group["params"]])
        for weight, part in zip(group["params"], parts, strict=True):
            weight.copy_(part.view_as(weight))


class Lookahead(torch.optim.Optimizer):
    """Wraps an optimizer. Every `period` steps, the weights and their slow copies meet halfway."""

    def __init__(self, inner, period):
        super().__init__(inner.param_groups, {"count": 0})
        self.inner, self.period = inner, period
        for group in self.param_groups:
            self.state.update({weight: {"slow": weight.detach().clone()} for weight in group["params"]})

    def step(self, closure=None):
        self.inner.param_groups = self.param_groups
        loss = self.inner.step(closure)
        for group in self.param_groups:
            group["count"] += 1
            for weight in group["params"] if group["count"] % self.period == 0 else ():
                weight.data.copy_(self.state[weight]["slow"].lerp_(weight.data, 0.5))
        return loss


class ScheduleFree(_Stepping):
    """Steps on a second sequence, of which the weights are the running mean."""

    def __init__(self, parameters, lr):
        super().__init__(parameters, {"lr": lr, "count": 0})

    def update(self, group):
        group["count"] += 1
        for weight in (each for each in group["params"] if each.grad is not None):
            ahead = self.state[weight].setdefault("ahead", weight.clone())
            weight.lerp_(ahead.sub_(weight.grad, alpha=group["lr"]), 1 / group["count"])
