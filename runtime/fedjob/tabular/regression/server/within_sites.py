"""The estimate within sites: the same model with an intercept for each site, which is not published.  PURE

Each site gets its own request, so that none learns another's intercept. The iterations count towards `maxIterations`,
which bounds what a site has agreed to send.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from operator import add
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....errors import JobFailed
from ....tensors.tree import Block
from ...sums.cohort import Cohort
from ..sums import Derivatives, count_triangle, unpack_triangle
from ..tasks import Request
from . import newton
from .cells import explain_small_group
from .fitting import Fit, SiteSums
from .sample import Sample
from .standard_errors import estimate_covariance

_FEWEST_SITES: Final = 2  # the estimate of a single site would be that site's own result
NO_MAXIMUM: Final = {
    "Collinearity": "within sites, a term follows from the others",
    "Separation": "within sites, the outcome of some rows is predicted perfectly",
    "NotConverged": "the two fits together need more than spec.workflow.options.maxIterations steps",
}


class NotEstimable(Exception):  # noqa: N818 - the outcome
    """There is no estimate within sites. The text says why, as a clause."""


def fit_within_sites(cohort: Cohort, sample: Sample, pooled: Fit, options: RegressionOptions, quorum: int) -> Fit:
    """Return the fit of the terms that vary within sites. Raises NotEstimable, BeginAgain and JobFailed.

    quorum: the fewest sites that a result of the job may describe.
    """
    if cohort.masked:
        raise NotEstimable("secure aggregation hides each site's sums, and the job has no siteEffects")
    sites = [
        site
        for site, own in sample.by_site.items()
        if options.family == "Linear" or not own.has_one_outcome(options.family)
    ]
    if len(sites) < max(quorum, _FEWEST_SITES):
        raise NotEstimable("the outcome varies at too few sites")
    varying = _find_varying_terms(sample, sites)
    table = reduce(add, (sample.by_site[site].cells for site in sites))
    if explain_small_group(cohort, sample, table, options, within_sites=True):
        raise NotEstimable(f"it could disclose fewer than {options.strictest_count} rows")
    terms = tuple(sample.terms[at] for at in varying)
    rows = round(sum(sample.by_site[site].rows for site in sites))
    freedom = rows - len(sites) - len(terms)

    likelihood = _Likelihood(cohort, sample.centres[: len(sample.terms)], sites, varying, pooled.iterations)
    maximum = _maximize(likelihood, pooled, terms, freedom, options)
    residuals = likelihood.multiply_residuals(maximum.coefficients) if pooled.errors == "Robust" else None
    covariance = estimate_covariance(pooled.errors, maximum, residuals)
    slopes = slice(len(sites), None)
    return replace(
        pooled,
        terms=terms,
        coefficients=maximum.coefficients[slopes],
        covariance=covariance[slopes, slopes],
        deviance=maximum.deviance,
        residual_freedom=freedom,
        by_site=likelihood.latest,
    )


def _find_varying_terms(sample: Sample, sites: Sequence[str]) -> list[int]:
    """Return the positions of the terms that vary within sites. Raises NotEstimable if one does so at a single site."""
    surveys = [sample.by_site[site] for site in sites]
    varies = np.array([own.compute_moments()[1].diagonal()[: len(sample.terms)] > 0 for own in surveys])
    varying = np.flatnonzero(varies.any(axis=0)).tolist()
    if not varying:
        raise NotEstimable("no predictor varies within a site")
    if (varies.sum(axis=0)[varying] < _FEWEST_SITES).any():
        raise NotEstimable("a term varies at only one site, whose own result it would disclose")
    return list(varying)


def _maximize(
    likelihood: _Likelihood, pooled: Fit, terms: Sequence[str], freedom: int, options: RegressionOptions
) -> newton.Maximum:
    """Return the maximum, starting from the pooled one. Raises NotEstimable if there is none."""
    iterations = options.max_iterations - pooled.iterations
    if not iterations:
        raise NotEstimable(NO_MAXIMUM["NotConverged"])
    shared = pooled.by_site[likelihood.sites[0]].coefficients
    start = np.append(np.full(len(likelihood.sites), shared[0]), shared[1:][likelihood.varying])
    linear_freedom = freedom if options.family == "Linear" else None
    names = (*likelihood.sites, *terms)
    problem = newton.Problem(names, likelihood.differentiate, linear_freedom, has_intercept=False)
    try:
        return newton.maximize(problem, start, iterations)
    except JobFailed as e:
        if e.reason not in NO_MAXIMUM:
            raise
        raise NotEstimable(NO_MAXIMUM[e.reason]) from None


@dataclass(frozen=True)
class _Likelihood:
    """The sums at an intercept for each site, followed by the coefficients of the varying terms.

    earlier_iterations: those of the pooled fit. latest: each site's sums in the last iteration.
    """

    cohort: Cohort
    centres: Block
    sites: Sequence[str]
    varying: list[int]
    earlier_iterations: int
    latest: dict[str, SiteSums] = field(default_factory=dict)

    def differentiate(self, iteration: int, coefficients: Block) -> Derivatives:
        deviance = 0.0
        score = np.zeros(len(coefficients))
        information = np.zeros((len(coefficients), len(coefficients)))
        for site in self.sites:
            selection = self._select(site)
            own = selection @ coefficients
            request = replace(self._build_request(own), iteration=self.earlier_iterations + iteration)
            numbers = self.cohort.ask_site(site, request.encode(), Derivatives.count_numbers(len(own)))
            sums = Derivatives.unflatten(numbers, len(own))
            self.latest[site] = SiteSums(own, sums)
            deviance += sums.deviance
            score += sums.score @ selection
            information += selection.T @ sums.information @ selection
        return Derivatives(deviance, score, information)

    def multiply_residuals(self, coefficients: Block) -> Block:
        products = np.zeros((len(coefficients), len(coefficients)))
        for site in self.sites:
            selection = self._select(site)
            request = replace(self._build_request(selection @ coefficients), subject="Residuals")
            numbers = self.cohort.ask_site(site, request.encode(), count_triangle(len(selection)))
            products += selection.T @ unpack_triangle(numbers) @ selection
        return products

    def _select(self, site: str) -> Block:
        """Return the matrix that gives a site's coefficients. A term that does not vary gets 0."""
        selection = np.zeros((1 + len(self.centres), len(self.sites) + len(self.varying)))
        selection[0, self.sites.index(site)] = 1
        selection[1:, len(self.sites) :] = np.eye(len(self.centres))[:, self.varying]
        return selection

    def _build_request(self, coefficients: Block) -> Request:
        return Request(centres=tuple(self.centres.tolist()), coefficients=tuple(coefficients.tolist()))
