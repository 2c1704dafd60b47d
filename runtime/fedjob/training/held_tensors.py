"""The tensors that an optimizer or a callback holds, wherever it keeps them, and which of them equal weights."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import torch

Path = tuple[Any, ...]  # attributes, keys and positions; a weight that is a key appears as its name
OWN_PREFIX = "_fedjob"  # of the attributes that fedjob adds to a script's objects
_FIRST_ELEMENTS = 16  # compared before the whole tensors are


@dataclass(frozen=True)
class Mirror:
    """A copy of a weight in a held tensor. offset: of its first element, if the tensor joins several weights."""

    path: Path
    weight: str
    offset: int | None = None


def walk(owner: Any, weights: Mapping[str, torch.Tensor]) -> Iterator[tuple[Path, Any]]:
    """Yield an object and everything in its containers, modules and optimizers, except for the weights themselves."""
    names = {id(weight): name for name, weight in weights.items()}
    pending: list[tuple[Path, Any, frozenset[int]]] = [((), owner, frozenset())]
    while pending:
        path, value, parents = pending.pop()
        if id(value) not in names:
            yield path, value
        parents |= {id(value)}
        for key, part in _parts(value, is_owner=not path):
            if isinstance(part, str | int | float | None) or id(part) in parents:
                continue
            name = names.get(id(key) if torch.is_tensor(key) else key, key)
            pending.append(((*path, name), part, parents))


def tensors_of(owner: Any, weights: Mapping[str, torch.Tensor]) -> dict[Path, torch.Tensor]:
    """Return the floating-point tensors that an object holds besides the weights."""
    return {path: each for path, each in walk(owner, weights) if torch.is_tensor(each) and each.is_floating_point()}


def find_mirrors(held: Mapping[Path, torch.Tensor], weights: Mapping[str, torch.Tensor]) -> list[Mirror]:
    """Return the held tensors that equal one weight, or several end to end, up to shape and dtype."""
    by_size = defaultdict(list)
    for name, weight in weights.items():
        by_size[weight.numel()].append(name)

    found = []
    for path, tensor in held.items():
        whole = next((name for name in by_size[tensor.numel()] if is_copy(tensor, weights[name])), None)
        if whole is not None:
            found.append(Mirror(path, whole))
        elif tensor.dim() == 1 and tensor.is_contiguous():
            found += _find_joined(path, tensor, weights)
    return found


def is_copy(tensor: torch.Tensor, weight: torch.Tensor) -> bool:
    """Return whether two tensors have the same elements in the less precise of their dtypes."""
    if tensor.numel() != weight.numel() or tensor.layout != torch.strided:
        return False
    dtype = min(tensor.dtype, weight.dtype, key=lambda each: each.itemsize)
    for part in (slice(_FIRST_ELEMENTS), slice(None)):
        one, other = (each.detach().reshape(-1)[part].to(weight.device, dtype) for each in (tensor, weight))
        if not torch.equal(one, other):
            return False
    return True


def local(tensor: Any) -> Any:
    """Return this rank's part of a sharded tensor, and any other as it is."""
    return tensor.to_local() if hasattr(tensor, "to_local") else tensor


def _find_joined(path: Path, flat: torch.Tensor, weights: Mapping[str, torch.Tensor]) -> list[Mirror]:
    found, offset = [], 0
    while offset < len(flat):
        for name, weight in weights.items():
            if weight.numel() and is_copy(flat[offset : offset + weight.numel()], weight):
                found.append(Mirror(path, name, offset))
                offset += weight.numel()
                break
        else:
            break
    return found


def _parts(value: Any, is_owner: bool) -> Iterable[tuple[Any, Any]]:
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, list | tuple | deque):
        return enumerate(value)
    # Other objects are left out: through a trainer or a data set, the walk would reach everything.
    has_state = isinstance(value, torch.nn.Parameter) or hasattr(type(value), "state_dict")
    if not (is_owner or has_state):
        return ()
    return [(name, part) for name, part in getattr(value, "__dict__", {}).items() if not name.startswith(OWN_PREFIX)]
