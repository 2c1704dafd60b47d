"""SCAFFOLD for PyTorch on the workflow FedAvg, and the client API for a script that uses it.

    import fedjob.nvflare.scaffold as flare

Karimireddy, Kale, Mohri, Reddi, Stich, Suresh: SCAFFOLD: Stochastic Controlled Averaging for Federated Learning,
ICML 2020, Algorithm 1 with option II.

The script reads the server's control variate c from `meta`, and puts the change of its own, c_i, there. What travels
is c_i itself, as `optimizer_params`, whose mean is c. That is the paper's c if every site takes part in every round.
Unlike a sum of changes at the server, it stays the mean of the c_i when a restart resets one of them.

The workflow SCAFFOLD, with `FLModel.correction`, replaces this module, and holds with absent sites and filters too.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import torch

from .. import client as api
from ..client import *  # noqa: F403  # the whole API, but for `receive` and `send`
from ..client import __all__ as _api
from ..telemetry.warnings import OPTIMIZER_RESET
from . import AlgorithmConstants

__all__ = [*_api, "PTScaffoldHelper", "get_lr_values"]

Controls = dict[str, torch.Tensor]  # name of a parameter -> tensor of its shape

_own: Controls = {}  # c_i of the tensors that the job exchanges: the sum of the changes that the script has sent


def receive(timeout: float | None = None, *, into: Any = None) -> api.FLModel | None:  # type: ignore[no-redef]
    """Return the global model, as `fedjob.receive` does, with c in its `meta`: zeros in the first round."""
    model = api.receive(timeout, into=into)
    if model is not None and model.meta is not None:
        if not _own:
            _own.update(_zeros(model.params))
            _warn_after_restart()
        model.meta[AlgorithmConstants.SCAFFOLD_CTRL_GLOBAL] = model.optimizer_params or _zeros(model.params)
    return model


def send(model: api.FLModel, clear_cache: bool | None = None) -> api.Receipt:  # type: ignore[no-redef]
    """Send a result, as `fedjob.send` does, with c_i. Raises ValueError if it has `optimizer_params` of its own."""
    if model.optimizer_params is not None:
        raise ValueError("send(model): the control variates of SCAFFOLD travel as optimizer_params; omit these")
    meta = dict(model.meta or {})
    for name, change in meta.pop(AlgorithmConstants.SCAFFOLD_CTRL_DIFF, {}).items():
        # A control variate is a gradient: that of an excluded tensor must stay at the site too.
        if name in _own:
            _own[name] += torch.as_tensor(change, device="cpu")
    return api.send(replace(model, meta=meta, optimizer_params=_own), clear_cache)


def get_lr_values(optimizer: torch.optim.Optimizer) -> list[float]:
    """Return the current learning rate of each group of parameters."""
    return [each["lr"] for each in optimizer.param_groups]


class PTScaffoldHelper:
    """A site's steps of Algorithm 1, in the order of their calls. The names are those that scripts use."""

    def init(self, model: torch.nn.Module) -> None:
        """Set c and c_i to zero. Call it once, when the model is on its device."""
        self._c_i = {name: torch.zeros_like(y) for name, y in model.named_parameters() if y.requires_grad}
        self._c = dict(self._c_i)
        self._change: Controls = {}
        self._steps = 0

    def load_global_controls(self, weights: Mapping[str, torch.Tensor]) -> None:
        """Take the received c. A parameter that the job does not exchange gets no correction."""
        self._c = {name: weights.get(name, c_i).to(c_i) for name, c_i in self._c_i.items()}

    def get_params(self) -> tuple[Controls, Controls]:
        """Begin a round; return c and c_i."""
        self._steps = 0
        return self._c, self._c_i

    def model_update(
        self, model: torch.nn.Module, curr_lr: float, c_global_para: Controls, c_local_para: Controls
    ) -> None:
        """Correct the step that the optimizer has taken: y ← y - η (c - c_i)."""
        for name, c_i in c_local_para.items():
            model.get_parameter(name).detach().sub_(c_global_para[name] - c_i, alpha=curr_lr)
        self._steps += 1

    def terms_update(
        self,
        model: torch.nn.Module,
        curr_lr: float,
        c_global_para: Controls,
        c_local_para: Controls,
        model_global: torch.nn.Module,
    ) -> None:
        """End a round of K steps: c_i ← c_i - c + (x - y) / (K η). Raises ValueError if K η is 0."""
        if self._steps * curr_lr == 0:
            found = f"{self._steps} calls of model_update() and curr_lr {curr_lr}"
            raise ValueError(f"terms_update(): {found}, expected both above 0")
        x, y = model_global.state_dict(), model.state_dict()
        self._change = {
            name: (x[name].to(c) - y[name]) / (self._steps * curr_lr) - c for name, c in c_global_para.items()
        }
        self._c_i = {name: c_i + self._change[name] for name, c_i in c_local_para.items()}

    def get_delta_controls(self) -> Controls:
        """Return the last change of c_i, for `meta`."""
        return self._change


def _warn_after_restart() -> None:
    client = api.joined()
    if client._require_task().counted and client.get_task_name() == "train":
        client.warn(OPTIMIZER_RESET, "a restart has reset the site's control variate; the workflow SCAFFOLD keeps it")


def _zeros(params: Mapping[str, torch.Tensor]) -> Controls:
    return {name: torch.zeros_like(x, device="cpu") for name, x in params.items() if x.is_floating_point()}
