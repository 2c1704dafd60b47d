"""The complete rows of a site, and their sums.  PURE"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from ....api.defects import Defect
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....tensors.tree import Block
from .. import covariance, families
from ..cox import Stratum
from ..leverage import SiteRows
from ..sums import Derivatives, Totals, sum_products


@dataclass(frozen=True)
class Design:
    """The complete rows of a site, sorted, so that its sums do not depend on the order of its table.

    matrix: [columns, rows], without the intercept. exposure, weights, offset: neutral if the model has none.
    ranks: of the times, which are not kept. incomplete: number of further rows.
    script_terms: names of the matrix's last columns. encoding: see `terms.digest_encoding`.
    defects: that the omitted rows prove.
    """

    options: RegressionOptions
    outcome: Block
    matrix: Block
    exposure: Block
    weights: Block
    offset: Block
    ranks: Block
    incomplete: int
    script_terms: tuple[str, ...]
    encoding: int
    defects: tuple[Defect, ...]

    @property
    def rows(self) -> int:
        """Number of rows."""
        return len(self.outcome)

    @property
    def parameters(self) -> int:
        """Number of coefficients, without the effects of sites."""
        return self.options.shared_parameters + len(self.script_terms)

    @cached_property
    def digest(self) -> bytes:
        """A digest of all values."""
        arrays = [self.outcome, self.exposure, self.matrix]
        if self.options.weights or self.options.offset or self.options.time:
            arrays += [self.weights, self.offset, self.ranks]
        return hashlib.sha256(b"".join(array.tobytes() for array in arrays)).digest()

    @cached_property
    def has_one_outcome(self) -> bool:
        """Whether an intercept of this site would be infinite, as no row has an event, or every row of a binary outcome."""
        if self.options.family == "Linear":
            return False
        return not self.outcome.any() or (self.options.family == "Logistic" and bool(self.outcome.all()))

    @cached_property
    def is_at_risk(self) -> Block:
        """Whether each row is in the likelihood. In a Cox model, one that is censored before the first event is not."""
        if self.options.family != "Cox":
            return np.ones(self.rows, bool)
        at_risk: Block = self.ranks >= self.ranks[self.outcome == 1].min(initial=np.inf)
        return at_risk

    @cached_property
    def is_informative(self) -> Block:
        """Whether each row affects the estimates, and so counts towards a threshold."""
        is_omitted = self.options.site_effects and self.has_one_outcome
        is_alone = self.options.family == "Cox" and self.is_at_risk.sum() == 1
        return np.zeros(self.rows, bool) if is_omitted or is_alone else self.is_at_risk

    @cached_property
    def is_compared_event(self) -> Block:
        """Whether each row of a Cox model has an event at which another row is at risk."""
        if self.rows < 2:
            return np.zeros(self.rows, bool)
        compared: Block = (self.outcome == 1) & (self.ranks <= np.sort(self.ranks)[-2])
        return compared

    @cached_property
    def response(self) -> Block:
        """What the terms explain: the outcome, in a linear model without its offset."""
        return self.outcome - self.offset if self.options.family == "Linear" else self.outcome

    @cached_property
    def weighted_exposure(self) -> Block:
        """Each row's weight times its exposure. In a Poisson model, the offset is a further exposure."""
        exposure: Block = self.weights * self.exposure
        return exposure * np.exp(self.offset) if self.options.family == "Poisson" else exposure

    def stack_columns(self) -> Block:
        """Return the matrix and the columns of `RegressionOptions.further_columns`."""
        return np.vstack([self.matrix, *(getattr(self, role) for role in self.options.further_columns)])

    def keep_informative(self, columns: Block) -> Block:
        """Return columns [columns, rows] with only the rows that affect the estimates."""
        return columns if self.is_informative.all() else columns.compress(self.is_informative, axis=1)

    def select_all_columns(self, min_count: int, centres: Block | None = None) -> SiteRows:
        """Return every column of the model without weights, for `leverage`. centres: see `select_fitted_rows`."""
        return self._select(self.stack_columns(), np.ones(self.rows), min_count, centres)

    def select_fitted_rows(self, min_count: int, centres: Block | None = None) -> SiteRows:
        """Return the rows as the fit weights them, for `leverage`. centres: of all sites, if they share an intercept."""
        columns = self.matrix if self.options.family == "Cox" else np.vstack([self.matrix, self.response])
        weights = self.weights * self.exposure
        if self.options.family in ("Poisson", "Cox"):
            weights = weights * np.exp(self.offset)
        return self._select(columns, weights, min_count, centres)

    def select_products(self, min_count: int, centres: Block) -> SiteRows:
        """Return the products that the covariance matrix sums, for `leverage`."""
        kept = self.is_informative
        x = add_intercept(self.keep_informative(self.matrix), centres)
        products = covariance.expand(self.options.family, x, self.outcome[kept])
        return SiteRows(products, self.weights[kept], min_count, has_own_intercept=not self.options.is_pooled)

    def add_up(self) -> Totals:
        """Return the totals of the rows."""
        outcome = float((self.weights * self.outcome).sum())
        exposure = float(self.weighted_exposure.sum())
        return Totals(self.rows, self.incomplete, outcome, exposure, self.matrix.sum(axis=1))

    def differentiate(self, centres: Block, coefficients: Block) -> Derivatives:
        """Return the sums at some coefficients, the first of which is this site's intercept, if the model has one."""
        if not self.is_at_risk.any():
            return Derivatives(0.0, np.zeros(self.parameters), np.zeros((self.parameters, self.parameters)))
        if self.options.family == "Cox":
            return self._stratify(centres, coefficients).differentiate()
        x = add_intercept(self.matrix, centres)
        terms = self._evaluate(x, coefficients)
        return Derivatives(float(terms.deviance.sum()), (x * terms.residual).sum(axis=1), sum_products(x, terms.weight))

    def multiply_residuals(self, centres: Block, coefficients: Block) -> Block:
        """Return the sums of products of the rows' parts in the score, for robust standard errors."""
        if not self.is_at_risk.any():
            return np.zeros((self.parameters, self.parameters))
        if self.options.family == "Cox":
            return sum_products(self._stratify(centres, coefficients).compute_residuals())
        x = add_intercept(self.matrix, centres)
        return sum_products(x * self._evaluate(x, coefficients).residual)

    def _select(self, columns: Block, weights: Block, min_count: int, centres: Block | None) -> SiteRows:
        columns = self.keep_informative(columns)
        weights = weights[self.is_informative]
        if centres is None or self.options.family == "Cox":
            return SiteRows(columns, weights, min_count, has_own_intercept=True)
        return SiteRows(add_intercept(columns, centres), weights, min_count, has_own_intercept=False)

    def _evaluate(self, x: Block, coefficients: Block) -> families.RowTerms:
        terms = families.evaluate(self.options.family, self.outcome, self._predict(x, coefficients))
        return families.RowTerms(*(self.weights * each for each in terms))

    def _stratify(self, centres: Block, coefficients: Block) -> Stratum:
        at_risk = self.is_at_risk
        predictor = self._predict(self.matrix - centres[:, None], coefficients)[at_risk]
        is_event = self.outcome[at_risk] == 1
        return Stratum(self.matrix[:, at_risk], predictor, self.ranks[at_risk], is_event, self.weights[at_risk])

    def _predict(self, x: Block, coefficients: Block) -> Block:
        predictor: Block = np.einsum("i,in->n", coefficients, x) + np.log(self.exposure) + self.offset  # without BLAS
        return predictor


def add_intercept(columns: Block, centres: Block) -> Block:
    """Return a row of ones, and the columns minus the first of the centres."""
    x = np.empty((1 + len(columns), columns.shape[1]))
    x[0] = 1
    np.subtract(columns, centres[: len(columns), None], out=x[1:])
    return x
