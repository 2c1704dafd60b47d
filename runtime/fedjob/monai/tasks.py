"""`run` of a patched trainer: it scores the global model of the current task, and trains it for one round."""

from __future__ import annotations

import copy
import logging
import math
from collections.abc import Mapping
from typing import Any

import torch
from ignite.engine import Events
from ignite.handlers import Checkpoint, EarlyStopping
from monai.engines import IterationEvents
from monai.handlers import CheckpointLoader, CheckpointSaver, EarlyStopHandler, LrScheduleHandler
from monai.utils import is_scalar

from ..model import FLModel
from ..training import examples, random_state, weights
from ..training.exchange import ModelExchange
from ..training.optimizer_state import Optimization
from ..training.patches import Patches, overridden
from ..training.snapshot import Snapshot
from ..training.unsent import UnsentTensors
from . import handlers, scores
from .generators import Generators

log = logging.getLogger("fedjob")

# These follow the scores of the local model, so they must not see those of the global one.
_ONLY_IN_TRAINING = (Checkpoint, CheckpointLoader, CheckpointSaver, EarlyStopHandler, EarlyStopping, LrScheduleHandler)


class Tasks:
    """The method that replaces a trainer's own, and what lasts from task to task."""

    def __init__(self, trainer: Any, fresh_optimizer: bool) -> None:
        self.trainer = trainer
        self.own_run = trainer.run
        self.fresh_optimizer = fresh_optimizer
        self.network = _unwrap(trainer.network)
        self.initial_state: dict[str, Any] | None = None  # for a round after a first result that did not count
        handlers.load_checkpoints(trainer)
        with random_state.preserved():
            self.exchange = ModelExchange(self.network)

    def run(self) -> None:
        """Answer the current task."""
        with random_state.preserved():
            received = self.exchange.receive(self.network, self.trainer.state.device or "cpu")
        if received is None:
            return
        task = _Task(self)
        task.evaluate()
        if self.exchange.client.get_task_name() == "validate":
            self.exchange.send_metrics()
        else:
            task.train(received)


class _Task:
    """The work on a model that the network has just received."""

    def __init__(self, tasks: Tasks) -> None:
        self._trainer = trainer = tasks.trainer
        self._run = tasks.own_run
        self._network = tasks.network
        self._exchange = tasks.exchange
        self._client = tasks.exchange.client
        self._global = Snapshot(self._network, weights.all_of(self._network))
        self._evaluators = handlers.find_evaluators(trainer)
        self._generators = Generators([trainer, *self._evaluators])
        schedulers = handlers.find_schedulers(trainer)
        self._optimization = Optimization(self._network, [trainer.optimizer], schedulers, fresh=tasks.fresh_optimizer)
        self._unsent: UnsentTensors
        if self._exchange.state is None and tasks.initial_state is None:
            tasks.initial_state = copy.deepcopy(self._read_state(epoch=0))
        self._saved: Any = self._exchange.state or copy.deepcopy(tasks.initial_state)

    # ------------------------------------------------------------------------------------------------- the evaluation

    def evaluate(self) -> None:
        """Score the global model with each evaluator."""
        if not self._evaluators and self._exchange.should_evaluate(has_data=False):
            raise ValueError("the job needs this site's scores; attach an evaluator with a ValidationHandler")
        self._restore_random()
        for number, evaluator in enumerate(self._evaluators, 1):
            if evaluator.state.epoch_length == 0:
                continue
            with Patches() as patches:
                handlers.mute(evaluator, _ONLY_IN_TRAINING, patches)
                evaluator.add_event_handler(Events.STARTED, self._restore_global)
                read = _count_examples(evaluator)
                evaluator.run(max(self._saved["epoch"], 1))
            scores.add_scores(self._exchange, evaluator, _total(read), suffix=f"_{number}" if number > 1 else "")
            self._global.write(self._network)  # an evaluator in training mode changes the statistics of BatchNorm

    # --------------------------------------------------------------------------------------------------- the training

    def train(self, received: FLModel) -> None:
        """Train the next epochs of one long run, and send the result."""
        trainer = self._trainer
        state = trainer.state
        epochs = state.max_epochs
        first_epoch = self._saved["epoch"]
        rounds_left = max((received.total_rounds or 1) - (received.current_round or 0), 1)

        def end_after_last_epoch() -> None:
            if state.epoch >= first_epoch + epochs:
                state.max_epochs = state.epoch

        state.epoch = first_epoch
        state.iteration = first_epoch * state.epoch_length
        if not first_epoch:
            self._restore_state()
        with Patches() as patches, overridden(self._client.scores, ignored=True):
            patches.set(state, "max_epochs", first_epoch + rounds_left * epochs)  # handlers see the whole training
            for engine in (trainer, *self._evaluators):
                handlers.mute(engine, CheckpointLoader, patches)
            trainer.add_event_handler(Events.STARTED, self._begin)
            trainer.add_event_handler(IterationEvents.LOSS_COMPLETED, self._log_loss)
            trainer.add_event_handler(Events.EPOCH_COMPLETED, end_after_last_epoch)
            read = _count_examples(trainer)
            self._run()

        if not read.batches:
            self._exchange.skip("run() took no step: the training data has no batch, or a handler ended the training")
            return
        self._unsent.report(trainer, [trainer.optimizer], self._client.module_watch)
        for message in self._optimization.find_risks():
            self._exchange.report_overwrite(message)
        steps = math.ceil(read.batches / getattr(trainer, "accumulation_steps", 1))
        self._exchange.send(self._network, _total(read), steps, self._read_state(state.epoch))

    def _begin(self) -> None:
        """Start from the global model, now that the handlers for the start of a training have run."""
        trainer = self._trainer
        self._restore_global()
        if self._saved["epoch"]:  # in one long run, those handlers take effect only once
            self._restore_state()
        self._optimization.follow_weights()
        trainer.optimizer.zero_grad(set_to_none=True)  # as in a new process
        handlers.reset_early_stopping(trainer)
        self._exchange.correct([trainer.optimizer])
        self._unsent = UnsentTensors(self._network, [trainer.optimizer])

    def _log_loss(self) -> None:
        state = self._trainer.state
        loss = state.output.get("loss") if isinstance(state.output, Mapping) else None
        if loss is not None and is_scalar(loss):
            self._client.log("train_loss", loss, step=state.iteration)

    # ------------------------------------------------------------------------------------------------------ the state

    def _read_state(self, epoch: int) -> dict[str, Any]:
        scaler = self._trainer.scaler
        return {
            **self._optimization.read(),
            "epoch": epoch,
            "scaler": scaler.state_dict() if scaler is not None else {},
            "handlers": handlers.read_states(self._trainer, self._client.warn),
            "random": examples.gather_ranks(self._generators.read()),
        }

    def _restore_state(self) -> None:
        trainer, saved = self._trainer, self._saved
        for afresh in self._optimization.restore(saved):
            self._client.warn("OptimizerReset", afresh)
        if trainer.scaler is not None and saved["scaler"]:  # MONAI makes a new one in each `run`
            trainer.scaler.load_state_dict(saved["scaler"])
        handlers.write_states(trainer, saved["handlers"])
        self._restore_random()

    def _restore_random(self) -> None:
        ranks = self._saved["random"]
        self._generators.write(ranks[self._client.ranks.rank % len(ranks)])

    def _restore_global(self) -> None:
        if changed := self._global.changed(self._network):
            log.warning("a handler changed %s before the first batch; restoring the global model", changed[0])
            self._global.write(self._network)


def _unwrap(network: Any) -> Any:
    """Return the module whose state dict a bundle saves, without the wrappers for compilation and several devices."""
    network = getattr(network, "_orig_mod", network)
    is_parallel = isinstance(network, torch.nn.DataParallel | torch.nn.parallel.DistributedDataParallel)
    return network.module if is_parallel else network


def _count_examples(engine: Any) -> examples.Examples:
    """Return a count that follows the batches of an engine's next run."""
    read = examples.Examples()
    loader = engine.data_loader
    batches = examples.length(loader)

    def count_batch() -> None:
        place = read.batches % batches if batches else read.batches
        read.add(loader, engine.state.batch, place)

    engine.add_event_handler(Events.ITERATION_STARTED, count_batch)
    return read


def _total(read: examples.Examples) -> int:
    return examples.total(examples.gather_ranks(read.read()))
