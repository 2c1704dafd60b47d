"""Whether a result could disclose a few rows of all sites together.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ....api.v1alpha1.privacy import FEWEST_MASKED
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....errors import JobFailed
from ....tensors.tree import Block
from ...sums.cohort import Cohort
from .. import covariance, leverage
from ..sums import count_triangle, unpack_triangle
from ..tasks import Request, Subject
from .cells import explain_small_group
from .sample import Sample


def check_pooled_design(cohort: Cohort, sample: Sample, options: RegressionOptions) -> None:
    """Raise JobFailed if coefficients could disclose a few rows, or would describe fewer than three sites."""
    survey = sample.survey
    min_count = options.strictest_count
    is_cox = options.family == "Cox"
    informative_rows, *_, compared_events = survey.cells.counts[0]
    if is_cox and compared_events < min_count:
        raise _refuse(
            f"all sites together have fewer than {min_count} events with other rows at risk",
            "check how the outcome is coded",
        )
    if survey.informative_sites < FEWEST_MASKED:
        what = f"fewer than {FEWEST_MASKED} sites have {'events' if is_cox else 'complete rows'}"
        raise _refuse(what, "check the sites' tables, or add sites")

    least = leverage.ROWS_PER_PARAMETER * len(sample.terms)
    if is_cox and informative_rows < least:
        what = f"all sites together have fewer than {least} rows at risk for {len(sample.terms)} coefficients"
        raise _refuse(what, "use fewer predictors")

    request = Request(centres=tuple(sample.centres.tolist()))
    _check_combinations(cohort, request, sample.terms if is_cox else (*sample.terms, options.outcome), options)
    if options.weights or options.exposure or options.offset:
        names = (*sample.terms, *options.further_columns.values())
        _check_combinations(cohort, replace(request, of_all_columns=True), names, options)


def _check_combinations(cohort: Cohort, request: Request, names: Sequence[str], options: RegressionOptions) -> None:
    rows = _PooledRows(cohort, request, options.has_intercept + len(names))
    if isolating := leverage.find_isolating_columns(rows, names):
        what = f"at all sites together, {leverage.describe_isolation(isolating, options.strictest_count)}"
        remedy = "add sites" if isolating == [options.outcome] else "use fewer terms, merge rare categories"
        raise _refuse(what, f"{remedy}, or check for mistyped values")


def check_cells(cohort: Cohort, sample: Sample, options: RegressionOptions) -> None:
    """Raise JobFailed if the result would describe a small group. Raises BeginAgain."""
    if what := explain_small_group(cohort, sample, sample.survey.cells, options):
        raise _refuse(what, "merge rare categories, use fewer terms, or add sites")


def explain_unsafe_covariance(cohort: Cohort, sample: Sample, options: RegressionOptions) -> str:
    """Return why the whole covariance matrix must not be published, or "". Raises BeginAgain and JobFailed."""
    if not (options.is_pooled or sample.survey.covariance_vetoes):
        return ""
    if not covariance.can_check(options.family, len(sample.terms), sample.totals.rows):
        return "the model is too large for the disclosure check of the others"
    risk = f"the others could describe fewer than {options.strictest_count} rows"
    if not options.is_pooled:
        return f"{risk} of a site"
    size = covariance.count_products(options.family, len(sample.terms))
    rows = _PooledRows(cohort, Request(centres=tuple(sample.centres.tolist()), of_covariance=True), size)
    return risk if leverage.find_isolating_columns(rows, [""]) else ""


def _refuse(what: str, remedy: str) -> JobFailed:
    return JobFailed("TooFewRows", f"{what}, so the result could disclose them; {remedy}")


@dataclass(frozen=True)
class _PooledRows:
    """The `leverage.Rows` of all sites. request: says which they are. size: number of their columns."""

    cohort: Cohort
    request: Request
    size: int

    def multiply(self, whitenings: Sequence[Block]) -> Block:
        return unpack_triangle(self._ask("Products", whitenings, count_triangle(self.size)))

    def has_high_leverage(self, whitenings: Sequence[Block]) -> bool:
        return bool(self._ask("Leverage", whitenings, 1).any())

    def _ask(self, subject: Subject, whitenings: Sequence[Block], count: int) -> Block:
        flat = tuple(tuple(each.ravel().tolist()) for each in whitenings)
        request = replace(self.request, subject=subject, whitenings=flat)
        return self.cohort.add_up(request.encode(), count).total
