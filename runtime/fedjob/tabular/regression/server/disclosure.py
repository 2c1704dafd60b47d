"""Whether a result could disclose a few rows of all sites together.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ....api.v1alpha1.privacy import FEWEST_MASKED
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....base.text.formatting import names_text
from ....errors import JobFailed
from ....tensors.tree import Block
from ...sums.cohort import Cohort
from .. import covariance, leverage
from ..sums import count_triangle, unpack_triangle
from ..tasks import Request, Subject
from .cells import find_small_cell
from .sample import Sample


def check_pooled_design(cohort: Cohort, sample: Sample, options: RegressionOptions) -> None:
    """Raise JobFailed if coefficients could disclose a few rows, or would describe fewer than three sites."""
    survey = sample.survey
    min_count = options.strictest_count
    is_cox = options.family == "Cox"
    if is_cox and survey.events < min_count:
        raise _refuse(f"all sites together have fewer than {min_count} events", "check how the outcome is coded")
    if survey.informative_sites < FEWEST_MASKED:
        what = f"fewer than {FEWEST_MASKED} sites have {'events' if is_cox else 'complete rows'}"
        raise _refuse(what, "check the sites' tables, or add sites")

    names = sample.terms if is_cox else (*sample.terms, options.outcome)
    rows = _PooledRows(cohort, tuple(sample.centres.tolist()), options.has_intercept + len(names))
    if isolating := leverage.find_isolating_columns(rows, names):
        what = f"at all sites together, {leverage.describe_isolation(isolating, min_count)}"
        remedy = "add sites" if isolating == [options.outcome] else "use fewer terms, merge rare categories"
        raise _refuse(what, f"{remedy}, or check for mistyped values")


def check_cells(sample: Sample, options: RegressionOptions) -> None:
    """Raise JobFailed if the result would give a small cell of the outcome."""
    if terms := find_small_cell(sample.survey.cells, sample.terms, options):
        category = f"a category of {names_text([repr(term) for term in terms], 6)}"
        few = f"fewer than {options.strictest_count} rows of all sites"
        what = f"within {category}, {options.outcome!r} sets {few} apart"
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
    rows = _PooledRows(cohort, tuple(sample.centres.tolist()), size, of_covariance=True)
    return risk if leverage.find_isolating_columns(rows, [""]) else ""


def _refuse(what: str, remedy: str) -> JobFailed:
    return JobFailed("TooFewRows", f"{what}, so the result could disclose them; {remedy}")


@dataclass(frozen=True)
class _PooledRows:
    """The `leverage.Rows` of all sites. size: number of their columns."""

    cohort: Cohort
    centres: tuple[float, ...]
    size: int
    of_covariance: bool = False

    def multiply(self, whitenings: Sequence[Block]) -> Block:
        return unpack_triangle(self._ask("Products", whitenings, count_triangle(self.size)))

    def has_high_leverage(self, whitenings: Sequence[Block]) -> bool:
        return bool(self._ask("Leverage", whitenings, 1).any())

    def _ask(self, subject: Subject, whitenings: Sequence[Block], count: int) -> Block:
        flat = tuple(tuple(each.ravel().tolist()) for each in whitenings)
        request = Request(subject=subject, centres=self.centres, whitenings=flat, of_covariance=self.of_covariance)
        return self.cohort.add_up(request.encode(), count).total
