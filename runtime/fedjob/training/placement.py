"""Kept state is loaded to the host. The tensors that were on a GPU then return to that of the rank that reads them."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import torch

Path = Sequence[Any]  # keys and positions


def find_off_host(state: Mapping[str, Any]) -> list[Path]:
    """Return the paths of the tensors to move back after loading.

    Excluded weights and the optimizers' moments are left out: they are copied to their parameters' devices anyway.
    """
    rest = {key: value for key, value in state.items() if key != "excluded"}
    rest["optimizers"] = [{"param_groups": each.get("param_groups")} for each in state["optimizers"]]
    return list(_off_host(rest, []))


def move_back(state: Any, paths: Sequence[Path], device: torch.device | str) -> Any:
    """Return a state with the tensors at these paths on a device."""
    for path in paths:
        state = _moved(state, path, device)
    return state


def _off_host(value: Any, path: list[Any]) -> Iterator[Path]:
    if isinstance(value, torch.Tensor) and not value.is_cpu:
        yield path
    elif isinstance(value, dict | list | tuple):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if isinstance(each, torch.Tensor | dict | list | tuple):
                yield from _off_host(each, [*path, key])


def _moved(value: Any, path: Path, device: torch.device | str) -> Any:
    if not path:
        return value.to(device)
    changed = list(value) if isinstance(value, tuple) else copy.copy(value)
    changed[path[0]] = _moved(value[path[0]], path[1:], device)
    return tuple(changed) if isinstance(value, tuple) else changed
