"""Federated training with a `SupervisedTrainer` of MONAI, such as a bundle's. Scripts use it through `fedjob.patch`.

    fedjob.patch(trainer, local_epochs=1)
    while fedjob.is_running():
        trainer.run()

Optimizer, schedules, random numbers and counters continue from round to round, also in a new process: with a single
site, the model has the same bytes as after one long `run`.
"""

from __future__ import annotations

from typing import Any

from monai.engines import SupervisedTrainer
from monai.handlers import SmartCacheHandler
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import SequentialSampler

from ..api.config import read_ranks
from ..training.examples import length
from . import handlers
from .tasks import Tasks


def patch(trainer: Any, *, fresh_optimizer: bool = False, local_epochs: float | None = None) -> None:
    """Let a trainer take part in the job; see `fedjob.patch`."""
    if not isinstance(trainer, SupervisedTrainer):
        raise TypeError(
            f"patch(): of MONAI's engines, only SupervisedTrainer is supported, got {type(trainer).__name__}; "
            "write the loop with fedjob.receive and fedjob.send"
        )
    if local_epochs is not None:
        if not isinstance(local_epochs, int | float) or local_epochs < 1 or local_epochs % 1:
            raise ValueError(f"patch(): local_epochs is {local_epochs!r}, expected a whole number of at least 1")
        trainer.state.max_epochs = int(local_epochs)
    if isinstance(getattr(trainer.run, "__self__", None), Tasks):
        return
    _check_data(trainer)
    _check_network(trainer)
    _check_schedule(trainer)
    trainer.run = Tasks(trainer, fresh_optimizer).run


def _check_data(trainer: Any) -> None:
    """Raise ValueError if every round would read the same part of the data, because each starts a new pass."""
    batches = length(trainer.data_loader)
    if batches is None:
        raise ValueError("patch(): the training data has no length; use a dataset with one, such as PatchDataset")
    is_in_order = isinstance(getattr(trainer.data_loader, "sampler", None), SequentialSampler)
    if is_in_order and trainer.state.max_epochs * trainer.state.epoch_length < batches:
        raise ValueError(
            "patch(): with this epoch_length, every round would read only the first batches; set shuffle=True"
        )
    if handlers.find(trainer, SmartCacheHandler):
        raise ValueError(
            "patch(): SmartCacheHandler would return to the first cases in every round; remove it, and use "
            "CacheDataset with a cache_rate, or PersistentDataset"
        )


def _check_network(trainer: Any) -> None:
    """Raise ValueError unless all processes and evaluators use the weights that the site exchanges."""
    processes = read_ranks().world_size
    if processes > 1 and not any(isinstance(each, DistributedDataParallel) for each in trainer.network.modules()):
        raise ValueError(
            f"patch(): the job starts {processes} processes at this site, but the network is not a "
            "DistributedDataParallel; add the bundle's multi_gpu_train configuration, or unset processesPerNode"
        )
    for evaluator in handlers.find_evaluators(trainer):
        scored = set(evaluator.network.parameters()) if hasattr(evaluator, "network") else set()
        if scored.isdisjoint(trainer.network.parameters()):
            raise ValueError(
                "patch(): the evaluator of a ValidationHandler has another network than the trainer, so it would not "
                "score the global model; give both the same network"
            )


def _check_schedule(trainer: Any) -> None:
    """Raise ValueError if the optimizer has a scheduler that no handler holds."""
    has_scheduler = any("initial_lr" in group for group in trainer.optimizer.param_groups)
    if has_scheduler and not handlers.find_schedulers(trainer):
        raise ValueError(
            "patch(): no handler holds the optimizer's learning rate scheduler, so it could not continue after a "
            "restart; attach it with LrScheduleHandler before fedjob.patch"
        )
