"""Which step the probes repeat: one that takes a path through the script that they have not seen.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any

_SEVERAL = "several records"  # a step on one record cannot show how the script combines them
_MOST_FAILURES = 3  # in a row: a loop may block the probes only in some iterations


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
    obstacle: why the last probes that failed could not run. has_given_up: a path stays unchecked for good.
    """

    def __init__(self) -> None:
        self.due: TakenStep | None = None
        self.has_probed = False
        self.has_tried = False
        self.has_given_up = False
        self.obstacle = ""
        self.too_slow: set[int] = set()
        self._probed: set[str] = set()
        self._failures = 0

    @property
    def is_verified(self) -> bool:
        """Whether probes have run, and none that was due has been blocked since."""
        return self.has_probed and not self.has_given_up and self._failures == 0

    def consider(self, step: TakenStep) -> None:
        """Make a step the due one if it has more unseen calls."""
        if step.path <= self._probed:
            return
        if self.due is None or self._rank(step) > self._rank(self.due):
            self.due = step

    def settle(self, step: TakenStep) -> None:
        """Note that a step has been probed."""
        self.has_probed = True
        self._dismiss(step)

    def count_failure(self, step: TakenStep) -> None:
        """Note that the probes of the due step could not run before a batch. It stays due for a few more batches."""
        self._failures += 1
        if self._failures == _MOST_FAILURES:
            self.has_given_up = True
            self._dismiss(step)

    def _dismiss(self, step: TakenStep) -> None:
        self._probed |= step.path
        self._failures = 0
        self.due = None

    def _rank(self, step: TakenStep) -> tuple[bool, int]:
        unseen = step.path - self._probed
        return _SEVERAL in unseen, len(unseen)
