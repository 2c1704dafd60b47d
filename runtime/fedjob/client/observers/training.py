"""Checks that a script's results contain what it has trained, and that it has trained the global model."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any, override

from ...api.config import SiteConfig
from ...model import FLModel
from ...model.task_kinds import TRAIN
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ..messages import Result, model_digest
from ..observer import Observer, Received
from ..weights import unchanged, zero
from ..weights.module_watch import ModuleWatch

log = logging.getLogger("fedjob")


class TrainingCheck(Observer):
    """Shows each received model to the `ModuleWatch`, and logs if the site's updates change nothing."""

    def __init__(self, config: SiteConfig, module_watch: ModuleWatch) -> None:
        self._config = config
        self._module_watch = module_watch
        self._has_trained = False  # in this process
        self._unchanged: unchanged.UnchangedUpdates | None = None  # while the site's updates may change nothing

    @override
    def on_receive(self, received: Received) -> None:
        """Take what the checks of the result need, before the script changes the model."""
        if received.task.key.kind == TRAIN.name and not self._config.traits.trains_freely:
            self._begin_training(received)

    @override
    def on_receive_into(self, task: wire.Task, module: Any, model: FLModel) -> None:
        """Raise ValueError if the module is not the job's model."""
        self._module_watch.received_into(task, zero.choose_module(module, model.params), model)

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Log if this site's updates do not change the model."""
        if self._unchanged is None or not result.is_of_training or result.model.params is None:
            return
        if result.added or not self._unchanged.is_unchanged(result.model):
            self._unchanged = None
            return
        # A single update proves little: a warm-up may begin with a learning rate of 0.
        if self._unchanged.count > 1 or result.is_of_last_round:
            self._unchanged = None
            log.warning(unchanged.MESSAGE)  # the job fails only if no site trains; see `server.unchanged_model`

    def _begin_training(self, received: Received) -> None:
        if received.model.params is None or received.layout is None:
            return
        self._module_watch.begin_training(frozenset(received.layout.by_name))
        # After its first update, a site may have converged; then only the optimizers' steps are a reason to look.
        is_first_update = not self._has_trained and not received.task.counted
        if self._unchanged is None and (is_first_update or self._module_watch.steps_may_have_missed):
            self._unchanged = unchanged.UnchangedUpdates()
        self._has_trained = True
        if self._unchanged is not None:
            self._unchanged.note_received(received.model.params, received.layout, model_digest(received.task))
