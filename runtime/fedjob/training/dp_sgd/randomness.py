"""Constant numbers in place of torch's random ones, so that a record's gradient can be compared between batches."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode

from .records import list_operands

aten = torch.ops.aten
_CONSTANT = 0.5  # a possible value of both the uniform and the normal distribution
_NEW = (aten.rand, aten.randn)
_NEW_LIKE = (aten.rand_like, aten.randn_like)


class ConstantRandomness(TorchDispatchMode):
    """Keeps every unit in dropout and makes added noise constant. Notes what `Observation` says of the operations.

    Other random operations run as they are: the experiment then compares only batches of the same shapes.
    """

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.shapes: list[tuple[int, ...]] = []
        self.draws_tensors = False
        self.sorts = False
        self.has_16_bits = False

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        kwargs = kwargs or {}
        is_random = torch.Tag.nondeterministic_seeded in func.tags
        result = _replace(func, args, kwargs) if is_random else None
        if result is None:
            result = func(*args, **kwargs)
            self.draws_tensors |= is_random and any(each.numel() > 1 for each in list_operands([result]))

        self.sorts |= func.overloadpacket is aten.sort
        for each in list_operands([result]):
            self.shapes.append(() if each.is_nested else tuple(each.shape))
            self.has_16_bits |= each.is_floating_point() and each.element_size() < 4
        return result


def _replace(func: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Return a result of a random operation that is the same for every element, or None to let it run.

    A single number is left alone: it may choose a branch of the script, which the probe is to take too.
    """
    operation = func.overloadpacket
    names = [argument.name for argument in func._schema.arguments]
    named = dict(zip(names, args, strict=False)) | dict(kwargs)
    options = {name: value for name, value in kwargs.items() if name not in ("generator", "names")}

    if "dropout_p" in names:  # the kernels of attention
        return func(**(named | {"dropout_p": 0.0}))
    if operation in _NEW:
        if torch.Size(named["size"]).numel() == 1:
            return None
        return aten.full(named["size"], _CONSTANT, **options)

    target = args[0] if args else None
    if not isinstance(target, torch.Tensor) or target.numel() == 1:
        return None
    if operation in _NEW_LIKE:
        return aten.full_like(target, _CONSTANT, **options)
    if operation is aten.normal_:
        return target.fill_(named.get("mean", 0) + _CONSTANT * named.get("std", 1))
    if operation is aten.uniform_:
        return target.fill_((named.get("from", 0) + named.get("to", 1)) / 2)
    if func is aten.bernoulli_.float:  # dropout and stochastic depth
        return target.fill_(1)
    return None
