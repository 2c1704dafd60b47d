"""The defect `ModelNotLoaded` for a global model that is overwritten before a first step in PyTorch or Keras."""

from __future__ import annotations

import contextlib
import json
import weakref
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, override

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...base.files import atomic_write
from ...base.heap import find_instances
from ...model import FLModel
from ...model.description import listed
from ...model.receipt import Receipt
from ...model.task_kinds import TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ...tensors import foreign, torch_module
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer, Received, ReportDefect
from ..weights import keras_fits, leaves, round_starts
from ..weights.optimizer_watch import watch_steps
from ..weights.round_starts import Digests, Sample, TrainedWeight, take_sample

_RECORD = "round-starts.json"  # in the work folder, because the next round may have another process
_MOST_SAMPLES = 20_000  # in a round; a script may create an optimizer for each step
_TWO_LOADS = 2  # in-place writes to a parameter: the global model, and other weights over it


@dataclass
class _Round:
    """The first steps of one training task.

    received: samples of the global model. tensors: its own tensors, which the script may free.
    is_in_place: they are the script's weights. loaded: the address of each weight that is expected to get the global
    model, with its name and the version from which it has been written twice.
    starts: each stepped parameter, and its sample before the step.
    discarded: the weights that had lost the global model at their first step, when no copy of it was left.
    has_new_module: other weights, unrelated to the global model, were stepped when no copy of it was left.
    """

    number: int
    received: dict[str, Sample]
    tensors: weakref.WeakValueDictionary[str, Any]
    is_in_place: bool = False
    loaded: dict[int, tuple[str, int]] = field(default_factory=dict)
    optimizers: weakref.WeakSet[Any] = field(default_factory=weakref.WeakSet)
    starts: list[tuple[weakref.ref[Any], Sample]] = field(default_factory=list)
    discarded: dict[str, Sample] = field(default_factory=dict)
    has_used_global: bool = False
    has_new_module: bool = False


class OverwriteCheck(Observer):
    """Samples the weights before each optimizer's or `fit`'s first step, and judges them when the script sends."""

    def __init__(self, config: SiteConfig, report: ReportDefect) -> None:
        self._path = config.work / _RECORD
        self._report = report
        self._previous = self._read_record()
        self._parameters: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()  # sent last time
        self._round: _Round | None = None
        # Once true, each of these spares further scans of the heap.
        self._keeps_copies = False
        self._has_two_modules = False

    @override
    def on_receive(self, received: Received) -> None:
        """Sample the global model of a training task."""
        self._round = None
        if received.task.key.kind != TRAIN.name or not _list_weight_classes():
            return
        values = leaves.leaves(received.model.params)
        samples = round_starts.sample_tree(values)
        tensors = {name: values[name] for name in samples}
        self._round = _Round(received.task.key.round, samples, weakref.WeakValueDictionary(tensors))
        for name, parameter in self._parameters.items():
            if name in samples and leaves.is_tensor(parameter):
                self._round.loaded[parameter.data_ptr()] = name, parameter._version + _TWO_LOADS
        watch_steps(self)
        keras_fits.watch_fits(self)

    @override
    def on_receive_into(self, task: wire.Task, module: Any, model: FLModel) -> None:
        """Forget the steps so far, since the weights hold the global model again."""
        if self._round is None:
            return
        current = self._round
        tensors = {name: each for name, each in leaves.leaves(model.params).items() if leaves.is_tensor(each)}
        tensors |= {name: each for name, each in leaves.leaves(module).items() if foreign.is_variable(each)}
        loaded = {_locate(tensor): (name, 0) for name, tensor in tensors.items() if name in current.received}
        self._round = _Round(current.number, current.received, current.tensors, is_in_place=True, loaded=loaded)

    def note_step(self, optimizer: Any) -> None:
        """Sample the parameters of an optimizer that is about to take its first step in this round."""
        current = self._round
        if current is None or optimizer in current.optimizers:
            return
        current.optimizers.add(optimizer)
        parameters = (each for group in optimizer.param_groups for each in group["params"])
        self._note_start(current, (each for each in parameters if each.requires_grad))

    def note_fit(self, variables: Iterable[Any]) -> None:
        """Sample the variables that Keras is about to train."""
        if self._round is not None:
            self._note_start(self._round, variables)

    def _note_start(self, current: _Round, parameters: Iterable[Any]) -> None:
        samples = []
        loaded: dict[str, Sample] = {}
        for parameter in parameters:
            if (sample := take_sample(parameter)) is None:
                continue
            samples.append(sample)
            current.starts.append((weakref.ref(parameter), sample))
            name, version = current.loaded.get(_locate(parameter), ("", 0))
            if name and getattr(parameter, "_version", 0) >= version and sample.size == current.received[name].size:
                loaded[name] = sample
        if len(current.starts) > _MOST_SAMPLES:
            self._round = None
        elif current.number and not current.has_used_global:
            if loaded:
                self._examine_start(current, loaded)
            else:
                self._examine_other_module(current, samples)

    def _examine_other_module(self, current: _Round, starts: list[Sample]) -> None:
        is_known = self._has_two_modules or current.has_new_module
        if not is_known and round_starts.resemble_none(starts, current.received.values()):
            self._has_two_modules = self._has_copy(current)
            current.has_new_module = not self._has_two_modules

    def _examine_start(self, current: _Round, starts: dict[str, Sample]) -> None:
        if current.discarded.keys() >= starts.keys() and current.is_in_place:
            return
        is_own = round_starts.continues_own_update(starts, current.received, self._previous)
        is_lost = is_own or round_starts.are_unrelated(starts, current.received)
        if is_lost and not self._keeps_copies:
            self._keeps_copies = self._has_copy(current)
        current.has_used_global = not is_lost or self._keeps_copies
        current.discarded = {} if current.has_used_global else current.discarded | starts

    def _has_copy(self, current: _Round, *, in_module: bool = False) -> bool:
        """Return whether a tensor, or a module's weight, holds a part of the global model that is new to this site."""
        known = {name: digests.sent for name, digests in self._previous.items()}
        trained = {name: each for name, each in current.received.items() if name in known or not known}
        news = [each for name, each in trained.items() if each.is_varied and each.digest != known.get(name)]
        downloaded = {id(each) for each in current.tensors.values()}
        tensors = (each for kind in _list_weight_classes(in_module=in_module) for each in find_instances(kind))
        return round_starts.has_copy((each for each in tensors if id(each) not in downloaded), news)

    @override
    def on_result(self, model: FLModel) -> None:
        """Report an update that did not start from the global model, or record it for the next round."""
        current, self._round = self._round, None
        if current is None or not current.starts or not isinstance(model, FLModel):
            return
        weights = self._match_update(current, model.params)
        cause = self._find_cause(current, weights) if current.number else ""
        if cause:
            self._report(Defect(MODEL_NOT_LOADED, f"the global model was replaced before the first step: {cause}"))
        elif weights:
            self._write_record({name: weight.digests for name, weight in weights.items()})

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Stop watching, also if the script has skipped the task."""
        self._round = None

    def _match_update(self, current: _Round, params: Any) -> dict[str, TrainedWeight]:
        """Return the stepped parameters that an update has. Scripts copy and convert them, so their values identify them."""
        parameters: dict[str, Any] = {}
        starts: dict[str, list[Sample]] = {}
        for reference, start in current.starts:
            if (end := take_sample(reference())) is not None:
                parameters[end.digest] = reference()
                starts.setdefault(end.digest, []).append(start)

        weights = {}
        self._parameters.clear()
        for name, value in leaves.leaves(params).items():
            sent = take_sample(value) if name in current.received else None
            if sent is not None and sent.digest in starts and sent.size == current.received[name].size:
                weights[name] = TrainedWeight(current.received[name], starts[sent.digest], sent)
                self._parameters[name] = parameters[sent.digest]
        return weights

    def _find_cause(self, current: _Round, weights: dict[str, TrainedWeight]) -> str:
        repeated = round_starts.find_repeated(weights, self._previous)
        if repeated and not self._trains_student(current, repeated):
            return f"{listed(repeated)} started from the same values as in the previous round, as from a checkpoint"
        sent = {name: weight.sent for name, weight in weights.items()}
        if current.has_new_module:
            starts = {name: weight.starts[-1] for name, weight in weights.items()}
            if all(round_starts.are_unrelated(each, current.received) for each in (starts, sent)):
                return "training started from unrelated weights, as in a newly built model"
            self._has_two_modules = True
        discarded = {name: start for name, start in current.discarded.items() if name in weights}
        if not discarded:
            return ""
        if round_starts.continues_own_update(discarded, current.received, self._previous):
            return "training continued from the site's previous update, as from its own checkpoint"
        # Without `into`, the script still has the global model, and may have loaded it again after a personal model.
        updates = {name: sent[name] for name in discarded}
        if current.is_in_place or round_starts.are_unrelated(updates, current.received):
            return "training started from unrelated weights, as after a new initialization"
        return ""

    def _trains_student(self, current: _Round, names: Iterable[str]) -> bool:
        """Return whether the global model went into another module than the trained one, as in distillation."""
        if current.is_in_place and any(_locate(self._parameters[name]) in current.loaded for name in names):
            return False
        return self._has_copy(current, in_module=True)

    def _read_record(self) -> dict[str, Digests]:
        try:
            return {name: Digests(*digests) for name, digests in json.loads(self._path.read_bytes()).items()}
        except OSError, ValueError, TypeError, AttributeError:
            return {}

    def _write_record(self, digests: dict[str, Digests]) -> None:
        self._previous = digests
        with contextlib.suppress(OSError):  # without the file, only a new process misses a comparison
            self._path.parent.mkdir(parents=True, exist_ok=True)
            atomic_write(self._path, json.dumps(digests).encode(), durable=False)


def _list_weight_classes(*, in_module: bool = False) -> list[type]:
    """Return the classes of weights in the frameworks that the script has imported."""
    classes = []
    if (torch := torch_module.loaded()) is not None:
        classes.append(torch.nn.Parameter if in_module else torch.Tensor)
    if (keras := keras_fits.loaded()) is not None:
        classes.append(keras.Variable)
    return classes


def _locate(weight: Any) -> int:
    return int(weight.data_ptr()) if leaves.is_tensor(weight) else id(weight)
