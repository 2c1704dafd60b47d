"""Which step the probes repeat: one that takes a path through the script that they have not seen.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any

_SEVERAL = "several records"  # a step on one record cannot show how the script combines them


@dataclass(frozen=True)
class TakenStep:
    """What it takes to repeat a step. generators: their state before it. calls: none for a step that is still to come."""

    dataset: Any
    rows: Sequence[int]
    generators: Mapping[str, Any]
    calls: Set[str] = frozenset()

    @property
    def path(self) -> Set[str]:
        """The functions of torch that the script called, which stand for its path."""
        return self.calls | {_SEVERAL} if len(self.rows) > 1 else self.calls


class Coverage:
    """The paths that have been probed in this process, and the step that is due.

    has_tried, has_probed: probes have started, and have run to their end. too_slow: sizes of probes that timed out.
    """

    def __init__(self) -> None:
        self.due: TakenStep | None = None
        self.has_probed = False
        self.has_tried = False
        self.too_slow: set[int] = set()
        self._probed: set[str] = set()

    def consider(self, step: TakenStep) -> None:
        """Make a step the due one if it has more unseen calls."""
        if step.path <= self._probed:
            return
        if self.due is None or self._rank(step) > self._rank(self.due):
            self.due = step

    def settle(self, step: TakenStep) -> None:
        """Note that a step has been probed."""
        self.has_probed = True
        self.dismiss(step)

    def dismiss(self, step: TakenStep) -> None:
        """Stop asking for probes of a step's path."""
        self._probed |= step.path
        self.due = None

    def _rank(self, step: TakenStep) -> tuple[bool, int]:
        unseen = step.path - self._probed
        return _SEVERAL in unseen, len(unseen)
