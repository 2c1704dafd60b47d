"""Whether some combination of columns isolates a few rows, whose values sums or coefficients would reveal.  PURE

If a combination is zero in all but m rows, one of these has a leverage of at least 1/m, however the rows are weighted.
So any weights under which all leverages are below 1/(k - 1) prove that no combination isolates fewer than k rows.

Most designs pass with equal weights. Otherwise each step damps the rows with a high leverage, which evens out a row that
is merely unusual, but not one that is isolated. The damping is bounded, so a row that is almost isolated also fails:
for k = 3, one with a leverage above 0.988.

The check needs only sums, so it runs on the rows of one site or of all. A *whitening* W of the products XᵀX has
WᵀW = (XᵀX)⁻¹, so the leverage of a row x is |Wx|². The whitenings of the steps so far determine each row's weight.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

import numpy as np

from ...api.v1alpha1.workflows.regression import LEAST_COUNT
from ...base.text.formatting import names_text
from ...tensors.tree import Block

STEPS: Final = 8
ROWS_PER_PARAMETER: Final = 3  # as DataSHIELD requires by default
_LEAST_DAMPING: Final = 0.01
_ALMOST_ISOLATED: Final = 0.988  # the leverage that this damping just fails to even out, for k = 3
_ROUNDING: Final = 1e-13  # an eigenvalue below this share of the largest stands for 0
_NAMED_SHARE: Final = 0.15  # of the largest part of a combination
_BLOCK_VALUES: Final = 1 << 16  # few enough to stay in the processor's cache


class Rows(Protocol):
    """The rows of one site, or of all."""

    def multiply(self, whitenings: Sequence[Block]) -> Block:
        """Return the weighted sums of products of the columns, after the damping of these steps."""

    def has_high_leverage(self, whitenings: Sequence[Block]) -> bool:
        """Return whether the last of these steps leaves a leverage that is too high."""


def find_isolating_columns(rows: Rows, names: Sequence[str]) -> list[str]:
    """Return the columns of a combination that rests on too few rows; none if there is no such combination.

    names: of the last columns. An intercept before them has no name.
    """
    products: list[Block] = []
    whitenings: list[Block] = []
    for _ in range(STEPS):
        products.append(rows.multiply(whitenings))
        whitenings.append(_find_whitening(products[-1]))
        if not rows.has_high_leverage(whitenings):
            return []
    parts = _find_most_damped(products[0], products[-1])[-len(names) :]
    return [name for name, part in zip(names, parts, strict=True) if part >= _NAMED_SHARE * parts.max()]


def check_site(rows: SiteRows, names: Sequence[str]) -> list[str]:
    """Return `find_isolating_columns` of one site. A small site may fail that proof and still isolate no pair."""
    rows = rows.with_blas()
    columns = find_isolating_columns(rows, names)
    is_cleared = columns and rows.min_count == LEAST_COUNT and not rows.has_isolated_pair()
    return [] if is_cleared else columns


def is_safe(rows: SiteRows) -> bool:
    """Return whether `check_site` finds nothing."""
    return not check_site(rows, [""])


def describe_isolation(columns: Sequence[str], min_count: int) -> str:
    """Return what `find_isolating_columns` has found, as a clause."""
    listed = names_text([repr(name) for name in columns], 6)
    what = f"the column {listed}" if len(columns) == 1 else f"a combination of {listed}"
    return f"{what} can set fewer than {min_count} rows apart"


@dataclass(frozen=True)
class SiteRows:
    """The rows of one site. columns: [columns, rows]. weights: [rows], above 0.

    has_own_intercept: whether the design has an indicator of this site, besides the columns.
    uses_blas: see `with_blas`.
    """

    columns: Block
    weights: Block
    min_count: int
    has_own_intercept: bool
    uses_blas: bool = False
    _steps: list[tuple[Block, Block]] = field(default_factory=list, init=False, repr=False)  # whitening, leverages

    def with_blas(self) -> SiteRows:
        """Return the rows for a check that sends only its decision. `sums.sum_products` says why no sum may use BLAS."""
        return replace(self, uses_blas=True)

    def multiply(self, whitenings: Sequence[Block]) -> Block:
        """See `Rows.multiply`."""
        products = np.zeros((len(self.columns), len(self.columns)))
        for _, block in self._scale(self.weights * self._find_damping(whitenings)):
            products += self._matmul(block, block.T)
        return products

    def has_high_leverage(self, whitenings: Sequence[Block]) -> bool:
        """See `Rows.has_high_leverage`."""
        leverages = self._measure_step(len(whitenings) - 1, self._find_damping(whitenings[:-1]), whitenings[-1])
        limit = 1 / (self.min_count - 0.75)  # a little below 1/(k - 1), which rounded values would just miss
        return not (leverages < limit).all()

    def has_isolated_pair(self) -> bool:
        """Return whether one or two rows are almost isolated at a site with its own intercept, by trying all pairs."""
        whitening = _find_whitening(self.multiply([]))
        basis = np.empty((1 + len(whitening), len(self.weights)))
        basis[0] = np.sqrt(self.weights / self.weights.sum())
        for rows, block in self._scale(self.weights):
            basis[1:, rows] = whitening @ block
        leverages = (basis**2).sum(axis=0)
        for row in np.flatnonzero(leverages >= _ALMOST_ISOLATED / 2):
            shared = basis[:, row] @ basis
            shared[row] = 0
            # The larger eigenvalue of each pair's block of the hat matrix.
            joint = (leverages + leverages[row]) / 2 + np.hypot((leverages - leverages[row]) / 2, shared)
            if joint.max() >= _ALMOST_ISOLATED:
                return True
        return False

    def _find_damping(self, whitenings: Sequence[Block]) -> Block:
        # A smooth function of every row: if only a few changed, the difference of two sums would be their values.
        damping = np.ones_like(self.weights)
        for step, whitening in enumerate(whitenings):
            undamped = self._measure_step(step, damping, whitening) / damping
            damping = 1 / (1 + self.min_count * undamped)
            damping = np.maximum(damping, _LEAST_DAMPING)
        return damping

    def _measure_step(self, step: int, damping: Block, whitening: Block) -> Block:
        """Return each row's leverage in a step. It is kept, as every later step needs it again."""
        if step == len(self._steps) or self._steps[step][0] is not whitening:
            self._steps[step:] = [(whitening, self._measure(damping, whitening))]
        return self._steps[step][1]

    def _measure(self, damping: Block, whitening: Block) -> Block:
        """Return each row's leverage."""
        weights = self.weights * damping
        leverages = np.empty_like(weights)
        for rows, block in self._scale(weights):
            whitened = self._matmul(whitening, block)
            leverages[rows] = np.einsum("in,in->n", whitened, whitened)
        if not self.has_own_intercept or len(weights) < 2:
            return leverages
        shares: Block = weights / weights.sum()
        if len(weights) >= self.min_count:
            return leverages + shares
        # The indicator of a tiny stratum isolates its rows, but has no coefficient. Only contrasts within it count.
        contrasts: Block = leverages / (1 - shares)
        return contrasts

    def _scale(self, weights: Block) -> Iterator[tuple[slice, Block]]:
        """Yield blocks of rows with their positions: centred if the site has an intercept, times the weights' roots."""
        means = np.zeros(len(self.columns))
        if self.has_own_intercept:
            total = weights.sum()
            for rows, block in self._shift():
                means += np.einsum("in,n->i", block, weights[rows]) / total
        for rows, block in self._shift():
            block -= means[:, None]
            block *= np.sqrt(weights[rows])
            yield rows, block

    def _shift(self) -> Iterator[tuple[slice, Block]]:
        """Yield copies of blocks of rows. With an intercept of the site, a constant column becomes exactly 0."""
        origin = self.columns[:, :1] if self.has_own_intercept else 0.0
        size = math.ceil(_BLOCK_VALUES / len(self.columns))
        for start in range(0, len(self.weights), size):
            rows = slice(start, start + size)
            yield rows, np.subtract(self.columns[:, rows], origin, order="C", dtype=np.float64)

    def _matmul(self, left: Block, right: Block) -> Block:
        product: Block = left @ right if self.uses_blas else np.einsum("ij,jk->ik", left, right)
        return product


def _find_whitening(products: Block) -> Block:
    """Return a square matrix, with a row of zeros for each combination that is zero in all rows."""
    scale = np.sqrt(np.where(products.diagonal() > 0, products.diagonal(), 1))
    values, vectors = np.linalg.eigh(products / np.outer(scale, scale))
    lengths = np.sqrt(np.where(values > _ROUNDING * abs(values[-1]), values, np.inf))
    whitening: Block = (vectors / lengths).T / scale
    return whitening


def _find_most_damped(first: Block, last: Block) -> Block:
    """Return each column's part in the combination whose rows have lost the most weight, from the products."""
    whitening = _find_whitening(first)
    _, vectors = np.linalg.eigh(whitening @ (first - last) @ whitening.T)
    parts: Block = np.abs(vectors[:, -1] @ whitening) * np.sqrt(np.abs(first.diagonal()))
    return parts
