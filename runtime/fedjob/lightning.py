"""Federated training with a `Trainer` of Lightning: one more call, and a loop around `fit`.

    import fedjob.lightning

    fedjob.lightning.patch(trainer)
    while fedjob.is_running():
        trainer.validate(model, data)   # optional: evaluates the global model
        trainer.fit(model, data)

`max_epochs`, `max_steps` or `max_time` of the trainer is what one round trains. Optimizers, schedules, callbacks, data
and counters continue from round to round, also in a new process: with a single site, the model has the same bytes as
after one long `fit`. Works with `lightning` and `pytorch_lightning`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .api.config import read_ranks
from .client import *  # noqa: F403  # so that `import fedjob.lightning as flare` has the whole API
from .client import __all__ as _api
from .tracking import MLflowWriter, SummaryWriter
from .training.lightning import callbacks as _callbacks
from .training.lightning.classes import is_a
from .training.lightning.tasks import Tasks

__all__ = [*_api, "ScalarLogger", "logger", "patch"]

_REFUSED = {
    "FSDPStrategy": "it flattens the parameters, so they cannot be exchanged by name",
    "DeepSpeedStrategy": "its engine has its own copy of the weights, which the global model would not replace",
}


def patch(trainer: Any, *, fresh_optimizer: bool = False) -> None:
    """Let a Lightning trainer take part in the job. Call it once, before the first `is_running`.

    fresh_optimizer: start each round without the optimizers' state, such as momentum. The learning rate schedule
    continues.
    Raises ValueError for a trainer that cannot train round by round, with the reason.
    """
    if isinstance(getattr(trainer.fit, "__self__", None), Tasks):
        return
    _check(trainer)
    tasks = Tasks(trainer, fresh_optimizer)
    trainer.fit, trainer.validate, trainer.test, trainer.predict = tasks.fit, tasks.validate, tasks.test, tasks.predict


class ScalarLogger:
    """A logger for `Trainer(logger=…)`: records every scalar that the module logs, at validation too.

    Without it, a patched trainer records those of the training steps. It has the methods of Lightning's loggers, not
    their class, because `lightning` and `pytorch_lightning` differ in it.
    """

    name = version = ""
    root_dir = log_dir = save_dir = None
    group_separator = "/"
    _logs_to_job = True

    def __init__(self) -> None:
        self.experiment = SummaryWriter()

    def log_metrics(self, metrics: Mapping[str, float], step: int | None = None) -> None:
        """Record scalars. The epoch, which the trainer adds, is not one of the module's."""
        MLflowWriter().log_metrics({name: value for name, value in metrics.items() if name != "epoch"}, step)

    def log_hyperparams(self, *_: Any, **__: Any) -> None:
        """Do nothing: only scalars are recorded."""

    log_graph = save = finalize = after_save_checkpoint = log_hyperparams


logger = ScalarLogger  # for scripts written for NVFLARE


def _check(trainer: Any) -> None:
    has_timer = any(is_a(each, "Timer") and each.time_remaining() is not None for each in trainer.callbacks)
    if trainer.max_epochs in (None, -1) and trainer.max_steps == -1 and not has_timer:
        raise ValueError("set Trainer(max_epochs=…), max_steps or max_time: what one round trains")
    _callbacks.check(trainer.callbacks)
    for strategy, why in _REFUSED.items():
        if is_a(trainer.strategy, strategy):
            raise ValueError(f"fedjob cannot train with {strategy}: {why}; use ModelParallelStrategy with fully_shard")
    for kind in ("tensor", "pipeline", "expert"):  # of NeMo's MegatronStrategy
        if getattr(trainer.strategy, name := f"{kind}_model_parallel_size", 1) not in (None, 1):
            raise ValueError(
                f"fedjob cannot train with {type(trainer.strategy).__name__}({name}=…): each process holds another "
                "part of the model under the same names; set it to 1"
            )
    if trainer.world_size != (started := read_ranks().world_size):
        raise ValueError(
            f"the trainer uses {trainer.world_size} processes, but the job starts {started} at this site; set "
            f"spec.trainer.processesPerNode to {trainer.world_size}"
        )
