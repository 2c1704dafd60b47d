"""`train`, `evaluate` and `predict` of a patched trainer: each works on the global model of the current task."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from ..model import FLModel
from ..training import random_state
from ..training.patches import Patches, overridden
from ..training.repeated_metrics import add_metrics
from ..training.shards import ShardedExchange
from . import callbacks, scores
from .backend import Backend
from .data import Reader
from .reference import Reference, has_implicit_reference
from .round import Round
from .zero import ZeroBackend

_latest_outputs = WeakKeyDictionary[Any, Any]()  # of `train`, by client: a script may make a new trainer in each round


class Tasks:
    """The methods that replace a trainer's own."""

    def __init__(self, trainer: Any, fresh_optimizer: bool = False, keep_reference: bool = False) -> None:
        self._trainer = trainer
        self.limits: dict[str, float] = {}  # training arguments that set a round's length in place of the trainer's
        self._train, self._evaluate, self._predict = trainer.train, trainer.evaluate, trainer.predict
        self._backend = (ZeroBackend if trainer.is_deepspeed_enabled else Backend)(trainer, fresh_optimizer)
        self._exchange = self._backend.join()
        self._client = self._exchange.client
        self._client.module_watch.tokenizer = getattr(trainer, "processing_class", None)
        takes_part = self._client.ranks.rank == 0 or isinstance(self._exchange, ShardedExchange)
        checks_reference = takes_part and has_implicit_reference(trainer) and not keep_reference
        self._reference = Reference(trainer, self._exchange) if checks_reference else None
        self._reader, self._reporters = Reader(), callbacks.Reporters(trainer)
        self._busy = False  # the trainer calls `evaluate` itself: while it trains, and for each of several data sets
        callbacks.remove_jit_checkpoint(trainer)

    def evaluate(self, *args: Any, **options: Any) -> Any:
        """Evaluate the global model before `train`, for the metrics of the round; the trainer's own model after it."""
        rows: dict[str, int] = {}
        with self._scoring() as of_task, overridden(self._client.scores, ignored=not of_task), Patches() as patches:
            if of_task:
                patches.wrap(self._trainer, "evaluation_loop", partial(_count_rows, rows))
            found = self._evaluate(*args, **options)
        if of_task:
            self._add_metrics(found, rows)
        return found

    def _add_metrics(self, found: Mapping[str, Any], rows: Mapping[str, int]) -> None:
        """Add the result of an evaluation to the metrics of the round. rows: behind each entry, where known."""
        metrics: dict[str, float] = {}
        evaluated: dict[str, int] = {}
        for name, value in found.items():
            items = scores.numbers(self._client, {name: value}, rows.get(name))
            metrics |= items
            evaluated |= dict.fromkeys(items, rows.get(name, 0))
        add_metrics(self._exchange, metrics, evaluated)

    def predict(self, *args: Any, **options: Any) -> Any:
        """Predict with the model that `evaluate` would score. The result stays at the site."""
        with self._scoring(), overridden(self._client.scores, ignored=True):
            return self._predict(*args, **options)

    def train(self, resume_from_checkpoint: Any = None, *args: Any, **options: Any) -> Any:
        """Train the global model for one round, and send the result.

        In a task without training, return the latest round's output, because the script may go on to read its metrics.
        """
        from transformers.trainer_utils import TrainOutput

        trainer = self._trainer
        latest = _latest_outputs.get(self._client) or TrainOutput(trainer.state.global_step, 0.0, {})
        if resume_from_checkpoint:
            why = "the weights come from the server, and the state of the last round is kept"
            raise ValueError(f"train(resume_from_checkpoint=…): {why}")
        callbacks.check(trainer)
        with random_state.preserved():
            received = self._receive()
        if received is None:
            return latest
        if self._client.get_task_name() == "validate":
            self._validate()
            return latest
        training = Round(trainer, self._exchange, received, self._reader, self._reporters, self._backend)
        with self._backend.training(), overridden(self, _busy=True), overridden(trainer.args, **self.limits):
            output = training.run(lambda checkpoint: self._train(checkpoint, *args, **options))
        _latest_outputs[self._client] = output
        if self._reference is not None:
            training.state["start"] = self._reference.start
        if training.steps:
            self._exchange.send(trainer.model, training.examples, training.steps, training.state)
        else:
            self._exchange.skip(
                "train() took no step: the training data is empty, or smaller than a batch that is dropped"
            )
        return output

    def _receive(self) -> FLModel | None:
        """Give the trainer the model of the current task."""
        trainer = self._trainer
        received = self._exchange.receive(trainer.model, trainer.args.device)
        if received is not None and self._reference is not None and self._client.get_task_name() == "train":
            self._reference.check(received)
        if hasattr(trainer, "_last_loaded_step"):  # TRL copies the weights to vLLM only when the step has changed
            trainer._last_loaded_step = -1
        return received

    def _validate(self) -> None:
        if self._exchange.should_evaluate(has_data=self._trainer.eval_dataset is not None):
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
            of_task = self._exchange.at_hand and self._receive() is not None
            if of_task and hasattr(trainer.optimizer, "eval"):  # a schedule-free one would mix in its own weights
                stack.enter_context(overridden(trainer.optimizer, eval=lambda: None))
            yield of_task


def _count_rows(rows: dict[str, int], evaluation_loop: Any, *args: Any, **options: Any) -> Any:
    """Evaluate one data set, and note in `rows` how many it has on all ranks."""
    output = evaluation_loop(*args, **options)
    rows.update(dict.fromkeys(output.metrics or (), output.num_samples))
    return output
