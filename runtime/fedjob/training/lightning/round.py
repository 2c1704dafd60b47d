"""One round of training: the part of one long `fit` that begins where the last round ended, also within an epoch."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ...model import FLModel
from .. import examples
from ..exchange import ModelExchange
from ..legacy import upgrade_lightning_state
from ..optimizer_state import Optimization
from ..patches import Patches, nothing
from ..swapped_weights import SwapWatch
from ..unsent import UnsentTensors
from . import callbacks, switches
from .classes import is_a, overrides, package_of
from .data_order import DataOrder, OpenData


@dataclass(frozen=True)
class Length:
    """What one round trains, in Lightning's terms: -1 is no limit."""

    epochs: int
    steps: int

    @classmethod
    def of(cls, trainer: Any) -> Length:
        """Return the limits of a trainer."""
        return cls(-1 if trainer.max_epochs is None else trainer.max_epochs, trainer.max_steps)


@dataclass
class Left:
    """What the last round of this process has left. hooked: the objects that saw its epoch start."""

    round: int
    data: OpenData
    hooked: list[weakref.ref[Any]]


class Round:
    """A `fit` from the point where the module has received the global model.

    start_from_global: undoes what hooks have written into the module; called before the first epoch.
    """

    def __init__(
        self, trainer: Any, exchange: ModelExchange, received: FLModel, length: Length, left: Left | None,
        unchanged: list[Any], start_from_global: Callable[[], None], fresh_optimizer: bool,
    ) -> None:  # fmt: skip
        self._trainer, self._loop, self._exchange, self._length = trainer, trainer.fit_loop, exchange, length
        self._start_from_global, self._fresh_optimizer = start_from_global, fresh_optimizer
        self.number, self._rounds = received.current_round or 0, received.total_rounds or 1
        self._saved = upgrade_lightning_state(exchange.state or {}, self.number, trainer.world_size)
        self._is_last = self.number >= self._rounds - 1
        left = left if left is not None and left.round == self._saved.get("round") else None
        self._hooked = [each() for each in left.hooked] if left else []
        ranks, rank = self._saved.get("data", ()), exchange.client.ranks.rank
        self._data = ranks[rank] if len(ranks) == trainer.world_size else {}
        self._order = DataOrder(trainer, self._data, left.data if left else None, unchanged)
        self._within_epoch = bool(self._data) and self._saved["within_epoch"]
        self._examples = examples.Examples()
        self._switches: dict[str, list[bool]] = dict(self._saved.get("switches", {}))  # -> as built, and now
        self._has_gradients = False
        self._state: dict[str, Any] = {}
        self.left: Left | None = None

    def steer(self, patches: Patches) -> None:
        """Put the round around the trainer's loops, until the end of `fit`."""
        trainer, loop = self._trainer, self._loop
        write_counters(trainer, self._saved)
        self._first_epoch, self._first_step = trainer.current_epoch, trainer.global_step
        self._set_limits(patches)
        switches.write(trainer.lightning_module, {name: now for name, (_, now) in self._switches.items()})
        callbacks.start_round(trainer, patches, self._is_last)
        if self._saved:
            patches.set(trainer, "num_sanity_val_steps", 0)
        patches.wrap(trainer.strategy, "setup_optimizers", self._make_optimizers)
        patches.wrap(trainer, "_run_stage", self._run)
        patches.wrap(loop, "setup_data", self._order.set_up)
        patches.wrap(loop, "on_advance_start", self._start_epoch)
        patches.wrap(loop, "on_advance_end", self._end_epoch)
        patches.wrap(loop.epoch_loop, "reset", lambda reset: None if self._within_epoch else reset())
        patches.wrap(loop.epoch_loop, "on_run_start", self._open_data)
        patches.wrap(loop.epoch_loop, "on_advance_end", self._end_batch)
        own = package_of(trainer).Callback()
        own.on_train_batch_end, own.on_after_backward = self._count_batch, self._count_gradients
        trainer.callbacks.insert(0, own)
        patches.callback(lambda: trainer.callbacks.remove(own))

    # ------------------------------------------------------------------------------------------------- the result

    @property
    def steps(self) -> int:
        """The steps of this round; 0 if it has not changed the model."""
        if not self._state:
            return 0
        trainer, steps = self._trainer, self._trainer.global_step - self._first_step
        if any(is_a(each, "_MockOptimizer") for each in trainer.optimizers):  # the module learns without one
            return self._examples.batches
        if trainer.lightning_module.automatic_optimization:
            return int(steps) if self._has_gradients else 0
        return int(steps) or (self._examples.batches if self._has_stepped else 0)

    def warn_of_losses(self) -> None:
        """Name what keeps this round's training, or the next global model, from taking effect."""
        trainer, client = self._trainer, self._exchange.client
        self._swaps.check()
        self._unsent.report(trainer, trainer.optimizers, client.module_watch)
        for message in self._optimization.find_risks():
            self._exchange.report_overwrite(message)

    def read(self) -> tuple[int, dict[str, Any]]:
        """Return the site's examples in this round, and the state for the next one."""
        trainer = self._trainer
        metrics = {name: value.detach().cpu() for name, value in trainer.callback_metrics.items()}
        more = {"round": self.number, "plan": self._plan, "metrics": metrics, "switches": self._switches}
        more["watched"] = self._swaps.read()
        state = {**self._state, **self._optimization.read(), **more, "precision": trainer.precision_plugin.state_dict()}
        return examples.total(state.pop("read")), state

    # ------------------------------------------------------------------------------------------ before the training

    def _set_limits(self, patches: Patches) -> None:
        """Let schedules see the length of the whole training: the rounds so far, and the rest at today's length."""
        loop, length = self._loop, self._length
        plan = self._saved.get("plan", {"rounds": 0, "epochs": -1, "steps": -1})
        epochs = self._first_epoch if plan["epochs"] < 0 else max(plan["epochs"], self._first_epoch)
        steps = self._first_step if plan["steps"] < 0 else plan["steps"]
        rest = max(self._rounds - plan["rounds"], 1)
        # Several optimizers may overshoot a round's last step; the next round is shorter by as much.
        self._last_step = max(min(steps, self._first_step) + length.steps, self._first_step + 1)
        patches.set(loop, "max_epochs", -1 if length.epochs < 0 else epochs + rest * length.epochs)
        whole = -1 if length.steps < 0 else max(steps + rest * length.steps, self._last_step if length.steps else 0)
        patches.set(loop.epoch_loop, "max_steps", whole)
        patches.set(loop, "min_epochs", loop.min_epochs and self._first_epoch + loop.min_epochs)
        patches.set(loop.epoch_loop, "min_steps", loop.min_steps and self._first_step + loop.min_steps)
        self._whole_epochs = loop.max_epochs
        self._plan = {
            "rounds": plan["rounds"] + 1,
            "epochs": -1 if length.epochs < 0 else epochs + length.epochs,
            "steps": -1 if length.steps < 0 else steps + length.steps,
            "batches": plan.get("batches"),
        }

    def _make_optimizers(self, setup_optimizers: Any, trainer: Any) -> None:
        """Let `configure_optimizers` see the start of the training, so that it builds the same in each round."""
        module = trainer.lightning_module
        write_counters(trainer, {})
        switches.write(module, {name: built for name, (built, _) in self._switches.items()})
        self._built = switches.read(module)
        with Patches() as patches:
            if trainer.reload_dataloaders_every_n_epochs and self._plan["batches"]:
                self._loop.setup_data()
                patches.set(self._loop, "max_batches", self._plan["batches"])
            setup_optimizers(trainer)
        switches.write(module, {name: now for name, (_, now) in self._switches.items()})
        write_counters(trainer, self._saved)
        schedulers = [each.scheduler for each in trainer.lr_scheduler_configs]
        self._optimization = Optimization(module, trainer.optimizers, schedulers, fresh=self._fresh_optimizer)

    def _run(self, run_stage: Any) -> Any:
        trainer = self._trainer
        self._loop.setup_data()
        self._plan["batches"] = self._plan["batches"] or self._loop.max_batches
        # Objects that are new within an epoch have missed its start. It may change the optimizer, so it comes first.
        hooked = [each for each in (*trainer.callbacks, trainer.lightning_module) if self._within_epoch]
        hooked = [each for each in hooked if overrides(each, "on_train_epoch_start")]
        self._missed = [
            each
            for each in hooked
            if not callbacks.follows_epochs(each) and not any(each is other for other in self._hooked)
            if each is trainer.lightning_module or not overrides(each, "state_dict")
        ]
        if not self._missed:
            self._restore_optimizers()
        return run_stage()

    def _restore_optimizers(self) -> None:
        if self._saved:
            for what in self._optimization.restore(self._saved):
                self._exchange.client.warn("OptimizerReset", what)
            self._trainer.precision_plugin.load_state_dict(self._saved["precision"])

    def _begin(self) -> None:
        """Make everything as the last round left it, now that the hooks for the start of a training have run."""
        trainer, module = self._trainer, self._trainer.lightning_module
        self._start_from_global()
        if self._missed:
            for each in self._missed:
                self._call_epoch_start(each)
            self._restore_optimizers()
        for each in filter(callbacks.follows_epochs, trainer.callbacks if self._within_epoch else ()):
            self._call_epoch_start(each)
        self._optimization.follow_weights()
        self._exchange.correct(trainer.optimizers)
        client = self._exchange.client
        self._unsent = UnsentTensors(module, trainer.optimizers)
        watched = callbacks.may_swap_weights(trainer.callbacks)
        self._swaps = SwapWatch(
            module, watched, self._saved.get("watched"), client.module_watch.chosen, self._exchange.report_overwrite
        )
        switches.write(module, {name: now for name, (_, now) in self._switches.items()})
        self._switched = switches.read(module)
        self._versions = [each._version for each in module.parameters()]
        trainer.callback_metrics.update(self._saved.get("metrics", {}))
        if self._data:
            self._order.write_random(self._data["end"])
        self._order.begun = True

    def _call_epoch_start(self, owner: Any) -> None:
        module = self._trainer.lightning_module
        with Patches() as patches:
            patches.set(module, "_current_fx_name", "on_train_epoch_start")  # for `log`
            owner.on_train_epoch_start(*(() if owner is module else (self._trainer, module)))

    # ------------------------------------------------------------------------------------------ during the training

    def _start_epoch(self, on_advance_start: Any) -> None:
        if not self._order.begun:
            self._begin()
        with Patches() as patches:
            if self._within_epoch:  # no hooks, and no new count
                calls = package_of(self._trainer).trainer.call
                for name in ("_call_callback_hooks", "_call_lightning_module_hook"):
                    patches.wrap(calls, name, _unless_epoch_start)
                for name in ("increment_ready", "increment_started"):
                    patches.set(self._loop.epoch_progress, name, nothing)
            on_advance_start()

    def _open_data(self, on_run_start: Any, fetcher: Any) -> None:
        continues, self._within_epoch = self._within_epoch, False
        if not continues:
            self._order.start_epoch(on_run_start, fetcher)
        elif not self._order.continue_epoch(on_run_start, fetcher):
            self._loop.epoch_loop.reset()
            self._order.start_epoch(iter, fetcher)

    def _count_gradients(self, *_: Any) -> None:
        self._has_gradients = True
        self._swaps.check()

    def _count_batch(self, trainer: Any, _: Any, __: Any, batch: Any, place: int) -> None:
        """Count the examples of a batch, and log what the module logs."""
        self._swaps.note_step()
        self._examples.add(trainer.train_dataloader, batch, place)
        every, logs = trainer.log_every_n_steps, any(hasattr(each, "_logs_to_job") for each in trainer.loggers)
        if every and trainer.global_step % every == 0 and not logs:
            for name, value in trainer.logged_metrics.items():
                self._exchange.client.log(name, value, step=trainer.global_step)

    def _has_its_steps(self) -> bool:
        return self._length.steps >= 0 and self._trainer.global_step >= self._last_step

    def _end_batch(self, on_advance_end: Any, *args: Any) -> None:
        on_advance_end(*args)
        if self._has_its_steps():
            raise StopIteration  # not `should_stop`, which would add a validation

    def _end_epoch(self, on_advance_end: Any) -> None:
        """End the epoch, unless the round ends within it. End the round after its last epoch or step."""
        trainer, loop = self._trainer, self._loop
        stopped = self._has_its_steps() or (trainer.should_stop and loop._can_stop_early)
        is_empty = loop.epoch_loop.batch_progress.current.ready == 0
        if stopped and not is_empty and not loop.epoch_loop._num_ready_batches_reached():
            self._end(within_epoch=True)
            if self._is_last:
                on_advance_end()  # as a `fit` does that ends here
            else:
                for each in trainer.checkpoint_callbacks:
                    if getattr(each, "monitor", None) in (None, *trainer.callback_metrics):
                        each.on_train_epoch_end(trainer, trainer.lightning_module)
            raise StopIteration
        on_advance_end()
        done = self._length.epochs >= 0 and trainer.current_epoch - self._first_epoch >= self._length.epochs
        if done and self._whole_epochs == trainer.current_epoch < loop.max_epochs:
            done = False  # StochasticWeightAveraging has added an epoch for the statistics of BatchNorm
        stopped = stopped or (trainer.should_stop and loop._can_stop_early)
        if done or stopped or is_empty or 0 <= loop.max_epochs <= trainer.current_epoch:
            self._end(within_epoch=False)
            raise StopIteration

    def _end(self, within_epoch: bool) -> None:
        """Read what the hooks for the end of a training may change."""
        trainer, module = self._trainer, self._trainer.lightning_module
        self._has_stepped = self._versions != [each._version for each in module.parameters()]
        for name, now in switches.read(module).items():
            if now != self._switched.get(name, now):
                self._switches[name] = [self._built.get(name, now), now]
        data, read = zip(*examples.gather_ranks((self._order.read(), self._examples.read())), strict=True)
        self._state = {
            "progress": [each.state_dict() for each in _counters(self._loop)],
            "logged_steps": self._loop.epoch_loop._batches_that_stepped,
            "within_epoch": within_epoch,
            "data": list(data),
            "read": list(read),
        }
        if not self._is_last:
            hooked = [weakref.ref(each) for each in (*trainer.callbacks, module)]
            self.left = Left(self.number, self._order.leave_open(), hooked)


def write_counters(trainer: Any, state: Mapping[str, Any]) -> None:
    """Set the counters of epochs and steps to those of a state; to zero for an empty one."""
    for at, counter in enumerate(_counters(trainer.fit_loop)):
        if state:
            counter.load_state_dict(state["progress"][at])
        else:
            counter.reset()
    steps = trainer.fit_loop.epoch_loop
    steps._batches_that_stepped = state.get("logged_steps", steps.global_step)


def _counters(loop: Any) -> tuple[Any, ...]:
    """Return the counters that loggers, schedules and the order of the data depend on."""
    steps = loop.epoch_loop
    return (
        loop.epoch_progress, steps.batch_progress, steps.scheduler_progress,
        steps.automatic_optimization.optim_progress, steps.manual_optimization.optim_step_progress,
    )  # fmt: skip


def _unless_epoch_start(call_hook: Any, trainer: Any, hook_name: str, *args: Any, **options: Any) -> Any:
    return None if hook_name == "on_train_epoch_start" else call_hook(trainer, hook_name, *args, **options)
