"""One round of a trainer, as a part of one long training.

A round resumes from a checkpoint that holds only counters. The weights are the global model's, and the rest of the
state is the site's from its last round that counted.
"""

from __future__ import annotations

import copy
import dataclasses
import json
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from ..model import FLModel
from ..training import random_state
from ..training.exchange import ModelExchange
from ..training.legacy import upgrade_hf_state
from ..training.optimizer_state import Optimization
from ..training.patches import overridden
from ..training.swapped_weights import SwapWatch
from ..training.unsent import UnsentTensors
from . import scores
from .backend import Backend
from .callbacks import CallbackStates, Reporters, early_stopping_afresh
from .data import Place, Reader
from .length import Length

_INTERVALS = ("logging_steps", "eval_steps", "save_steps")


class Round:
    """The training of one task. After `run`: steps taken, examples used, and the state to keep."""

    def __init__(
        self,
        trainer: Any,
        exchange: ModelExchange,
        received: FLModel,
        reader: Reader,
        reporters: Reporters,
        backend: Backend,
    ) -> None:
        self.steps = self.examples = 0
        self.state: dict[str, Any] = {}
        self._trainer, self._exchange, self._reader, self._reporters = trainer, exchange, reader, reporters
        self._client = exchange.client
        self._saved = upgrade_hf_state(exchange.state, received.current_round or 0)
        self._backend = backend
        self._callbacks = CallbackStates(trainer, self._client)
        self._folder: Path = self._client.config.work / f"trainer-{self._client.ranks.rank}"
        saved = self._saved or {}
        self._first_step: int = saved["trainer"]["global_step"] if saved else 0
        self._own: Mapping[str, Any] = {}  # this rank's part of the saved state
        self._length = Length()
        if saved:
            self._own = saved["ranks"][self._client.ranks.rank % len(saved["ranks"])]
            self._length = Length(**saved["length"])
        # A site that has missed rounds is behind in its schedule. A workflow may also ask twice in a round.
        self._rounds_left = max((received.total_rounds or 1) - min(self._length.rounds, received.current_round or 0), 1)
        self._last_step, self._last_epoch = 0, math.inf
        self._loss: Any = None  # the trainer's sum since it last logged
        self._begun = False
        self._stack = ExitStack()
        self._optimization: Optimization
        self._unsent: UnsentTensors
        self._swaps: SwapWatch
        self._initial_values, self._batch_samples = trainer.set_initial_training_values, trainer.get_batch_samples
        self._log_save_evaluate, self._call_event = (
            trainer._maybe_log_save_evaluate,
            trainer.callback_handler.call_event,
        )

    def run(self, train: Callable[[str | None], Any]) -> Any:
        """Call the trainer's own `train` with the checkpoint; return its output."""
        trainer, args, enter = self._trainer, self._trainer.args, self._stack.enter_context
        with self._stack:
            enter(overridden(args, max_steps=args.max_steps, num_train_epochs=args.num_train_epochs))
            enter(overridden(args, ignore_data_skip=False, eval_on_start=args.eval_on_start and self._saved is None))
            enter(overridden(trainer, set_initial_training_values=self._plan, get_batch_samples=self._batches))
            enter(overridden(trainer, _maybe_log_save_evaluate=self._after_step, _load_from_checkpoint=_nothing))
            enter(overridden(trainer.callback_handler, call_event=self._event))
            if self._saved is None:
                output = train(None)
            else:
                random_state.write(self._end_random())  # its seed is also that of the sampler
                self._write_checkpoint(self._first_step)
                output = train(str(self._folder))
        self._warn_of_losses()
        self._finish()
        return output

    # ------------------------------------------------------------------------------------------- before the training

    def _plan(self, args: Any, loader: Any, *more: Any) -> tuple[Any, ...]:
        """Replace `set_initial_training_values`: let the trainer see the whole training, from this site's place."""
        epoch_steps = self._initial_values(args, loader, *more)[1]
        accumulation, batch_size = args.gradient_accumulation_steps, args.train_batch_size * args.world_size
        saved = self._saved_place(loader, batch_size, accumulation)
        self._reader.start(loader, self._trainer.data_collator, saved, batch_size, accumulation)
        place, before = self._reader.place, self._length
        within = min(place.batches // accumulation, self._first_step if place.size is None else epoch_steps)
        if args.max_steps > 0:
            self._length, whole = (before.after_steps(n, args.max_steps) for n in (1, self._rounds_left))
            args.max_steps = whole.steps
        else:
            epochs = args.num_train_epochs
            self._length, whole = (before.after_epochs(n, epochs, epoch_steps) for n in (1, self._rounds_left))
            self._last_epoch = place.epoch + within / epoch_steps + epochs  # a callback may cut epochs short
            args.num_train_epochs = int(whole.epochs) if whole.epochs.is_integer() else whole.epochs
        steps = self._length.steps - before.steps
        self._last_step = self._first_step + steps
        epochs, epoch_steps, *rest, _ = self._initial_values(args, loader, *more)
        if self._saved is not None:
            self._write_checkpoint(place.epoch * epoch_steps + within)
        return max(epochs, place.epoch + math.ceil((within + steps) / epoch_steps)), epoch_steps, *rest, whole.steps

    def _saved_place(self, loader: Any, batch_size: int, accumulation: int) -> Place:
        if self._saved is None:
            return Place()
        if "epoch" in self._own["place"]:
            return Place(**self._own["place"])
        # See `upgrade_hf_state`.
        return Place.after(self._first_step, loader, batch_size, accumulation, self._end_random())

    def _end_random(self) -> dict[str, Any]:
        return dict(self._own["place"]["random"]["end"])

    def _write_checkpoint(self, step: int) -> None:
        """Write the counters. step: from which the trainer derives this site's place; `_begin` puts the true one."""
        assert self._saved is not None
        args, known = self._trainer.args, vars(self._trainer.state)
        state = {name: value for name, value in self._saved["trainer"].items() if name in known}
        state |= {name: getattr(args, name) for name in (*_INTERVALS, "train_batch_size")}
        self._folder.mkdir(parents=True, exist_ok=True)
        text = json.dumps(state | {"global_step": step, "stateful_callbacks": {}})
        (self._folder / "trainer_state.json").write_text(text, encoding="utf-8")

    def _begin(self) -> None:
        """Restore what the checkpoint lacks."""
        trainer, state, saved = self._trainer, self._trainer.state, self._saved
        self._optimization = self._backend.open_optimization()
        self._callbacks.restore(None if saved is None else saved["callbacks"])
        self._stack.enter_context(early_stopping_afresh(trainer))
        if saved is None:
            return
        for afresh in self._optimization.restore(saved):
            self._client.warn("OptimizerReset", afresh)
        if trainer.accelerator.scaler is not None and saved["scaler"]:
            trainer.accelerator.scaler.load_state_dict(saved["scaler"])
        state.global_step = trainer._initial_global_step = self._first_step
        trainer._globalstep_last_logged = self._own["logged_step"]
        state.compute_steps(trainer.args, state.max_steps)
        exportable = [each for each in (*trainer.callback_handler.callbacks, trainer.control) if _is_exportable(each)]
        state.stateful_callbacks = type(state)(stateful_callbacks=exportable).stateful_callbacks

    def _start_from_global(self) -> None:
        """Give model and optimizer the global weights: a callback may have loaded others."""
        trainer, client = self._trainer, self._client
        with random_state.preserved():
            self._exchange.receive(trainer.model, trainer.args.device)
        self._optimization.follow_weights()
        self._exchange.correct(self._backend.optimizers)
        self._unsent = UnsentTensors(trainer.model, self._backend.optimizers)
        callbacks, watched = trainer.callback_handler.callbacks, (self._saved or {}).get("watched")
        self._swaps = SwapWatch(
            trainer.model, callbacks, watched, client.module_watch.chosen, self._exchange.report_overwrite
        )

    # ------------------------------------------------------------------------------------------- during the training

    def _event(self, event: str, args: Any, state: Any, control: Any, **more: Any) -> Any:
        """Replace `call_event`, through which the trainer calls its callbacks."""

        def deliver(callbacks: list[Any] | None = None) -> Any:
            if callbacks is None:
                return self._call_event(event, args, state, control, **more)
            handler = copy.copy(self._trainer.callback_handler)  # a callback may add others to the trainer's own
            handler.callbacks = callbacks
            return type(handler).call_event(handler, event, args, state, control, **more)

        match event:
            case "on_train_begin":
                self._begin()
                control = deliver(self._reporters.begin())
                self._start_from_global()
            case "on_epoch_begin":
                if not self._begun:
                    self._begun = True
                    self._reader.restore_random()
                if not self._reader.place.batches:
                    control = deliver()
                    self._reader.begin_epoch()
            case "on_pre_optimizer_step":
                self._swaps.check()
                control = deliver()
            case "on_optimizer_step":
                self._swaps.note_step()
                control = deliver()
            case "on_step_end":
                control = deliver()
                control.should_training_stop |= state.global_step >= self._last_step
            case "on_epoch_end":
                if self._reader.at_end or control.should_epoch_stop:
                    control = deliver()
                    self._reader.end_epoch()
                    control.should_training_stop |= self._reader.place.epoch >= self._last_epoch
                elif state.global_step >= state.max_steps:
                    control = deliver()
                else:
                    control.should_training_stop = True
            case "on_log":
                self._log(state, more["logs"])
                control = deliver()
            case "on_train_end":
                control = deliver(self._reporters.others())
            case _:
                control = deliver()
        return control

    def _log(self, state: Any, logs: Mapping[str, Any]) -> None:
        """Log what the trainer logs, except for the summary at the end."""
        for name, value in scores.numbers(self._client, logs).items():
            if name != "train_loss":
                self._client.log(name, value, step=state.global_step)
        state.log_history[-1:] = _as_json(state.log_history[-1:])  # or the trainer cannot write a checkpoint

    def _batches(self, iterator: Iterator[Any], *more: Any, **options: Any) -> Any:
        """Replace `get_batch_samples`."""
        last = self._trainer.state.global_step + 1 >= self._last_step
        return self._batch_samples(self._reader.batches(iterator, last), *more, **options)

    def _after_step(self, loss: Any, *more: Any, **options: Any) -> None:
        """Replace `_maybe_log_save_evaluate`: the interval of the logged loss may have begun in the last round."""
        if self._loss is None and (carried := self._own.get("loss")):
            loss += carried
            self._trainer._total_loss_scalar -= carried
        self._loss = loss
        self._log_save_evaluate(loss, *more, **options)

    # -------------------------------------------------------------------------------------------- after the training

    def _warn_of_losses(self) -> None:
        """Name what keeps this round's training, or the next global model, from taking effect."""
        trainer, client = self._trainer, self._client
        self._swaps.check()
        self._unsent.report(trainer, self._backend.optimizers, client.module_watch)
        for message in self._optimization.find_risks():
            self._exchange.report_overwrite(message)

    def _finish(self) -> None:
        from accelerate.utils import gather_object

        trainer, scaler = self._trainer, self._trainer.accelerator.scaler
        own = {
            "place": vars(self._reader.finish()),
            "examples": self._reader.stream_examples(),
            "loss": 0.0 if self._loss is None else self._loss.item(),
            "logged_step": trainer._globalstep_last_logged,
        }
        ranks = gather_object([own])
        self.steps = trainer.state.global_step - self._first_step
        self.examples = self._reader.sampled_examples() or sum(each["examples"] for each in ranks)
        self.state = {
            **self._optimization.read(),
            "scaler": scaler.state_dict() if scaler is not None else {},
            "trainer": _as_json(vars(trainer.state) | {"stateful_callbacks": {}}),
            "callbacks": self._callbacks.read(),
            "watched": self._swaps.read(),
            "length": dataclasses.asdict(self._length),
            "ranks": ranks,
        }


def _nothing(*_: Any, **__: Any) -> None:
    """Do nothing."""


def _is_exportable(callback: Any) -> bool:
    from transformers.trainer_callback import ExportableState

    return isinstance(callback, ExportableState)


def _as_json(value: Any) -> Any:
    """Return a trainer's history as JSON can hold it: arrays as lists, other objects as None."""
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, Mapping):
        return {str(key): _as_json(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_as_json(each) for each in value]
    return value if isinstance(value, str | int | float) else None
