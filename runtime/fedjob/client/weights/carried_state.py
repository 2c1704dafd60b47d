"""The optimizers and schedulers that a script carries from round to round in its own variables.

They are found on the heap, once, in a process that has replaced another. Do not extend this inspection.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Mapping
from typing import Any

from ...base.heap import find_instances
from ...tensors import foreign, torch_module

_KERAS_COUNTERS = 2  # the variables of a stateless optimizer: its iterations and its learning rate


class TorchOptimizers:
    """The torch optimizers and schedulers that start from nothing in this process. Create it before its first round."""

    def __init__(self) -> None:
        torch = torch_module.loaded()
        optimizers = find_instances(torch.optim.Optimizer) if torch else ()
        # `load_state_dict` replaces the state, so a script that calls it in each round chooses where the round starts.
        self._built = weakref.WeakKeyDictionary({each: each.state for each in optimizers if hasattr(each, "state")})
        self._schedulers = weakref.WeakSet(find_instances(torch.optim.lr_scheduler.LRScheduler) if torch else ())
        self._fresh = weakref.WeakSet[Any]()

    def note_start(self, optimizer: Any) -> None:
        """Look at an optimizer before its first step of this process's first round."""
        self._fresh |= {each for each in self._list_with_schedulers(optimizer) if not has_progress(each)}

    def find_carried(self, optimizer: Any) -> list[str]:
        """Return the classes of what has started from nothing, and now brings its state into a later round."""
        found = self._list_with_schedulers(optimizer)
        names = [type(each).__name__ for each in found if each in self._fresh and has_progress(each)]
        self._fresh -= set(found)
        return names

    def find_built_once(self, *, is_cleared: bool) -> list[str]:
        """Return the classes of what has started from nothing, was built before the loop, and has a state by now.

        is_cleared: the script is known to clear the state of its optimizers.
        """
        optimizers = [each for each, state in self._built.items() if each.state is state and not is_cleared]
        found = (each for each in (*optimizers, *self._schedulers) if each in self._fresh)
        return [type(each).__name__ for each in found if has_progress(each)]

    def _list_with_schedulers(self, optimizer: Any) -> list[Any]:
        return [optimizer, *(each for each in self._schedulers if getattr(each, "optimizer", None) is optimizer)]


class KerasOptimizers:
    """The Keras optimizers that have not stepped before this process's first round. Create it before that round."""

    def __init__(self) -> None:
        keras: Any = sys.modules.get("keras")
        found = find_instances(keras.optimizers.Optimizer) if hasattr(keras, "Variable") else ()  # Keras 3
        self._fresh = [weakref.ref(each) for each in found if not _count_steps(each)]
        self._first_steps: list[int] = []  # of each, in the first round

    def note_first_round(self) -> None:
        """Look at the optimizers after the first round."""
        self._first_steps = [_count_steps(reference()) for reference in self._fresh]

    def find_carried(self) -> list[str]:
        """Return the classes of those with moments or a schedule that have counted on through the second round.

        Keras has no hook before a step. If the script resets or restores an optimizer, its count does not double.
        """
        pairs = zip((reference() for reference in self._fresh), self._first_steps, strict=True)
        carried = (each for each, steps in pairs if each is not None and 0 < 2 * steps <= _count_steps(each))
        # A schedule takes the place of the learning rate's variable.
        return [type(each).__name__ for each in carried if len(each.variables) != _KERAS_COUNTERS]


def _count_steps(optimizer: Any) -> int:
    return 0 if optimizer is None else int(foreign.to_numpy(optimizer.iterations))


def has_progress(holder: Any) -> bool:
    """Return whether the next step of an optimizer or a scheduler depends on earlier ones."""
    if not isinstance(holder, torch_module.loaded().optim.Optimizer):
        return bool(getattr(holder, "last_epoch", 0) > 0)
    return any(_has_stepped(state) for state in getattr(holder, "state", {}).values())


def _has_stepped(state: Any) -> bool:
    if not isinstance(state, Mapping):
        return False
    if "step" in state:  # Adagrad has a state before its first step
        return bool(state["step"] > 0)
    return any(value is not None for value in state.values())
