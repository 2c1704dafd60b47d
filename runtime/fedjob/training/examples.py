"""The weight of a site: the examples that a round has read, each place in an epoch counted once."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping, Set, Sized
from itertools import islice
from typing import Any

import torch
import torch.distributed as dist
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset

from . import random_state


class Examples:
    """The count of one process in one round."""

    def __init__(self) -> None:
        self.batches = 0
        self._loaders: list[Any] = []
        self._sizes: dict[int, dict[int, int]] = {}  # number of the loader -> place in the epoch -> examples

    def add(self, loaders: Any, batch: Any, place: int) -> None:
        """Count a batch. loaders: one, or several in lists and dicts."""
        self.batches += 1
        pairs = list(_pairs(loaders, batch))
        self._loaders = [loader for loader, _ in pairs]
        for number, (_, part) in enumerate(pairs):
            self._sizes.setdefault(number, {})[place] = _rows(part)

    def read(self) -> list[tuple[int, int, int | None, bool]]:
        """Return, for each loader: its data set, its examples, their bound, and whether the ranks share these."""
        found, data = [], [id(getattr(each, "dataset", each)) for each in self._loaders]
        for number, loader in enumerate(self._loaders):
            shared = isinstance(getattr(loader, "sampler", None), DistributedSampler)
            bound = length(getattr(loader, "dataset", None))
            found.append((data.index(data[number]), _count(loader, self._sizes[number]), bound, shared))
        return found


def gather_ranks(value: Any) -> list[Any]:
    """Return the value of each rank."""
    if not dist.is_initialized() or dist.get_world_size() == 1:
        return [value]
    found: list[Any] = [None] * dist.get_world_size()
    dist.all_gather_object(found, value)
    return found


def total(ranks: list[list[tuple[int, int, int | None, bool]]]) -> int:
    """Return the examples of a site from what its ranks have read. Repeats and padding do not count."""
    counts: dict[tuple[int, int], int] = {}
    for rank, loaders in enumerate(ranks):
        for data, count, bound, shared in loaders:
            key = (data, 0 if shared else rank)
            counts[key] = counts.get(key, 0) + count
            counts[key] = counts[key] if bound is None else min(counts[key], bound)
    return max(sum(counts.values()), 1)


def _count(loader: Any, rows: Mapping[int, int]) -> int:
    """Return the examples in some batches. Their shapes tell least: a first dimension may be time, or nodes.

    rows: the first dimension of each batch, by the batch's place in the epoch.
    """
    if not isinstance(loader, DataLoader) or isinstance(loader.dataset, IterableDataset):
        return _count_streamed(getattr(loader, "batch_size", None), rows)
    batches = length(loader)
    places = {place % batches for place in rows} if batches else set(rows)  # a shorter loader may be cycled
    if loader.batch_size is not None:
        return _count_fixed_batches(loader.batch_size, length(loader.sampler), places)
    sampled = _count_sampled_batches(loader, places)
    return sum(rows.values()) if sampled is None else sampled


def _count_streamed(batch_size: int | None, rows: Mapping[int, int]) -> int:
    """Return the examples in some batches of a loader that has no sampler to ask."""
    if not batch_size:
        return sum(rows.values())
    first_dimension_is_examples = max(rows.values()) == batch_size or len(rows) == 1
    if first_dimension_is_examples:
        return sum(min(each, batch_size) for each in rows.values())
    return batch_size * len(rows)


def _count_fixed_batches(batch_size: int, epoch_size: int | None, places: Set[int]) -> int:
    """Return the examples in the batches at some places of an epoch. Only the epoch's last batch may be smaller."""
    if epoch_size is None:
        return batch_size * len(places)
    return sum(min(batch_size, epoch_size - place * batch_size) for place in places)


def _count_sampled_batches(loader: DataLoader[Any], places: Set[int]) -> int | None:
    """Return the examples that a copy of the loader's sampler draws at some places; None if it cannot be copied."""
    sampler = loader.sampler if loader.batch_sampler is None else loader.batch_sampler
    with random_state.preserved():
        try:
            sampler = copy.deepcopy(sampler, {id(loader.dataset): loader.dataset})  # it may count its epochs
        except TypeError, RuntimeError:
            return None
        sizes = [length(each) or 1 for each in islice(sampler, max(places) + 1)]
    return sum(size for place, size in enumerate(sizes) if place in places)


def length(value: Any) -> int | None:
    """Return the length of a loader, sampler or data set, None if it has none."""
    try:
        return len(value) if isinstance(value, Sized) else None
    except TypeError, NotImplementedError:
        return None


def _pairs(loaders: Any, batch: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each loader with its part of a batch, or with the whole if a hook has rearranged it."""
    if isinstance(loaders, Mapping):
        for name, each in loaders.items():
            yield from _pairs(each, batch.get(name, batch) if isinstance(batch, Mapping) else batch)
    elif isinstance(loaders, list | tuple):
        fits = isinstance(batch, list | tuple) and len(batch) == len(loaders)
        for at, each in enumerate(loaders):
            yield from _pairs(each, batch[at] if fits else batch)
    else:
        yield loaders, batch


def _rows(batch: Any) -> int:
    """Return the first dimension of the first tensor in a batch."""
    if isinstance(batch, torch.Tensor) or hasattr(batch, "shape"):
        return int(batch.shape[0]) if len(batch.shape) else 1
    if isinstance(batch, list | tuple) and batch and isinstance(batch[0], str):
        return len(batch)
    if isinstance(batch, Mapping | list | tuple) and batch:
        return _rows(next(iter(batch.values() if isinstance(batch, Mapping) else batch)))
    return 0 if batch is None else 1
