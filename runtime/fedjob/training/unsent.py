"""Tensors that a trainer's optimizers train outside its model, where the exchange does not find them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import torch

from ..client.weights.frozen import checksum, is_dense, tensors
from ..client.weights.module_watch import ModuleWatch
from .held_tensors import find_mirrors
from .optimizer_copy import parameters_of, unwrapped


class UnsentTensors:
    """The tensors of a round's optimizers that are not in the module's state, as they were before its first step."""

    def __init__(self, module: Any, optimizers: Iterable[Any]) -> None:
        self._module = module
        self._before = {each: checksum(each) for optimizer in optimizers for each in self._outside(optimizer)}

    def report(self, trainer: Any, optimizers: Iterable[Any], watch: ModuleWatch) -> None:
        """Report the tensors that an optimizer has changed, unless the job excludes them."""
        for optimizer in optimizers:
            changed = [each for each in self._outside(optimizer) if self._before.get(each) != checksum(each)]
            if not changed:
                continue
            # An optimizer may step on master weights, which it copies into the module.
            weights = {name: each for name, each in self._module.named_parameters() if is_dense(each)}
            masters = {mirror.path for mirror in find_mirrors({(at,): t for at, t in enumerate(changed)}, weights)}
            known = self._names(trainer)
            names = [
                known.get(id(each), f"a tensor of shape {list(each.shape)}")
                for at, each in enumerate(changed)
                if (at,) not in masters
            ]
            kind = type(unwrapped(optimizer)).__name__
            what = f"the optimizer {kind} trains tensors that are not in the model's state dict"
            watch.report_changed(what, list(filter(watch.chosen, names)))

    def _outside(self, optimizer: Any) -> list[torch.Tensor]:
        own = {*self._module.parameters()}
        others = [each for each in parameters_of(optimizer) if each not in own and is_dense(each)]
        if not others:
            return []
        memory = {each.untyped_storage().data_ptr() for each in tensors(self._module).values() if is_dense(each)}
        return [each for each in others if each.untyped_storage().data_ptr() not in memory]

    def _names(self, trainer: Any) -> dict[int, str]:
        """Return names for the tensors in the attributes of the trainer and the model's layers, such as `loss.scale`."""
        found: dict[int, str] = {}
        for prefix, owner in (("", trainer), *self._module.named_modules()):
            for attribute, value in vars(owner).items():
                name = f"{prefix}.{attribute}".lstrip(".")
                if isinstance(value, torch.nn.Module):
                    found |= {id(each): inner for inner, each in value.named_parameters(name)}
                elif torch.is_tensor(value):
                    found[id(value)] = name
        return found
