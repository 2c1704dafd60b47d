"""What `fedjob.private` accepts. The first check holds in every job, so that a plain run tests the script."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sized
from typing import Any

import torch
from torch.utils.data import DataLoader, IterableDataset, Sampler

from ...api.config import Noise

_LOADER_OPTIONS = ("collate_fn", "num_workers", "pin_memory", "prefetch_factor", "worker_init_fn")
_SAMPLES = "fedjob draws the batches itself, because epsilon depends on the chance of each record to be in one"


def check(
    model: Any,
    optimizer: Any,
    dataset: Any,
    loss_reduction: str,
    batch_size: int | None,
    micro_batches: int,
    options: Mapping[str, Any],
) -> None:
    """Raise TypeError or ValueError for an invalid argument."""
    if not isinstance(model, torch.nn.Module):
        raise TypeError(f"private(): model is a {type(model).__name__}, expected a torch.nn.Module")
    if not isinstance(optimizer, torch.optim.Optimizer):
        raise TypeError(f"private(): optimizer is a {type(optimizer).__name__}, expected a torch.optim.Optimizer")
    if loss_reduction not in ("mean", "sum"):
        raise ValueError(f"private(): loss_reduction is {loss_reduction!r}, expected 'mean' or 'sum'")
    for name, value in (("batch_size", 1 if batch_size is None else batch_size), ("micro_batches", micro_batches)):
        if type(value) is not int or value < 1:
            raise ValueError(f"private(): {name} is {value!r}, expected an integer above 0")
    for name in options:
        if name not in _LOADER_OPTIONS:
            raise TypeError(
                f"private() has no option {name}: {_SAMPLES}; its loader takes {', '.join(_LOADER_OPTIONS)}"
            )
    _check_dataset(dataset)


def _check_dataset(dataset: Any) -> None:
    kind = type(dataset).__name__
    if isinstance(dataset, DataLoader | Sampler):
        raise TypeError(f"private(): dataset is a {kind}, expected the data set itself: {_SAMPLES}")
    if isinstance(dataset, IterableDataset | Iterator) or not isinstance(dataset, Sized):
        raise TypeError(f"private(): dataset is a {kind}, expected one with a length and an index: {_SAMPLES}")
    if isinstance(dataset, tuple) and all(hasattr(each, "shape") for each in dataset):
        raise TypeError("private(): dataset is a tuple of tensors, expected records; pass TensorDataset(*tensors)")
    if not len(dataset):
        raise ValueError("private(): dataset is empty, expected at least one record")


def check_job(noise: Noise, world_size: int, batch_size: int | None) -> None:
    """Raise ValueError if the script cannot train as a job with the unit Record says."""
    if world_size > 1:
        raise ValueError(
            f"private(): the site trains with {world_size} processes, expected 1 with the unit Record; set "
            "spec.trainer.processesPerNode to 1 and use one node"
        )
    if batch_size is not None and min(batch_size, noise.examples) != noise.batch_size:
        raise ValueError(
            f"private(): batch_size is {batch_size}, but epsilon is computed for {noise.batch_size}; omit it, or set "
            "spec.privacy.differential.batchSize"
        )
