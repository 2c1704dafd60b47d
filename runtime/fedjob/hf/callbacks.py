"""The callbacks of a trainer across rounds. transformers takes each `train` for a whole training; here it is a part.

Callbacks get `on_train_begin` and `on_train_end` in each round. Reporting integrations open and close a run there,
so they get each once.
"""

from __future__ import annotations

import atexit
import copy
import logging
import operator
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any

from ..client import Client
from ..training.patches import overridden
from ..training.plain_state import is_plain, same

log = logging.getLogger("fedjob")
_SEEN = "_fedjob_seen"  # on a callback that has been in a round of this process


def check(trainer: Any) -> None:
    """Raise ValueError for a callback that has no meaning in rounds."""
    if _of_class(trainer, "BEMACallback"):
        raise ValueError(
            "fedjob cannot train with BEMACallback: it would average this site's weights alone, and start again in "
            "each round; remove it"
        )


def remove_jit_checkpoint(trainer: Any) -> None:
    """Let SIGTERM end the process: the callback would go on, and send part of a round as the whole."""
    for each in _of_class(trainer, "JITCheckpointCallback"):
        each.on_train_end(trainer.args, trainer.state, trainer.control)  # puts the signal's handler back
        trainer.remove_callback(each)
        log.warning(
            "ignoring enable_jit_checkpoint (JITCheckpointCallback): a site that is stopped repeats its round from "
            "the global model, not from a checkpoint"
        )


class Reporters:
    """The reporting integrations of a trainer that have an open run."""

    def __init__(self, trainer: Any) -> None:
        self._trainer = trainer
        self._open: list[Any] = []

    def begin(self) -> list[Any]:
        """Return the callbacks that get this round's `on_train_begin`."""
        callbacks = self._trainer.callback_handler.callbacks
        begins = [each for each in callbacks if each not in self._open]
        if opened := [each for each in begins if _reports(each)]:
            for earlier in _UNCLOSED - {self}:  # the script has made a new trainer
                earlier.end()
            self._open += opened
            _UNCLOSED.add(self)
        return begins

    def others(self) -> list[Any]:
        """Return the callbacks that get this round's `on_train_end`."""
        return [each for each in self._trainer.callback_handler.callbacks if each not in self._open]

    def end(self) -> None:
        """Close the runs."""
        _UNCLOSED.discard(self)
        trainer, ending, self._open = self._trainer, self._open, []
        with overridden(trainer.callback_handler, callbacks=ending):
            trainer.callback_handler.on_train_end(trainer.args, trainer.state, trainer.control)


_UNCLOSED: set[Reporters] = set()


@atexit.register
def close_runs() -> None:
    """Close the runs of all trainers. No round knows that it is the last, and a final evaluation may follow it."""
    for each in list(_UNCLOSED):
        each.end()


class CallbackStates:
    """What callbacks with `ExportableState` have learned. Their settings are the script's."""

    def __init__(self, trainer: Any, client: Client) -> None:
        self._trainer, self._client = trainer, client
        self._given: dict[str, Mapping[str, Any]] = {}  # their arguments before this round
        self._learned: Mapping[str, Mapping[str, Any]] = {}

    def restore(self, saved: Mapping[str, Mapping[str, Any]] | None) -> None:
        """Continue from what `read` has returned; None in the first round."""
        self._learned = saved or {}
        for key, each in self._exportable().items():
            for name, value in self._learned.get(key, {}).items():
                setattr(each, name, value)
            self._given[key] = copy.deepcopy(each.state().get("args", {}))
        for each in _of_class(self._trainer, "SyncRefModelCallback"):
            if saved is not None and not hasattr(each, _SEEN):
                self._lost("sync_ref_model (SyncRefModelCallback): the reference model is not saved between rounds")
            setattr(each, _SEEN, True)

    def read(self) -> dict[str, dict[str, Any]]:
        """Return the attributes of each callback, and those of its arguments that training has changed."""
        found = {}
        for key, each in self._exportable().items():
            state, given, learned = each.state(), self._given.get(key, {}), self._learned.get(key, {})
            args = state.get("args", {})
            changed = {name: args[name] for name in args if name in learned or not _equal(args[name], given.get(name))}
            if is_plain(values := changed | state.get("attributes", {})):
                found[key] = values
            else:
                self._lost(
                    f"{type(each).__name__}.state() has other values than numbers, text, tensors, lists and dicts"
                )
        return found

    def _lost(self, why: str) -> None:
        self._client.warn("StateNotRestored", f"{why}, so a new process or trainer starts it afresh")

    def _exportable(self) -> dict[str, Any]:
        """Return the callbacks by their class and their number within it."""
        found: dict[str, Any] = {}
        for each in _of_class(self._trainer, "ExportableState"):
            name = type(each).__name__
            found[f"{name}/{sum(key.startswith(f'{name}/') for key in found)}"] = each
        return found


@contextmanager
def early_stopping_afresh(trainer: Any) -> Iterator[None]:
    """Let `EarlyStoppingCallback` see this round alone: earlier scores are those of another model."""
    with ExitStack() as stack:
        for each in _of_class(trainer, "EarlyStoppingCallback"):
            each.early_stopping_patience_counter = 0
            if hasattr(each, "check_metric_value"):
                stack.enter_context(overridden(each, check_metric_value=_with_own_best(each.check_metric_value)))
        yield


def _with_own_best(check_metric_value: Callable[..., None]) -> Callable[..., None]:
    """Compare with the round's best score. That of the trainer's state also decides which checkpoint is kept."""
    best: float | None = None

    def compare(args: Any, state: Any, control: Any, value: float) -> None:
        nonlocal best
        with overridden(state, best_metric=best):
            check_metric_value(args, state, control, value)
        if best is None or (operator.gt if args.greater_is_better else operator.lt)(value, best):
            best = value

    return compare


def _equal(one: Any, other: Any) -> bool:
    return not is_plain(one) or same(one, other)  # an object among the arguments is a setting


def _of_class(trainer: Any, name: str) -> list[Any]:
    """Return the callbacks of a class, by its name: it may be missing in this version, or belong to TRL."""
    return [each for each in trainer.callback_handler.callbacks if name in (c.__name__ for c in type(each).__mro__)]


def _reports(callback: Any) -> bool:
    return any(kind.__module__.startswith("transformers.integrations.") for kind in type(callback).__mro__)
