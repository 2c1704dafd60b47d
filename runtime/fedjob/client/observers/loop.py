"""Checks that a script's loop loads the model of each task, and answers the task."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import override

from ...api.config import SiteConfig
from ...api.defects import Defect, is_accepted
from ...api.v1alpha1.traits import Schedule
from ...base.text.formatting import round_text
from ...model import FLModel, read_mark
from ...model.description import listed
from ...model.receipt import Receipt
from ...model.task_kinds import EVALUATE, TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ...transport.wire import wire_pb2 as wire
from ..messages import Result, is_final_evaluation, model_digest
from ..observer import Observer, ReportDefect, Warn
from ..outbound.withheld import NOT_ANSWERED

log = logging.getLogger("fedjob")
_NOT_LOADED = "the script sent a result without loading the global model"
_INTO_COPIES = (
    "receive(into=…) got temporary copies of {}, so the script's model keeps its own weights; pass the module or its "
    "variables, such as model.weights in Keras, or omit into= and load the params that receive() returns"
)
_NO_METRICS = "sending no metrics: the script has not loaded the global model, so they would score other weights"

# A correct script may retry a task, and may repeat either call many times while it works.
_MOST_PASSES = 5  # through `is_running` and then `receive`
_MOST_CALLS = 20  # in a loop that has only one of the two


@dataclass
class _Task:
    """What the script has done with its current task.

    watched: the model that it got without `into`. params_id: identifies the params of that model.
    was_loaded: before the latest `receive`. is_polled: `is_running` was the latest call. copies: see `on_receive_into_copies`.
    """

    key: wire.Key | None = None
    watched: FLModel | None = None
    params_id: int = 0
    is_loaded: bool = False
    was_loaded: bool = False
    is_polled: bool = False
    polls: int = 0
    receives: int = 0
    passes: int = 0
    is_abandoned: bool = False
    copies: Sequence[str] = ()


class LoopCheck(Observer):
    """Reports the defect `ModelNotLoaded`, and gives the warning `TaskNotAnswered`.

    A loop that only trains is correct, so the final evaluation is answered for it.
    """

    def __init__(self, config: SiteConfig, warn: Warn, report: ReportDefect) -> None:
        self._config = config
        self._report = report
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
            self._note_unanswered()

    @override
    def on_hand_over(self, model: FLModel, *, is_in_place: bool, may_wait: bool) -> None:
        """Watch the model from now on, and count the pass."""
        task = self._task
        has_read = task.watched is not None and read_mark.is_read(task.watched)
        has_loaded_again = is_in_place or has_read
        task.was_loaded = task.is_loaded or has_read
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
            self._note_unanswered()

    def _note_unanswered(self) -> None:
        key = self._task.key
        if key is not None and is_final_evaluation(key, self._config):
            self._task.is_abandoned = True
        else:
            self._warn("TaskNotAnswered", NOT_ANSWERED)

    @override
    def abandons_task(self, task: wire.Task) -> bool:
        """Return whether the loop keeps passing over the final evaluation."""
        if self._task.is_abandoned:
            log.info(
                "%s: sending no metrics, as the loop passes over this task", round_text(task.key.round, task.key.kind)
            )
        return self._task.is_abandoned

    @override
    def on_receive_into_copies(self, names: Sequence[str], model: FLModel) -> None:
        """Count the model as loaded only if the script goes on to read its params."""
        task = self._task
        task.copies = names
        task.is_loaded = task.was_loaded
        task.watched = model
        read_mark.mark_unread(model)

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
    def omits_metrics(self, task: wire.Task) -> bool:
        """Return whether the script may use its own weights here, whose scores must not pass for the global model's."""
        if not (self._ignores_model(task) and self._may_use_own_weights(task)):
            return False
        if is_accepted(self._config.accept, Defect(MODEL_NOT_LOADED, "", self._config.site)):
            return False  # the report says what the metrics score
        log.warning("%s: %s", round_text(task.key.round, task.key.kind), _NO_METRICS)
        return True

    @override
    def on_encode(self, result: Result) -> None:
        """Report a result that cannot depend on the model of its task."""
        has_content = result.is_of_training or result.model.metrics or result.scores
        if not has_content or not self._ignores_model(result.task) or self._may_use_own_weights(result.task):
            return
        copies = self._task.copies
        self._report(Defect(MODEL_NOT_LOADED, _INTO_COPIES.format(listed(copies)) if copies else _NOT_LOADED))

    def _ignores_model(self, task: wire.Task) -> bool:
        """Return whether the script has left the global model of a task unused, although the workflow relies on it."""
        traits = self._config.traits
        if self._task.is_loaded or not model_digest(task) or traits.runs_user_code or not traits.has_global_model:
            return False
        scores_personal_model = self._config.workflow["type"] == "Ditto"
        return task.key.kind == TRAIN.name or (task.key.kind == EVALUATE.name and not scores_personal_model)

    def _may_use_own_weights(self, task: wire.Task) -> bool:
        """Return whether a task is the first round's training, or the final evaluation of a job of one round."""
        config = self._config
        if task.key.kind == EVALUATE.name:
            return config.workflow["rounds"] == 1 and not config.traits.scores_models_of_sites
        continues_other_sites = config.traits.schedule is Schedule.IN_TURN and len(config.sites) > 1
        return task.key.round == 0 and not continues_other_sites

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Leave the received model to the script alone."""
        self._task = _Task()
