"""Checks that a script's loop loads the model of each task, and answers the task."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from typing_extensions import override

from ...model import FLModel, read_mark
from ...model.receipt import Receipt
from ...model.task_kinds import EVALUATE, TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ..messages import Result, model_digest
from ..observer import Observer, Warn
from ..outbound.withheld import NOT_ANSWERED, NOT_LOADED

# A correct script may retry a task, and may repeat either call many times while it works.
_MOST_PASSES = 5  # through `is_running` and then `receive`
_MOST_CALLS = 20  # in a loop that has only one of the two


@dataclass
class _Task:
    """What the script has done with its current task.

    watched: the model that it got without `into`. params_id: identifies the params of that model.
    is_polled: `is_running` was the latest call.
    """

    key: wire.Key | None = None
    watched: FLModel | None = None
    params_id: int = 0
    is_loaded: bool = False
    is_polled: bool = False
    polls: int = 0
    receives: int = 0
    passes: int = 0


class LoopCheck(Observer):
    """Gives the warnings `ModelNotLoaded` and `TaskNotAnswered`."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self._task = _Task()
        self._has_polled = False

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Start afresh with each new task."""
        key = task.key if task is not None else None
        if key != self._task.key:
            self._task = _Task(key)

    @override
    def on_poll(self) -> None:
        """Warn of a loop that calls nothing but `is_running`."""
        task = self._task
        self._has_polled = True
        task.is_polled = True
        task.polls += 1
        if task.polls > _MOST_CALLS and not task.receives:
            self._warn("TaskNotAnswered", NOT_ANSWERED)

    @override
    def on_hand_over(self, model: FLModel, *, is_in_place: bool, may_wait: bool) -> None:
        """Watch the model from now on, and count the pass."""
        task = self._task
        has_loaded_again = is_in_place or (task.watched is not None and read_mark.is_read(task.watched))
        task.is_loaded |= has_loaded_again
        if task.watched is None and not is_in_place:
            task.watched = model
            task.params_id = id(model.params)
        if task.watched is not None:
            read_mark.mark_unread(task.watched)
        # A script at work may ask for the round's number, or whether its task is still open.
        starts_over = may_wait and (has_loaded_again or not task.is_loaded)
        if starts_over or not task.receives:
            self._count_receive()

    def _count_receive(self) -> None:
        task = self._task
        task.receives += 1
        task.passes += task.is_polled
        task.is_polled = False
        if task.passes > _MOST_PASSES or (task.receives > _MOST_CALLS and not self._has_polled):
            self._warn("TaskNotAnswered", NOT_ANSWERED)

    @override
    def on_result(self, model: FLModel) -> None:
        """Note whether the script has read the params, or returns them as they came."""
        task = self._task
        if task.watched is None or task.is_loaded:
            return
        task.is_loaded = read_mark.is_read(task.watched) or (
            model is task.watched and id(model.params) == task.params_id
        )

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Warn of a result that cannot depend on the model of its task."""
        needs_model = result.task.key.kind in (TRAIN.name, EVALUATE.name) and model_digest(result.task)
        if needs_model and not self._task.is_loaded:
            self._warn(MODEL_NOT_LOADED, NOT_LOADED)

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Leave the received model to the script alone."""
        self._task = _Task()
