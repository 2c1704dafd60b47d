"""The fit of a model to the sites' rows.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....errors import JobFailed
from ....tensors.tree import Block
from ...sums.cohort import Cohort
from .. import families
from ..sums import Derivatives, count_triangle, unpack_triangle
from ..tasks import Request
from . import newton
from .sample import Sample
from .standard_errors import Method, estimate_covariance, is_overdispersed

_INFINITE: Final = 1e9  # as a site's effect, it makes that site's sums exactly 0


@dataclass(frozen=True)
class SiteSums:
    """A site's derivatives at some coefficients of the centred columns, the first of which is its intercept, if any."""

    coefficients: Block
    derivatives: Derivatives


@dataclass(frozen=True)
class Fit:
    """A fitted model, for the columns as they are. sites: whose rows it has, sorted.

    events: None in a linear model. uniform_sites: further ones, with the outcome that all their rows have.
    residual_freedom: rows minus coefficients. errors: the method of the covariance.
    by_site: each site's sums in the last iteration; empty under masks.
    """

    terms: tuple[str, ...]
    coefficients: Block
    covariance: Block
    deviance: float
    rows: int
    events: float | None
    sites: tuple[str, ...]
    uniform_sites: Mapping[str, int]
    residual_freedom: float
    errors: Method
    is_overdispersed: bool
    iterations: int
    by_site: Mapping[str, SiteSums]


def name_effect(site: str) -> str:
    """Return the name of a site's coefficient."""
    return f"(site {site})"


def fit_model(cohort: Cohort, sample: Sample, options: RegressionOptions) -> Fit:
    """Return the maximum of the likelihood. Raises BeginAgain and JobFailed."""
    intercept = _find_first_intercept(sample, options)
    uniform, uniform_rows, uniform_events = _find_uniform_sites(cohort, sample, options)
    sites = tuple(site for site in cohort.sites if site not in uniform)
    own_effects = sites[1:] if options.site_effects else ()
    terms = (*sample.terms, *map(name_effect, own_effects))
    first = np.zeros(len(terms))
    if options.has_intercept:
        terms = ("(intercept)", *terms)
        first = np.append(intercept, first)

    centres = sample.centres[: len(sample.terms)]
    likelihood = _Likelihood(cohort, centres, own_effects, uniform)
    rows = round(sample.totals.rows - uniform_rows)
    freedom = float(rows - len(terms))
    linear_freedom = freedom if options.family == "Linear" else None
    problem = newton.Problem(terms, likelihood.differentiate, linear_freedom, options.has_intercept)
    maximum = newton.maximize(problem, first, options.max_iterations)

    needs_residuals = options.is_robust or options.adapts_errors
    residuals = likelihood.multiply_residuals(maximum.coefficients) if needs_residuals else None
    events = sample.survey.events
    assumes_variance = options.family == "Poisson" and not (options.is_robust or options.weights)
    overdispersed = assumes_variance and is_overdispersed(maximum, residuals, freedom, events)
    is_robust = options.is_robust or (overdispersed and options.adapts_errors)
    errors: Method = "Robust" if is_robust else "Model"
    covariance = estimate_covariance(errors, maximum, residuals)

    uncentre = np.eye(len(terms))  # only the intercept depends on the centres
    if options.has_intercept:
        uncentre[0, 1 : 1 + len(centres)] = -centres
    return Fit(
        terms=terms,
        coefficients=uncentre @ maximum.coefficients,
        covariance=uncentre @ covariance @ uncentre.T,
        deviance=maximum.deviance,
        rows=rows,
        events=None if options.family == "Linear" else events - uniform_events,
        sites=sites,
        uniform_sites=uniform,
        residual_freedom=freedom,
        errors=errors,
        is_overdispersed=overdispersed,
        iterations=maximum.iterations,
        by_site=likelihood.latest,
    )


def _find_first_intercept(sample: Sample, options: RegressionOptions) -> float:
    totals = sample.totals
    intercept = families.find_null_intercept(options.family, totals.outcome, totals.exposure)
    if intercept is None:
        what = f"{options.outcome} is {int(totals.outcome > 0)} in all rows"
        raise JobFailed("Separation", f"{what}, so no finite estimate exists; check how the outcome is coded")
    if options.offset and options.family != "Poisson":  # Poisson has it in its total exposure
        intercept -= sample.survey.products[0, -1] / totals.rows
    return intercept


def _find_uniform_sites(
    cohort: Cohort, sample: Sample, options: RegressionOptions
) -> tuple[dict[str, int], float, float]:
    """Return the sites whose effect is infinite, each with its only outcome; and the sums of their rows and events."""
    if not options.site_effects or options.family == "Linear":
        return {}, 0, 0
    rows, events = sample.survey.sizes.T
    is_uniform = (events == 0) | ((events == rows) & options.has_binary_outcome)
    if is_uniform.all():
        what = f"{options.outcome} is the same in all rows of each site"
        raise JobFailed("Separation", f"{what}, so no finite estimate exists; fit the model without siteEffects")
    outcomes = {cohort.sites[at]: int(events[at] > 0) for at in np.flatnonzero(is_uniform)}
    return outcomes, rows[is_uniform].sum(), events[is_uniform].sum()


@dataclass(frozen=True)
class _Likelihood:
    """The sums at some coefficients. A masked sum needs all sites, so uniform ones answer at their infinite effect."""

    cohort: Cohort
    centres: Block
    own_effects: tuple[str, ...]
    uniform_sites: Mapping[str, int]
    latest: dict[str, SiteSums] = field(default_factory=dict)

    def differentiate(self, iteration: int, coefficients: Block) -> Derivatives:
        request = replace(self._build_request(coefficients), iteration=iteration)
        size = len(request.coefficients)
        sums = self.cohort.add_up(request.encode(), Derivatives.count_numbers(size), by_site=True)
        for site, numbers in sums.by_site.items():
            if site not in self.uniform_sites:
                self._keep(site, coefficients, Derivatives.unflatten(numbers, size))
        return Derivatives.unflatten(sums.total, size).truncate(len(coefficients))

    def _keep(self, site: str, coefficients: Block, sums: Derivatives) -> None:
        """Keep a site's sums, with its effect as part of the intercept."""
        shared = len(coefficients) - len(self.own_effects)
        own = coefficients[:shared].copy()
        if site in self.own_effects:
            own[0] += coefficients[shared + self.own_effects.index(site)]
        self.latest[site] = SiteSums(own, sums.truncate(shared))

    def multiply_residuals(self, coefficients: Block) -> Block:
        request = replace(self._build_request(coefficients), subject="Residuals")
        sums = self.cohort.add_up(request.encode(), count_triangle(len(request.coefficients)))
        free = len(coefficients)
        return unpack_triangle(sums.total)[:free, :free]

    def _build_request(self, coefficients: Block) -> Request:
        fixed = [_INFINITE if outcome else -_INFINITE for outcome in self.uniform_sites.values()]
        return Request(
            centres=tuple(self.centres.tolist()),
            coefficients=(*coefficients.tolist(), *fixed),
            own_effects=(*self.own_effects, *self.uniform_sites),
        )
