"""Finds a PyTorch script that evaluates only after it has trained, so that its metrics are not the global model's.

The evidence is that the received weights have run nothing but the first training batch: one model has made all passes,
and its trained weights had other values in every evaluation. Any other pass may have scored the received model, and
ends the watch: an earlier one, one of a copy or a scripted module, or one on another thread.
"""

from __future__ import annotations

import logging
import math
import weakref
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, override

from ...api.config import SiteConfig
from ...base.text.formatting import round_text
from ...model import FLModel
from ...model.receipt import Receipt
from ...model.task_kinds import TRAIN
from ...tensors import torch_module
from ...transport.wire import wire_pb2 as wire
from ..messages import Result, is_final_evaluation
from ..observer import Observer, Received
from ..weights import frozen, leaves
from ..weights.forward_passes import ForwardWatch
from ..weights.module_watch import ModuleWatch
from ..weights.round_starts import take_sample

log = logging.getLogger("fedjob")
_NO_METRICS = "sending no metrics: the script evaluates only after training, so they would not score the final model"
_SAME_SUM = 1e-5  # relative; allows for another order of the rows


@dataclass
class _Witness:
    """A weight that tells the received model from the trained one. start: the digest of its values before any step."""

    layer: weakref.ref[Any]
    name: str
    start: str = ""
    is_trained: bool = False
    was_evaluated_at_start: bool = False

    @property
    def value(self) -> Any:
        """The tensor that the layer has now; None if the layer is gone."""
        return getattr(self.layer(), "_parameters", {}).get(self.name)

    def digest(self) -> str:
        """Return a digest of the current values; "" if they cannot be read."""
        sample = take_sample(self.value)
        return sample.digest if sample else ""


class _Passes(ForwardWatch):
    """The forward passes of one task. A pass of the first layer with weights stands for a pass of the model."""

    def __init__(self) -> None:
        self._modules: dict[int, weakref.ref[Any]] = {}  # of the first batch, by ID
        self._first_layer = 0  # its ID
        self._witnesses: list[_Witness] = []
        self._batch_sums: list[float] = []  # of the first two batches
        self._steps_before_batch = 0  # the latest one
        self._steps_before_evaluation = 0
        super().__init__()

    @property
    def evaluates_only_update(self) -> bool:
        """Whether all evaluations were of trained weights. The loss of a single step is the received model's."""
        ends_with_evaluation = self._steps_before_batch < self._steps_before_evaluation == self.steps
        if self.steps < 2 or not ends_with_evaluation or self.may_have_missed:
            return False
        trained = [each for each in self._witnesses if each.is_trained]
        return bool(trained) and not any(each.was_evaluated_at_start for each in trained)

    @property
    def has_mini_batches(self) -> bool:
        """Whether the first two batches differ. Otherwise the first one may have scored the model on all rows."""
        sums = self._batch_sums
        return len(sums) > 1 and all(map(math.isfinite, sums)) and not math.isclose(*sums, rel_tol=_SAME_SUM)

    @override
    def note_forward(self, module: Any, inputs: tuple[Any, ...]) -> None:
        if not self.steps:
            self._note_first_batch(module)
        elif id(module) not in self._modules and (module._parameters or module._modules):
            self.give_up()
        if id(module) == self._first_layer:
            self._note_model(module, inputs)

    @override
    def note_step(self, optimizer: Any) -> None:
        if not self.is_on_script_thread():
            return
        if not self.steps and not self.may_have_missed:
            self._witnesses = _choose_witnesses(self._modules.values())
        for witness in self._witnesses:
            witness.is_trained = witness.is_trained or _has_gradient(witness.value)
        super().note_step(optimizer)

    def _note_first_batch(self, module: Any) -> None:
        torch = torch_module.loaded()
        is_repeated = id(module) in self._modules and bool(module._parameters)
        if is_repeated or not torch.is_grad_enabled() or isinstance(module, torch.jit.ScriptModule):
            self.give_up()
            return
        self._modules[id(module)] = weakref.ref(module)
        if module._parameters and not self._first_layer:
            self._first_layer = id(module)

    def _note_model(self, layer: Any, inputs: tuple[Any, ...]) -> None:
        if not _can_read_tensors():
            self.give_up()
        elif layer.training and torch_module.loaded().is_grad_enabled():
            self._steps_before_batch = self.steps
            if len(self._batch_sums) < 2:
                self._batch_sums.append(_sum_magnitudes(inputs))
        elif self.steps:
            self._steps_before_evaluation = self.steps
            for witness in self._witnesses:
                witness.was_evaluated_at_start |= witness.digest() in (witness.start, "")
        else:
            self.give_up()


class EvaluationOrder(Observer):
    """Watches the final evaluation, and training tasks until one does not show that order."""

    def __init__(self, config: SiteConfig, module_watch: ModuleWatch) -> None:
        self._config = config
        self._module_watch = module_watch
        self._passes: _Passes | None = None
        self._watches_training = True
        self._is_training = False
        self._scores_update = False  # in the current task

    @override
    def on_receive(self, received: Received) -> None:
        """Begin to watch."""
        self._stop()
        key = received.task.key
        self._is_training = key.kind == TRAIN.name
        is_due = self._watches_training if self._is_training else is_final_evaluation(key, self._config)
        if is_due and not self._module_watch.is_patched_trainer:
            self._passes = _Passes()

    @override
    def on_result(self, model: FLModel) -> None:
        """Judge the task. A script that sends no params in an evaluation knows the task, and fine-tunes on purpose."""
        passes = self._passes
        if passes is None or getattr(model, "params", None) is None:
            return
        passes.stop()
        self._scores_update = passes.evaluates_only_update
        if self._is_training:  # this finding can fail the job, so it leaves less doubt
            self._scores_update &= passes.has_mini_batches
            self._watches_training = self._scores_update

    @override
    def scores_update(self) -> bool:
        """Return whether the script has evaluated only after training."""
        return self._scores_update

    @override
    def omits_metrics(self, task: wire.Task) -> bool:
        """Return whether the script has trained the final model before it evaluated it."""
        if not self._scores_update or self._is_training:
            return False
        log.warning("%s: %s", round_text(task.key.round, task.key.kind), _NO_METRICS)
        return True

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Stop watching, also if the script has skipped the task."""
        self._stop()

    @override
    def on_close(self, *, has_failed: bool) -> None:
        """Stop watching."""
        self._stop()

    def _stop(self) -> None:
        if self._passes is not None:
            self._passes.stop()
        self._passes = None
        self._scores_update = False


def _choose_witnesses(layers: Iterable[weakref.ref[Any]]) -> list[_Witness]:
    """Return the first and the last weight, of all and of those with a gradient. A script may train its parts in turn."""
    weights = [_Witness(layer, name) for layer in layers for name in getattr(layer(), "_parameters", ())]
    weights = [each for each in weights if each.value is not None]
    trained = [each for each in weights if _has_gradient(each.value)]
    witnesses = weights[:1] + weights[-1:] + trained[:1] + trained[-1:]
    for witness in witnesses:
        witness.start = witness.digest()
        witness.was_evaluated_at_start = not witness.start
    return witnesses


def _has_gradient(weight: Any) -> bool:
    return weight is not None and weight.is_leaf and weight.grad is not None


def _can_read_tensors() -> bool:
    """Return whether operations run at once, outside any trace, CUDA graph or transform such as `vmap`."""
    torch = torch_module.loaded()
    is_captured = torch.cuda.is_initialized() and torch.cuda.is_current_stream_capturing()
    return not (is_captured or torch.jit.is_tracing() or torch._C._are_functorch_transforms_active())


def _sum_magnitudes(inputs: tuple[Any, ...]) -> float:
    """Return the sum of the magnitudes in a layer's first input; NaN unless that is a dense tensor of real numbers."""
    batch: Any = inputs[0] if inputs else None
    if not (leaves.is_tensor(batch) and frozen.is_dense(batch)) or batch.is_complex() or batch.is_nested:
        return math.nan
    return float(batch.detach().float().abs().sum())
