"""The fit of a model to the sites' rows.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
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

_INFINITE: Final = 1e9  # as a site's effect, it makes that site's sums exactly 0


@dataclass(frozen=True)
class Fit:
    """A fitted model, for the columns as they are. sites: whose rows it has, sorted.

    events: None in a linear model. uniform_sites: further ones, with the outcome that all their rows have.
    """

    terms: tuple[str, ...]
    coefficients: Block
    covariance: Block
    deviance: float
    rows: int
    events: float | None
    sites: tuple[str, ...]
    uniform_sites: Mapping[str, int]

    @property
    def residual_freedom(self) -> float:
        """Rows minus coefficients."""
        return float(self.rows - len(self.terms))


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
    freedom = rows - len(terms) if options.family == "Linear" else None
    problem = newton.Problem(terms, likelihood.differentiate, freedom, options.has_intercept)
    maximum = newton.maximize(problem, first, options.max_iterations)
    if options.is_robust:
        covariance = maximum.inverse @ likelihood.multiply_residuals(maximum.coefficients) @ maximum.inverse
    else:
        covariance = maximum.dispersion * maximum.inverse

    uncentre = np.eye(len(terms))  # only the intercept depends on the centres
    if options.has_intercept:
        uncentre[0, 1 : 1 + len(centres)] = -centres
    events = sample.survey.events
    return Fit(
        terms=terms,
        coefficients=uncentre @ maximum.coefficients,
        covariance=uncentre @ covariance @ uncentre.T,
        deviance=maximum.deviance,
        rows=rows,
        events=None if options.family == "Linear" else events - uniform_events,
        sites=sites,
        uniform_sites=uniform,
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

    def differentiate(self, iteration: int, coefficients: Block) -> Derivatives:
        request = replace(self._build_request(coefficients), iteration=iteration)
        size = len(request.coefficients)
        sums = Derivatives.unflatten(self.cohort.add_up(request.encode(), Derivatives.count_numbers(size)).total, size)
        free = len(coefficients)
        return Derivatives(sums.deviance, sums.score[:free], sums.information[:free, :free])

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
