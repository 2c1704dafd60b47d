"""The rounds of a script that trains with `fedjob.private`."""

from __future__ import annotations

from typing import override

from ...model.task_kinds import EVALUATE, TRAIN
from ..observer import Observer, Received
from ..outbound.private_training import PrivateTraining


class PrivateRounds(Observer):
    """Tells a private training when a round begins; it takes no step outside one."""

    def __init__(self, training: PrivateTraining) -> None:
        self._training = training

    @override
    def on_receive(self, received: Received) -> None:
        """Allow the steps of one round."""
        if received.task.key.kind == TRAIN.name:
            self._training.begin(received.model.keep)
        elif received.task.key.kind == EVALUATE.name:
            self._training.begin_evaluation()
