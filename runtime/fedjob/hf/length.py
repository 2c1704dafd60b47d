"""The length of a round and of the whole training, from the arguments for one round.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from numbers import Integral, Real


def choose_limits(local_epochs: object, local_steps: object) -> dict[str, float]:
    """Return the training arguments for a round of this length; none if neither is given. Raises ValueError."""
    if local_epochs is not None and local_steps is not None:
        raise ValueError("patch(): got both local_epochs and local_steps; pass only one")
    if local_steps is not None:
        if not isinstance(local_steps, Integral) or int(local_steps) < 1:
            raise ValueError(f"patch(): local_steps is {local_steps!r}, expected an integer of at least 1")
        return {"max_steps": int(local_steps)}
    if local_epochs is not None:
        if not isinstance(local_epochs, Real) or not 0 < float(local_epochs) < math.inf:
            raise ValueError(f"patch(): local_epochs is {local_epochs!r}, expected a number above 0")
        return {"num_train_epochs": float(local_epochs), "max_steps": -1}  # a positive max_steps would take precedence
    return {}


@dataclass(frozen=True)
class Length:
    """Rounds of a site, with the optimizer steps and epochs that they allow. A round that stops early counts whole."""

    rounds: int = 0
    steps: int = 0
    epochs: float = 0.0

    def after_steps(self, rounds: int, max_steps: int) -> Length:
        """Return the length after further rounds of `max_steps`."""
        return replace(self, rounds=self.rounds + rounds, steps=self.steps + rounds * max_steps)

    def after_epochs(self, rounds: int, epochs: float, epoch_steps: int) -> Length:
        """Return the length after further rounds of `epochs`, each with at least one step.

        The sum is rounded up, not each round: two rounds of half an epoch of 5 steps have 3 and 2.
        """
        total = round(self.epochs + rounds * epochs, 9)  # 3 * 0.1 is above 0.3
        steps = math.ceil(total * epoch_steps) - math.ceil(self.epochs * epoch_steps)
        return Length(self.rounds + rounds, self.steps + max(steps, rounds), total)
