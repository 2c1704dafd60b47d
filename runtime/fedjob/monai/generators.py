"""The random number generators of a MONAI training: those of the process, and one in each random transform."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import torch
from monai.transforms import Randomizable, Transform
from torch.utils.data import DataLoader, Dataset, Sampler

from ..training import random_state

_HOLDERS = (DataLoader, Dataset, Sampler, Randomizable, Transform)


class Generators:
    """The generators of this process, and those in the loaders and the `iteration_update` of some engines."""

    def __init__(self, engines: list[Any]) -> None:
        self._loaders = [each.data_loader for each in engines]
        updates = [list(getattr(each._process_function, "__dict__", {}).values()) for each in engines]
        self._generators = list(dict.fromkeys(_find_generators([self._loaders, updates], {})))

    def read(self) -> dict[str, Any]:
        """Return their state, as tensors and plain values."""
        return {"process": random_state.read(), "data": [_read(each) for each in self._generators]}

    def write(self, state: Mapping[str, Any]) -> None:
        """Set their state. If the script has other transforms by now, these keep their own."""
        random_state.write(state["process"])
        saved = state["data"]
        if list(map(type, saved)) == [type(each.get_state()) for each in self._generators]:
            for generator, value in zip(self._generators, saved, strict=True):
                generator.set_state(value)
        for loader in self._loaders:
            if getattr(loader, "persistent_workers", False):
                loader._iterator = None  # the state of workers cannot be saved, but new ones get their seeds from ours


def _read(generator: Any) -> Any:
    if isinstance(generator, torch.Generator):
        return generator.get_state()
    kind, keys, *rest = generator.get_state()
    return kind, keys.tolist(), *rest


def _find_generators(value: Any, seen: dict[int, Any]) -> Iterator[Any]:
    """Yield the generators in a value, in an order that is the same in every process."""
    if isinstance(value, np.random.RandomState | torch.Generator):
        yield value
    if id(value) in seen or not isinstance(value, (list, tuple, *_HOLDERS)):
        return
    seen[id(value)] = value
    # A transform that was never seeded has its `R` from the class.
    parts = value if isinstance(value, list | tuple) else [getattr(value, "R", None), *vars(value).values()]
    for part in parts:
        yield from _find_generators(part, seen)
