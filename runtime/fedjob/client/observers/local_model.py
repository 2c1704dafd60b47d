"""A line in the site's log about the model that a script has after its loop."""

from __future__ import annotations

import logging
from typing import override

from ...model.receipt import Receipt
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer

log = logging.getLogger("fedjob")
_LOCAL_MODEL = (
    "the script ends with its locally trained weights; to receive the final model, set "
    "spec.workflow.options.evaluate: true"
)


class LocalModelNote(Observer):
    """Logs at INFO level, because many correct scripts use their local model after the loop."""

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Log after the last update, because a script that counts its rounds makes no further call."""
        if result is None or not (result.is_of_training and result.is_of_last_round):
            return
        options = result.config.workflow.get("options", {})
        if options.get("evaluate") is False:  # not every workflow has this option
            log.info(_LOCAL_MODEL)
