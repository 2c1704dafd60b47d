"""The two kinds of sums over rows, and their form as a flat array.  PURE"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from ...tensors.tree import Block


@dataclass(frozen=True)
class Totals:
    """The sums before the first iteration.

    incomplete: rows that are left out, as they lack a value. exposure: 1 for each row if the model has none.
    columns: of the design matrix, without the intercept and the effects of sites.
    """

    rows: float
    incomplete: float
    outcome: float
    exposure: float
    columns: Block

    def flatten(self) -> Block:
        """Return all numbers."""
        return np.concatenate([[self.rows, self.incomplete, self.outcome, self.exposure], self.columns])

    @staticmethod
    def count_numbers(columns: int) -> int:
        """Return the length of the flat form."""
        return 4 + columns

    @classmethod
    def unflatten(cls, numbers: Block) -> Totals:
        """Return what `flatten` has written."""
        rows, incomplete, outcome, exposure = numbers[:4].tolist()
        return cls(rows, incomplete, outcome, exposure, numbers[4:])


@dataclass(frozen=True)
class Derivatives:
    """The sums of an iteration: the deviance, the score Xᵀ(y - μ) and the information XᵀWX."""

    deviance: float
    score: Block
    information: Block

    def flatten(self) -> Block:
        """Return all numbers, with one triangle of the information."""
        return np.concatenate([[self.deviance], self.score, self.information[np.triu_indices(len(self.score))]])

    @staticmethod
    def count_numbers(parameters: int) -> int:
        """Return the length of the flat form."""
        return 1 + parameters + parameters * (parameters + 1) // 2

    @classmethod
    def unflatten(cls, numbers: Block, parameters: int) -> Derivatives:
        """Return what `flatten` has written."""
        triangle = np.zeros((parameters, parameters))
        triangle[np.triu_indices(parameters)] = numbers[1 + parameters :]
        return cls(float(numbers[0]), numbers[1 : 1 + parameters], triangle + np.triu(triangle, 1).T)
