"""The contract between the client and `fedjob.private`, for differential privacy with the unit Record.  PURE"""

from __future__ import annotations

from typing import Any, Protocol

from ...tensors.tree import Tree

MISSING = (
    "spec.privacy.differential.unit is Record, but the script does not train privately: call `model, optimizer, loader "
    "= fedjob.private(model, optimizer, dataset)` and train with these, or use the unit Site"
)


class PrivateTraining(Protocol):
    """Training with noise in every step. It takes no step outside a round that the client has begun."""

    def begin(self, keep: Any) -> None:
        """Allow the steps of one round: the script has got the model of a Train task, with this kept state."""

    def begin_evaluation(self) -> None:
        """Ignore all steps: the script has got the model of an Evaluate task, and may run its training loop on it."""

    def check(self, params: Tree, received: Tree) -> None:
        """Raise LocalProtocolError if the weights that the script sends may not leave."""

    def close(self) -> None:
        """Leave the script's module: the client leaves the job."""
