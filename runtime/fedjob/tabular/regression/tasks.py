"""The tasks of a regression.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ...model.task_kinds import TaskKind, table
from ...workflows.requests import ANSWER

ENROL: Final = TaskKind("Enrol", returns=(ANSWER,), stands_for_round=True)  # its answer is the site's key, if any
SUM: Final = TaskKind("Sum", returns=(ANSWER,), adds_upload=True)
TASK_KINDS: Final = table(ENROL, SUM)


@dataclass(frozen=True)
class Request:
    """What a task asks for: the `Totals` in iteration 0, else the `Derivatives` at some coefficients.

    centres: to subtract from the columns, so that the sums keep their precision. own_effects: the sites with a
    coefficient of their own; those come last.
    """

    iteration: int = 0
    centres: tuple[float, ...] = ()
    coefficients: tuple[float, ...] = ()
    own_effects: tuple[str, ...] = ()
