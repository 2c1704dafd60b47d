"""The defect `ModelNotLoaded` in a script's own loop: master weights have overwritten the received model."""

from __future__ import annotations

import threading
import weakref
from dataclasses import dataclass, field
from typing import Any, override

from ...api.defects import Defect
from ...model import FLModel
from ...model.task_kinds import TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ...tensors import torch_module
from ..observer import Observer, Received, ReportDefect
from ..weights import leaves, zero
from ..weights.adapters import plain
from ..weights.engines import find_engine
from ..weights.module_watch import ModuleWatch
from ..weights.optimizer_watch import watch_steps
from ..weights.stale_copies import FirstSteps, find_loaded

_CHECKED_ROUNDS = 3  # of a process; in the first, the global model may be the script's own
_CHECKED_OPTIMIZERS = 4  # in a round; a script may have one for each parameter


@dataclass
class _Round:
    """The steps of one training task.

    names, tensors: of the received model, which the script may free. pending: by the id of the optimizer.
    trained: the ids of stepped tensors.
    """

    names: list[str]
    tensors: weakref.WeakValueDictionary[str, Any]
    thread: int = field(default_factory=threading.get_ident)  # simulated sites share a process
    seen: weakref.WeakSet[Any] = field(default_factory=weakref.WeakSet)
    pending: dict[int, FirstSteps] = field(default_factory=dict)
    trained: set[int] = field(default_factory=set)
    checks: int = 0


class MasterWeightCheck(Observer):
    """Looks at the first steps of each optimizer in a round, each once the script takes the next one or sends."""

    def __init__(self, module_watch: ModuleWatch, report: ReportDefect) -> None:
        self._report = report
        self._module_watch = module_watch
        self._rounds = 0
        self._round: _Round | None = None

    @override
    def on_receive(self, received: Received) -> None:
        """Watch the steps of a training task."""
        self._round = None
        if received.task.key.kind == TRAIN.name and self._rounds < _CHECKED_ROUNDS:
            self._rounds += 1
            values = leaves.leaves(received.model.params)
            tensors = {name: each for name, each in values.items() if leaves.is_tensor(each)}
            self._round = _Round(list(values), weakref.WeakValueDictionary(tensors))
            watch_steps(self)

    def note_step(self, optimizer: Any) -> None:
        """Look at an optimizer that is about to step."""
        current = self._round
        if current is None or current.thread != threading.get_ident() or self._module_watch.is_patched_trainer:
            return
        if (step := current.pending.get(id(optimizer))) is not None and not step.is_settled:
            self._judge(step, current)
        if optimizer in current.seen:
            return
        current.seen.add(optimizer)
        stepped = [each for group in optimizer.param_groups for each in group["params"]]
        current.trained.update(map(id, stepped))
        current.checks += 1
        if current.checks > _CHECKED_OPTIMIZERS or (zero.is_loaded() and find_engine(optimizer) is not None):
            return
        current.pending[id(optimizer)] = FirstSteps(optimizer, self._find_weights(optimizer, stepped, current))

    @override
    def on_result(self, model: FLModel) -> None:
        """Judge the last step of each optimizer that is still in doubt."""
        current, self._round = self._round, None
        if current is not None:
            for step in current.pending.values():
                if not step.is_settled:
                    self._judge(step, current)

    def _find_weights(self, optimizer: Any, stepped: list[Any], current: _Round) -> dict[str, Any]:
        frozen = self._module_watch.frozen
        if frozen is not None and frozen.module is not None:
            exchanged = set(frozen.own_names(current.names).values())
            return {name: each for name, each in frozen.module.named_parameters() if plain(name) in exchanged}
        is_from_torch = type(optimizer).__module__.startswith("torch.optim.")
        trains_parameters = all(isinstance(each, torch_module.loaded().nn.Parameter) for each in stepped)
        if is_from_torch and trains_parameters and not self._module_watch.steps_may_have_missed:
            return {}  # no reason to look through all objects of the process
        return find_loaded(dict(current.tensors))

    def _judge(self, step: FirstSteps, current: _Round) -> None:
        if name := step.find_overwritten(current.trained):
            cause = (
                f"the optimizer {step.optimizer_name} steps on its own copy of {name}, such as a master weight, which "
                "has overwritten the global model; after each receive(), copy the model's weights into it"
            )
            self._report(Defect(MODEL_NOT_LOADED, cause))
