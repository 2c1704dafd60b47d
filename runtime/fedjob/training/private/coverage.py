"""Which of a round's steps the probes repeat: one that took a path through the script that they have not seen.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any

_SEVERAL = "several records"  # a step on one record cannot show how the script combines them


@dataclass(frozen=True)
class TakenStep:
    """What it takes to repeat a step. norms: of each row's gradient. generators: their state before the step."""

    dataset: Any
    rows: Sequence[int]
    norms: Sequence[float]
    calls: Set[str]
    generators: Mapping[str, Any]

    @property
    def path(self) -> Set[str]:
        """The functions of torch that the script called, which stand for its path."""
        return self.calls | {_SEVERAL} if len(self.rows) > 1 else self.calls


class Coverage:
    """The paths that have been probed in this process, and the step that is due."""

    def __init__(self) -> None:
        self.due: TakenStep | None = None
        self._probed: set[str] = set()
        self._is_final = False

    def consider(self, step: TakenStep) -> None:
        """Make a step the due one if it has more unseen calls, or as many and a more unusual record."""
        if self._is_final or step.path <= self._probed:
            return
        if self.due is None or self._rank(step) > self._rank(self.due):
            self.due = step

    def settle(self, *, drifts: bool) -> None:
        """Note that the due step has passed. drifts: the script seems to count iterations, probes among them.

        Such a script is probed only once: its path may depend on the data, and its schedule must not.
        """
        assert self.due is not None
        self._probed |= self.due.path
        self._is_final = drifts
        self.due = None

    def _rank(self, step: TakenStep) -> tuple[bool, int, float]:
        unseen = step.path - self._probed
        return _SEVERAL in unseen, len(unseen), max(step.norms)
