"""The handlers of a trainer and its evaluators, and what they need to work in rounds."""

from __future__ import annotations

import inspect
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Any

from ignite.engine import Engine
from ignite.handlers import Checkpoint, EarlyStopping
from ignite.metrics import Metric
from monai.handlers import CheckpointLoader, EarlyStopHandler, ValidationHandler
from torch.optim.lr_scheduler import LRScheduler

from ..telemetry.warnings import STATE_NOT_RESTORED
from ..training.patches import Patches, overridden
from ..training.plain_state import decoded, encoded


def find(engine: Any, kind: Any = object) -> list[Any]:
    """Return the handlers of a class that are attached to an engine, each once."""
    owners = (_owner(function) for entries in engine._event_handlers.values() for function, *_ in entries)
    return list({id(each): each for each in owners if isinstance(each, kind)}.values())


def find_evaluators(trainer: Any) -> list[Any]:
    """Return the evaluators of a trainer's ValidationHandlers, each once."""
    return list(dict.fromkeys(each.validator for each in find(trainer, ValidationHandler)))


def find_schedulers(trainer: Any) -> list[Any]:
    """Return the learning rate schedulers that handlers hold. One that follows a metric is usually the evaluator's."""
    held = (value for each in _find_all(trainer) for value in (each, *getattr(each, "__dict__", {}).values()))
    return list(dict.fromkeys(each for each in held if isinstance(each, LRScheduler)))


def mute(engine: Any, kind: Any, patches: Patches) -> None:
    """Detach the handlers of a class until the patches end, which also detaches any that are added meanwhile."""
    remaining = defaultdict[Any, list[Any]](list)
    for event, entries in engine._event_handlers.items():
        # An empty list for EXCEPTION_RAISED would make Ignite swallow exceptions.
        if others := [entry for entry in entries if not isinstance(_owner(entry[0]), kind)]:
            remaining[event] = others
    patches.set(engine, "_event_handlers", remaining)


def load_checkpoints(trainer: Any) -> None:
    """Run each CheckpointLoader once. Those of the trainer come last, and so decide the initial model."""
    for engine in (*find_evaluators(trainer), trainer):
        for loader in find(engine, CheckpointLoader):
            # The checkpoint may hold an engine's state, whose lengths are those of another training.
            with overridden(engine.state, max_epochs=None, epoch_length=engine.state.epoch_length):
                loader(engine)


def reset_early_stopping(trainer: Any) -> None:
    """Let early stopping forget its best score, which is that of another model."""
    for each in _find_all(trainer, EarlyStopHandler | EarlyStopping):
        stopping = each._handler if isinstance(each, EarlyStopHandler) else each
        stopping.counter = 0
        stopping.best_score = None


def read_states(trainer: Any, warn: Callable[[str, str], None]) -> dict[str, Any]:
    """Return the state dicts of the handlers that have one, as plain values."""
    states = {}
    for key, handler in _find_stateful(trainer).items():
        try:
            states[key] = encoded(handler.state_dict())
        except TypeError as e:
            warn(STATE_NOT_RESTORED, f"a new process starts {type(handler).__name__} afresh: its state holds {e}")
    return states


def write_states(trainer: Any, states: Mapping[str, Any]) -> None:
    """Load what `read_states` has returned."""
    for key, handler in _find_stateful(trainer).items():
        if key in states:
            handler.load_state_dict(decoded(states[key]))


def _find_stateful(trainer: Any) -> dict[str, Any]:
    """Return the handlers whose state continues, by their class and their position among those of that class."""
    found = {}
    counts = defaultdict[str, int](int)
    for each in _find_all(trainer):
        has_state = hasattr(each, "state_dict") and hasattr(each, "load_state_dict")
        if has_state and not isinstance(each, Checkpoint | EarlyStopping | Engine | LRScheduler | Metric):
            name = type(each).__qualname__
            counts[name] += 1
            found[f"{name} {counts[name]}"] = each
    return found


def _find_all(trainer: Any, kind: Any = object) -> list[Any]:
    return [each for engine in (trainer, *find_evaluators(trainer)) for each in find(engine, kind)]


def _owner(function: Any) -> Any:
    """Return the object behind an event's function, which may be a method inside the wrapper of an event filter."""
    function = inspect.unwrap(function, stop=inspect.ismethod)
    return getattr(function, "__self__", function)
