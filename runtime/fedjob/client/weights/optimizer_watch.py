"""Parameters that a script's own loop trains together with the model, but neither sends nor keeps.

A parameter is named only on evidence: its optimizer also trains tensors of the global model, and nothing in the result
can be a copy of it. So an optimizer of a personal model is no finding, and neither are master weights.

The interface is `OptimizerWatch`. It hooks the steps of torch optimizers, and scans the heap for modules to name what it
finds. A finding fails the job, so in any doubt it finds nothing. Do not extend this inspection.
"""

from __future__ import annotations

import functools
import math
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from ...base.heap import find_instances
from ...tensors import torch_module
from ...tensors.extents import extent_of
from . import frozen, leaves

__all__ = ["OptimizerWatch", "watch_steps"]

_watches: set[weakref.ref[Any]] = set()  # no WeakSet: it cannot be copied while another thread adds a watch
_registration = threading.Lock()


class OptimizerWatch:
    """Records what torch optimizers train, from its creation until it is freed. It keeps no tensor alive."""

    def __init__(self) -> None:
        self._seen = weakref.WeakSet[Any]()
        self._trained: list[list[weakref.ref[Any]]] = []  # the parameters of each optimizer
        self._had_rate = False
        watch_steps(self)

    def note_step(self, optimizer: Any) -> None:
        """Record the parameters that have a gradient in an optimizer's first step."""
        self._had_rate = self._had_rate or any(group.get("lr") != 0 for group in optimizer.param_groups)
        if optimizer not in self._seen:
            self._seen.add(optimizer)
            parameters = (each for group in optimizer.param_groups for each in group["params"])
            self._trained.append([weakref.ref(each) for each in parameters if each.grad is not None])

    def may_have_missed(self, params: Any) -> bool:
        """Return whether optimizers have stepped, but only with a learning rate of 0 or on other tensors than these."""
        if not self._trained:
            return False
        if not self._had_rate:
            return True
        sent = _addresses(leaves.leaves(params).values())
        trained = (reference() for references in self._trained for reference in references)
        return all(sent.isdisjoint(_addresses([each])) for each in trained)

    def trains(self, tensor: Any) -> bool:
        """Return whether an optimizer has stepped on a tensor; without any step, whether it requires a gradient."""
        if not self._trained:
            return bool(tensor.requires_grad)
        trained = _addresses(reference() for references in self._trained for reference in references)
        return not trained.isdisjoint(_addresses([tensor]))

    def left_behind(self, params: Any, keep: Any, module: Any, chosen: Callable[[str], bool]) -> list[str]:
        """Return the names of trained parameters that a result lacks.

        module: that the script receives into, or None; `ModuleWatch` checks its tensors. chosen: by the job's patterns.
        """
        if not self._trained:
            return []
        sent = leaves.leaves(params)
        kept = leaves.leaves(keep)
        exchanged = _addresses(sent.values())
        if module is not None:
            exchanged |= _addresses(module.parameters())

        covered = exchanged | _addresses(kept.values())
        missing = [each for each in self._trained_with(exchanged) if not _addresses([each]) & covered]
        missing = [each for each in missing if not _is_copy(each, sent.values())]
        if not missing:  # the rest looks through all objects of the process
            return []

        # A parameter may also travel in another form, such as flattened, if the result's copies have room for it.
        modules = _live_modules()
        room = _copied_elements([*_outside_module(sent, module), *kept.values()], modules)
        too_large = [each for each in missing if each.numel() > room]
        return _chosen_names(too_large, modules, chosen)

    def _trained_with(self, exchanged: set[tuple[str, int]]) -> Iterator[Any]:
        """Yield the parameters of each optimizer that also trains a tensor at one of these addresses."""
        for references in self._trained:
            parameters = [reference() for reference in references]
            alive = [each for each in parameters if extent_of(each)]
            if _addresses(alive) & exchanged:
                yield from alive


def watch_steps(watch: Any) -> None:
    """Call `watch.note_step(optimizer)` before each step of a torch optimizer, until the watch is freed."""
    if torch_module.loaded() is not None:
        with _registration:
            _register_hook()
        _watches.add(weakref.ref(watch, _watches.discard))


@functools.cache
def _register_hook() -> None:
    """Register one hook for good: removing it could disturb another thread that is in a step."""
    from torch.optim.optimizer import register_optimizer_step_pre_hook

    register_optimizer_step_pre_hook(_before_step)


def _before_step(optimizer: Any, *_: Any) -> None:
    if not torch_module.loaded().compiler.is_compiling():
        for reference in _watches.copy():
            if (watch := reference()) is not None:
                watch.note_step(optimizer)


def _is_copy(parameter: Any, sent: Iterable[Any]) -> bool:
    """Return whether a sent tensor has a parameter's values, as it has those of its master weight."""
    return any(hasattr(each, "shape") and leaves.are_close(each, parameter.detach()) for each in sent)


def _addresses(values: Iterable[Any]) -> set[tuple[str, int]]:
    """Return where tensors begin; arrays from `.numpy()` and reshaped views begin at the same place."""
    return {(extent.device, extent.address) for extent in map(extent_of, values) if extent}


def _live_modules() -> list[Any]:
    """Return all torch modules of the process, which takes about a tenth of a second."""
    module_type = torch_module.loaded().nn.Module
    return [each for each in find_instances(module_type) if "_modules" in vars(each)]


def _outside_module(sent: Mapping[str, Any], module: Any) -> list[Any]:
    """Return the sent values whose names are not those of a module's tensors. module: may be None."""
    own_names = frozen.tensors(module) if module is not None else {}
    return [value for name, value in sent.items() if name not in own_names]


def _copied_elements(values: Iterable[Any], modules: list[Any]) -> int:
    """Return the number of elements in the tensors that are no module's own."""
    own = _addresses(each for module in modules for each in (*module._parameters.values(), *module._buffers.values()))
    tensors = (value for value in values if hasattr(value, "shape") or isinstance(value, float))
    return sum(math.prod(leaves.shape_of(each)) for each in tensors if not _addresses([each]) & own)


def _chosen_names(parameters: list[Any], modules: list[Any], chosen: Callable[[str], bool]) -> list[str]:
    """Return names such as "Head.weight" for those parameters that the job's patterns choose."""
    return [f"{owner}.{name}" if owner else name for owner, name in _names(parameters, modules) if chosen(name)]


def _names(parameters: list[Any], modules: list[Any]) -> list[tuple[str, str]]:
    """Return the class of each parameter's outermost module, and its name there."""
    children = {id(child) for module in modules for child in module._modules.values()}
    roots = (module for module in modules if id(module) not in children)
    known = {id(each): (type(root).__name__, name) for root in roots for name, each in root.named_parameters()}
    return [known.get(id(each), ("", f"a parameter of shape {list(each.shape)}")) for each in parameters]
