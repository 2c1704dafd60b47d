"""The warning `NotFinalModel`: after its loop, a script takes its local model for the job's result."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

from typing_extensions import override

from ...config import SiteConfig
from ...model.receipt import Receipt
from ...model.task_kinds import EVALUATE
from ...tensors.safetensors import Encoder
from ...wire import wire_pb2 as wire
from .. import after_loop
from ..messages import Result
from ..observer import Observer, Received, Warn

log = logging.getLogger("fedjob")
_NOT_FINAL = (
    "the script uses its model after the loop, but that is this site's local model, not the final global model; "
    "with spec.workflow.options.evaluate: true, sites receive the final model in a last task. Else load the job's "
    "model.safetensors with fedjob.load"
)


class LocalModelCheck(Observer):
    """Follows which of the script's objects holds a local model. offered: the script's initial model, if any."""

    def __init__(self, config: SiteConfig, warn: Warn, offered: Any) -> None:
        self._config = config
        self._warn = warn
        self._local: Any = None  # None once the script has the final global model
        # A script that loads models itself never passes its module, so the tensors that it sends stand for that.
        self._sent = after_loop.SentModule()
        self._sent.add(offered)

    @override
    def on_receive(self, received: Received) -> None:
        """Assume that a script that has loaded earlier models itself loads this one too."""
        if self._local is self._sent:
            self.on_load(received.task, self._sent)

    @override
    def on_load(self, task: wire.Task | None, module: Any) -> None:
        """Remember the module, unless it now holds the final model."""
        is_evaluation = task is not None and task.key.kind == EVALUATE.name
        is_final = is_evaluation and not self._config.traits.scores_models_of_sites
        self._local = None if is_final else module

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Remember the trained tensors, unless the script receives into a module."""
        knows_module = self._local is not None and self._local is not self._sent
        if result.is_of_training and not knows_module:
            self._sent.add(result.model.params)
            self._local = self._sent if self._sent else None

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Check after the job's last task, because a script that counts its rounds makes no further call."""
        evaluation_follows = self._config.workflow.get("options", {}).get("evaluate")
        if result is not None and result.is_of_last_round and not evaluation_follows:
            self._check()

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Check when the job is complete."""
        if task is None:
            self._check()

    def _check(self) -> None:
        local = self._local
        self._local = None
        if local is None:
            return
        if after_loop.uses(local):
            self._warn("NotFinalModel", _NOT_FINAL)
        elif local is not self._sent:  # the script may reach it in a way that its source does not show
            log.warning("the script's model is this site's local one, not the final global model of the job")
