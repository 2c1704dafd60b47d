"""CEL expressions within a budget, on cel-python, which is imported only if a policy has checks.  PURE

The library limits neither time nor memory. Its parser and interpreter are Python, so they can be metered; those of a
native library cannot be interrupted, and a stack overflow in them ends the process.
"""

from __future__ import annotations

from fedjob.api.limits import CHECK_STEPS


class ExpressionError(Exception):
    """An expression is invalid, or has no value for these variables."""


class BudgetError(Exception):
    """The budget is used up. Unlike an ExpressionError, `||` and `&&` cannot absorb it."""


class Budget:
    """The steps that are left. Steps are counted instead of seconds, so that a decision never depends on load."""

    def __init__(self) -> None:
        self.left = CHECK_STEPS.value
        self.patterns: set[str] = set()  # regular expressions whose compilation is paid for

    def spend(self, steps: int) -> None:
        """Subtract steps before the work is done. Raises BudgetError."""
        self.left -= steps
        if self.left < 0:
            raise BudgetError(f"the checks take more than {CHECK_STEPS.value} steps")
