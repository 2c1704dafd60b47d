"""The tasks of a regression.  PURE"""

from __future__ import annotations

from dataclasses import dataclass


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
