"""`train`, `evaluate` and `predict` of a patched trainer: each works on the global model of the current task."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from ..training import random_state
from ..training.exchange import ModelExchange
from ..training.patches import Patches, overridden
from ..training.shards import ShardedExchange, is_sharded
from . import callbacks, scores
from .data import Reader
from .round import Round


class Tasks:
    """The methods that replace a trainer's own."""

    def __init__(self, trainer: Any, fresh_optimizer: bool = False) -> None:
        self._trainer, self._fresh_optimizer = trainer, fresh_optimizer
        self.limits: dict[str, float] = {}  # training arguments that set a round's length in place of the trainer's
        self._train, self._evaluate, self._predict = trainer.train, trainer.evaluate, trainer.predict
        self._exchange = (ShardedExchange if is_sharded(trainer.model) else ModelExchange)(trainer.model)
        self._client = self._exchange.client
        self._reader, self._reporters = Reader(), callbacks.Reporters(trainer)
        self._made: tuple[Any, Any] = None, None  # the optimizer and scheduler, if the trainer has made them itself
        self._busy = False  # the trainer calls `evaluate` itself: while it trains, and for each of several data sets
        callbacks.remove_jit_checkpoint(trainer, self._client)

    def evaluate(self, *args: Any, **options: Any) -> Any:
        """Evaluate the global model before `train`, for the metrics of the round; the trainer's own model after it."""
        with self._scoring() as of_task, overridden(self._client.scores, ignored=not of_task), Patches() as patches:
            if of_task:
                patches.wrap(self._trainer, "evaluation_loop", self._count_rows)
            found = self._evaluate(*args, **options)
        if of_task:
            known, new = self._exchange.metrics or {}, scores.numbers(self._client, found)
            if replaced := [name for name in new if name in known and abs(new[name] - known[name]) > 0]:
                self._client.warn(
                    "MetricReplaced",
                    f"a second evaluate() of the same model has replaced {replaced[0]} with another value; to report "
                    "both, give each call its own metric_key_prefix",
                )
            self._exchange.metrics = known | new
        return found

    def _count_rows(self, evaluation_loop: Any, *args: Any, **options: Any) -> Any:
        """Evaluate one data set, and note its rows on all ranks."""
        output = evaluation_loop(*args, **options)
        self._exchange.evaluated |= dict.fromkeys(output.metrics or (), output.num_samples)
        return output

    def predict(self, *args: Any, **options: Any) -> Any:
        """Predict with the model that `evaluate` would score. The result stays at the site."""
        with self._scoring(), overridden(self._client.scores, ignored=True):
            return self._predict(*args, **options)

    def train(self, resume_from_checkpoint: Any = None, *args: Any, **options: Any) -> Any:
        """Train the global model for one round, and send the result."""
        from transformers.trainer_utils import TrainOutput

        trainer, nothing = self._trainer, TrainOutput(self._trainer.state.global_step, 0.0, {})
        if resume_from_checkpoint:
            why = "the weights come from the server, and the state of the last round is kept"
            raise ValueError(f"train(resume_from_checkpoint=…): {why}")
        callbacks.check(trainer)
        with random_state.preserved():
            received = self._exchange.receive(trainer.model, trainer.args.device)
        if received is None:
            return nothing
        if self._client.get_task_name() == "validate":
            self._validate()
            return nothing
        training = Round(trainer, self._exchange, received, self._reader, self._reporters, self._fresh_optimizer)
        self._let_train()
        with self._new_optimizer(), overridden(self, _busy=True), overridden(trainer.args, **self.limits):
            output = training.run(lambda checkpoint: self._train(checkpoint, *args, **options))
        if training.steps:
            self._exchange.send(trainer.model, training.examples, training.steps, training.state)
        else:
            self._exchange.skip(
                "train() took no step: the training data is empty, or smaller than a batch that is dropped"
            )
        return output

    def _validate(self) -> None:
        if self._exchange.metrics is None:
            self.evaluate()
        self._exchange.send_metrics()

    @contextmanager
    def _scoring(self) -> Iterator[bool]:
        """Let the trainer score its model without changing it. Yield whether it is the global model of a task."""
        if self._busy:
            yield False
            return
        trainer = self._trainer
        with ExitStack() as stack:
            stack.enter_context(random_state.preserved())
            stack.enter_context(overridden(self, _busy=True))
            # These round the weights for good. The trainer ignores them too while it trains.
            stack.enter_context(overridden(trainer.args, fp16_full_eval=False, bf16_full_eval=False))
            of_task = self._exchange.at_hand and self._exchange.receive(trainer.model, trainer.args.device) is not None
            if of_task and hasattr(trainer.optimizer, "eval"):  # a schedule-free one would mix in its own weights
                stack.enter_context(overridden(trainer.optimizer, eval=lambda: None))
            yield of_task

    @contextmanager
    def _new_optimizer(self) -> Iterator[None]:
        """Let the trainer make optimizer and scheduler from today's arguments, unless they are the script's."""
        trainer, (optimizer, scheduler) = self._trainer, self._made
        if trainer.lr_scheduler is scheduler:
            trainer.lr_scheduler = None
            if trainer.optimizer is optimizer and optimizer is not None:
                optimizer.state.clear()  # or the device holds the state twice
                trainer.optimizer = None
        makes = trainer.optimizer is None, trainer.lr_scheduler is None
        try:
            yield
        finally:
            self._made = trainer.optimizer if makes[0] else None, trainer.lr_scheduler if makes[1] else None

    def _let_train(self) -> None:
        """Let accelerate wrap the model once more: after an evaluation, ranks would train without sharing gradients."""
        trainer = self._trainer
        if trainer.model_wrapped is trainer.model:
            trainer.model.__dict__.pop("_is_accelerate_prepared", None)
            if original := trainer.model.__dict__.pop("_original_forward", None):
                trainer.model.forward = original  # or each round adds another autocast around it
