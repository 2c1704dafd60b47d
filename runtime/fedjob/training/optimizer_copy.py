"""Copies of an optimizer with all its attributes. `copy.deepcopy` keeps only its state and parameter groups."""

from __future__ import annotations

import copy
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

import torch

from .held_tensors import OWN_PREFIX, local, tensors_of, walk


def unwrapped(optimizer: Any) -> Any:
    """Return the script's optimizer inside the wrappers of accelerate and Lightning."""
    while {"AcceleratedOptimizer", "LightningOptimizer"} & {kind.__name__ for kind in type(optimizer).__mro__}:
        optimizer = optimizer.optimizer
    return optimizer


def parameters_of(optimizer: Any) -> list[torch.Tensor]:
    """Return the tensors in an optimizer's parameter groups."""
    return [each for group in optimizer.param_groups for each in group["params"]]


def make_twin(optimizer: Any, weights: Mapping[str, torch.Tensor], stand_ins: Mapping[str, torch.Tensor]) -> Any:
    """Return an independent optimizer without hooks, which trains stand-ins in place of the weights."""
    originals = _optimizers_in(optimizer, weights)
    replaced: dict[int, Any] = {id(weights[name]): each for name, each in stand_ins.items()}
    replaced |= {id(each): object.__new__(type(each)) for each in originals}
    replaced |= _detached(optimizer, weights)
    for name, stand_in in stand_ins.items():
        if stand_in.requires_grad:  # an optimizer may keep state in attributes of the weights
            vars(stand_in).update(copy.deepcopy(vars(weights[name]), replaced))
    for each in originals:
        hooks: dict[str, Any] = {name: OrderedDict() for name in vars(each) if name.endswith("_hooks")}
        vars(replaced[id(each)]).update(copy.deepcopy(_attributes(each), replaced), **hooks)
    return replaced[id(optimizer)]


class InitialState:
    """The attributes of an optimizer, and of those that it wraps, before its first step.

    may_hold_weights: whether they include an array that is not all zeros, or any array while the weights are.
    """

    def __init__(self, optimizer: Any, weights: Mapping[str, torch.Tensor]) -> None:
        arrays = [local(each) for each in tensors_of(optimizer, weights).values() if each.dim()]
        all_zero = bool(arrays) and not any(local(each).any() for each in weights.values())
        self.may_hold_weights = all_zero or any(each.any() for each in arrays)
        self._optimizers = _optimizers_in(optimizer, weights)
        memory = {_address(each) for each in weights.values()}
        self._shared = [*weights.values(), *parameters_of(optimizer), *self._optimizers]
        for _, each in walk(optimizer, weights):
            if isinstance(each, torch.nn.Module) or (torch.is_tensor(each) and _address(each) in memory):
                self._shared.append(each)
        self._attributes = self._copy([_attributes(each) for each in self._optimizers], _detached(optimizer, weights))

    def restore(self) -> None:
        """Make the optimizer as it was. It keeps its hooks, and the parameter groups that it has got since."""
        optimizer = self._optimizers[0]
        groups = list(optimizer.param_groups)
        for each, attributes in zip(self._optimizers, self._copy(self._attributes, {}), strict=True):
            for name in _attributes(each).keys() - attributes.keys():
                delattr(each, name)
            vars(each).update(attributes)
        for group in groups[len(optimizer.param_groups) :]:
            optimizer.add_param_group(group)

    def _copy(self, attributes: list[dict[str, Any]], replaced: dict[int, Any]) -> list[dict[str, Any]]:
        replaced |= {id(each): each for each in self._shared}
        return [{name: _copy_or_share(value, replaced) for name, value in each.items()} for each in attributes]


def _optimizers_in(optimizer: Any, weights: Mapping[str, torch.Tensor]) -> list[Any]:
    """Return an optimizer and those that it wraps."""
    found = {id(each): each for _, each in walk(optimizer, weights) if isinstance(each, torch.optim.Optimizer)}
    return list(({id(optimizer): optimizer} | found).values())


def _attributes(optimizer: Any) -> dict[str, Any]:
    """Return an optimizer's attributes, except for those with which schedulers and trainers watch its steps."""
    return {
        name: value
        for name, value in vars(optimizer).items()
        if name not in ("step", "_opt_called") and not name.endswith("_hooks") and not name.startswith(OWN_PREFIX)
    }


def _detached(optimizer: Any, weights: Mapping[str, torch.Tensor]) -> dict[int, Any]:
    """Return copies of the held tensors that `deepcopy` rejects, such as a `weight.clone()`, by their ids."""
    held = (each for _, each in walk(optimizer, weights) if torch.is_tensor(each))
    return {id(each): each.detach().clone() for each in held if not each.is_leaf}


def _copy_or_share(value: Any, replaced: dict[int, Any]) -> Any:
    try:
        return copy.deepcopy(value, replaced)
    except TypeError, RuntimeError:  # a lock, a stream or a process group
        return value


def _address(tensor: torch.Tensor) -> int:
    part = local(tensor.detach())
    return int(part.untyped_storage().data_ptr()) if type(part) is torch.Tensor and not part.is_sparse else id(tensor)
