"""The defect `TensorsNotExchanged` for a script that sends the parameters of a BatchNorm without its statistics."""

from __future__ import annotations

import weakref
from collections import Counter
from collections.abc import Sequence
from typing import Any, override

from ...api.defects import Defect
from ...model import FLModel
from ...model.description import listed
from ...model.receipt import Receipt
from ...model.task_kinds import TRAIN
from ...tensors import torch_module
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer, Received, ReportDefect
from ..weights import leaves
from ..weights.forward_passes import ForwardWatch
from ..weights.module_watch import ModuleWatch
from ..weights.round_starts import take_sample

_CAUSE = "the script sends a BatchNorm's parameters without its statistics, which are only in state_dict()"
_TENSORS_OF_LAYER = 4  # of one shape: weight, bias, mean and variance


class _Layers(ForwardWatch):
    """found: the layers whose running statistics the first batch updates."""

    def __init__(self) -> None:
        self.found = weakref.WeakSet[Any]()
        super().__init__()

    @override
    def note_forward(self, module: Any, inputs: tuple[Any, ...]) -> None:
        torch = torch_module.loaded()
        is_batch_norm = isinstance(module, torch.nn.modules.batchnorm._BatchNorm)
        if self.steps:
            self.stop()
        elif is_batch_norm and torch.is_grad_enabled() and module.training and module.track_running_stats:
            self.found.add(module)


class BatchStatisticsCheck(Observer):
    """Watches the first training task of a process, unless the script receives into a module; see `ModuleWatch`."""

    def __init__(self, module_watch: ModuleWatch, report: ReportDefect) -> None:
        self._module_watch = module_watch
        self._report = report
        self._layers: _Layers | None = None
        self._has_trained = False

    @override
    def on_receive(self, received: Received) -> None:
        """Begin to watch."""
        if received.task.key.kind == TRAIN.name and not self._has_trained and self._module_watch.module is None:
            self._has_trained = True
            self._layers = _Layers()

    @override
    def on_receive_into(self, task: wire.Task, module: Any, model: FLModel) -> None:
        """Leave a module to the `ModuleWatch`."""
        if self._module_watch.module is not None:
            self._stop()

    @override
    def on_result(self, model: FLModel) -> None:
        """Report the layers whose statistics the result neither sends nor keeps."""
        layers = self._stop()
        if not layers or not isinstance(model, FLModel):
            return
        chosen = self._module_watch.chosen
        biases = [name for name in _find_incomplete(layers, model) if chosen(name)]
        names = [each for name in biases for each in _name_statistics(name) if chosen(each)]
        if names:
            self._report(Defect("TensorsNotExchanged", f"{_CAUSE}: {listed(names)}", names=tuple(names)))

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Stop watching, also if the script has skipped the task."""
        self._stop()

    @override
    def on_close(self, *, has_failed: bool) -> None:
        """Stop watching."""
        self._stop()

    def _stop(self) -> list[Any]:
        """Stop watching, and return the layers that were found."""
        layers, self._layers = self._layers, None
        if layers is None:
            return []
        layers.stop()
        return list(layers.found)


def _find_incomplete(layers: Sequence[Any], result: FLModel) -> list[str]:
    """Return the names of the layers' biases in a result that has too few tensors of their shape for the statistics.

    Scripts copy and rename tensors, so the trained values of its weight and its bias identify a layer.
    """
    sent = {name: value for name, value in leaves.leaves(result.params).items() if hasattr(value, "shape")}
    kept = [value for value in leaves.leaves([result.keep]).values() if hasattr(value, "shape")]
    available = Counter(leaves.shape_of(value) for value in (*sent.values(), *kept))
    vectors = {name: take_sample(value) for name, value in sent.items() if len(leaves.shape_of(value)) == 1}
    names = {sample.digest: name for name, sample in vectors.items() if sample}

    shapes = {}  # of the exchanged layers, by the name of the bias
    for layer in layers:
        weight, bias = take_sample(layer.weight), take_sample(layer.bias)
        if weight and bias and bias.values.any() and weight.digest in names and bias.digest in names:
            shapes[names[bias.digest]] = (bias.size,)
    exchanged = Counter(shapes.values())
    return sorted(name for name, shape in shapes.items() if available[shape] < _TENSORS_OF_LAYER * exchanged[shape])


def _name_statistics(bias: str) -> list[str]:
    """Return the names of a layer's statistics in a state dict. In a list of arrays, the bias stands for them."""
    prefix = bias.removesuffix("bias")
    return [f"{prefix}running_mean", f"{prefix}running_var"] if prefix != bias else [bias]
