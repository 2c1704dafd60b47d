"""The kinds of sums over rows, and their form as a flat array.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from ...api.v1alpha1.workflows.regression import Family
from ...tensors.tree import Block

OUT_OF_RANGE: Final = 1e70  # as a deviance: the coefficients are too large to compute it
_ROUNDING: Final = 1e-12  # relative error of a sum


def sum_products(columns: Block, weights: Block | float = 1.0) -> Block:
    """Return XᵀWX for columns [columns, rows].

    Without BLAS, whose sums depend on its threads: under masks, a restarted site must repeat its very answer.
    """
    columns = np.ascontiguousarray(columns)
    products = np.zeros((len(columns), len(columns)))
    for at, column in enumerate(columns):
        weighted = weights * column
        products[at, at:] = products[at:, at] = [(weighted * other).sum() for other in columns[at:]]
    return products


def score_correlations(covariance: Block, rows: float) -> Block:
    """Return the z-score of the correlation of each two columns; 0 for a constant, and for a column with itself."""
    scales = np.sqrt(np.outer(covariance.diagonal(), covariance.diagonal()))
    scores: Block = math.sqrt(rows) * covariance / np.where(scales > 0, scales, np.inf)
    np.fill_diagonal(scores, 0)
    return scores


def count_triangle(size: int) -> int:
    """Return the length of a packed matrix with this many rows."""
    return size * (size + 1) // 2


def pack_triangle(matrix: Block) -> Block:
    """Return one triangle of a symmetric matrix, flat."""
    return matrix[np.triu_indices(len(matrix))]


def unpack_triangle(numbers: Block) -> Block:
    """Return what `pack_triangle` has packed."""
    size = math.isqrt(2 * len(numbers))
    triangle = np.zeros((size, size))
    triangle[np.triu_indices(size)] = numbers
    return triangle + np.triu(triangle, 1).T


@dataclass(frozen=True)
class Totals:
    """The sums before the first iteration.

    incomplete: rows that are left out, as they lack a value or have no weight. outcome, exposure: weighted; a row's
    exposure is 1 if the model has none.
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
class Cells:
    """The cross-tabulation of everyone, of two splits of each of the design's columns, and of the events.

    vetoes: for each of these, the number of sites at which it is no category; see `site.cells`.
    counts: the rows, or the events, that each two of them share, among the rows that affect the fit.
    dose_contributors: [columns, 2, 2, 3], for the rows in which each column differs from a baseline; see `site.cells`.
    """

    vetoes: Block
    counts: Block
    dose_contributors: Block

    def __add__(self, other: Cells) -> Cells:
        """Return the cells of the rows of both."""
        dose_contributors = self.dose_contributors + other.dose_contributors
        return Cells(self.vetoes + other.vetoes, self.counts + other.counts, dose_contributors)

    def flatten(self) -> Block:
        """Return all numbers, with one triangle of the counts."""
        return np.concatenate([self.vetoes, pack_triangle(self.counts), self.dose_contributors.ravel()])

    @staticmethod
    def count_numbers(terms: int) -> int:
        """Return the length of the flat form."""
        return 2 * terms + 2 + count_triangle(2 * terms + 2) + 12 * terms

    @classmethod
    def unflatten(cls, numbers: Block, terms: int) -> Cells:
        """Return what `flatten` has written."""
        size = 2 * terms + 2
        vetoes, counts, dose_contributors = np.split(numbers, [size, size + count_triangle(size)])
        return cls(vetoes, unpack_triangle(counts), dose_contributors.reshape(terms, 2, 2, 3))


@dataclass(frozen=True)
class Survey:
    """The sums with which the server checks the rows and compares the sites. None is weighted.

    events: the sum of the outcome. informative_sites: number of those whose rows affect the fit. copies: number of those
    that find that all sites have their rows. encodings: digests of knots and levels. covariance_vetoes: number of sites
    whose own check of `covariance` fails. event_scores: in a Cox model, each column's correlation with the event as a
    z-score; 0 if the site withholds them.
    sizes: [sites, 2], rows and events of each site, if they have effects. products: of the intercept, the design's
    columns and the further ones, all centred.
    """

    events: float
    sites_with_rows: float
    informative_sites: float
    copies: float
    encodings: float
    squared_encodings: float
    covariance_vetoes: float
    event_scores: Block
    sizes: Block
    products: Block
    cells: Cells

    @property
    def rows(self) -> float:
        """Number of rows."""
        return float(self.products[0, 0])

    def compute_moments(self) -> tuple[Block, Block]:
        """Return the means of the centred columns, and their covariance, which is exactly 0 for a constant."""
        shifts = self.products[0, 1:] / self.rows
        covariance = self.products[1:, 1:] / self.rows - np.outer(shifts, shifts)
        varies = covariance.diagonal() > _ROUNDING * shifts**2
        return shifts, np.where(np.outer(varies, varies), covariance, 0)

    def is_possible(self, family: Family) -> bool:
        """Return whether some rows can have these counts."""
        most_events = math.inf if family == "Poisson" else self.rows
        return self.rows >= 1 and self.rows.is_integer() and (family == "Linear" or 0 <= self.events <= most_events)

    def has_one_outcome(self, family: Family) -> bool:
        """Return whether no row has an event, or every row of a binary outcome."""
        return self.events == 0 or (self.events == self.rows and family != "Poisson")

    def flatten(self) -> Block:
        """Return all numbers, with one triangle of the products."""
        *counts, event_scores, sizes, products, cells = vars(self).values()
        return np.concatenate([counts, event_scores, sizes.ravel(), pack_triangle(products), cells.flatten()])

    @staticmethod
    def count_numbers(sites: int, terms: int, columns: int) -> int:
        """Return the length of the flat form. columns: the terms and the further columns."""
        return 7 + columns + 2 * sites + count_triangle(1 + columns) + Cells.count_numbers(terms)

    @classmethod
    def unflatten(cls, numbers: Block, sites: int, terms: int, columns: int) -> Survey:
        """Return what `flatten` has written."""
        lengths = [7, columns, 2 * sites, count_triangle(1 + columns)]
        counts, event_scores, sizes, products, cells = np.split(numbers, np.cumsum(lengths))
        tables = [sizes.reshape(sites, 2), unpack_triangle(products), Cells.unflatten(cells, terms)]
        fields: list[Any] = [*counts.tolist(), event_scores, *tables]
        return cls(*fields)


@dataclass(frozen=True)
class Derivatives:
    """The sums of an iteration: the deviance, the score Xᵀ(y - μ) and the information XᵀWX."""

    deviance: float
    score: Block
    information: Block

    def truncate(self, parameters: int) -> Derivatives:
        """Return the sums of the first so many coefficients."""
        return Derivatives(self.deviance, self.score[:parameters], self.information[:parameters, :parameters])

    def flatten(self) -> Block:
        """Return all numbers, with one triangle of the information."""
        return np.concatenate([[self.deviance], self.score, pack_triangle(self.information)])

    @staticmethod
    def count_numbers(parameters: int) -> int:
        """Return the length of the flat form."""
        return 1 + parameters + count_triangle(parameters)

    @classmethod
    def unflatten(cls, numbers: Block, parameters: int) -> Derivatives:
        """Return what `flatten` has written."""
        return cls(float(numbers[0]), numbers[1 : 1 + parameters], unpack_triangle(numbers[1 + parameters :]))
