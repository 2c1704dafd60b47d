"""Whether a result could disclose a few rows of all sites together.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from ....api.v1alpha1.privacy import FEWEST_MASKED
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....errors import JobFailed
from ....tensors.tree import Block
from ...sums.cohort import Cohort
from .. import leverage
from ..sums import Survey, count_triangle, unpack_triangle
from ..tasks import Request, Subject
from .sample import Sample


def check_pooled_design(cohort: Cohort, sample: Sample, options: RegressionOptions) -> None:
    """Raise JobFailed if coefficients could disclose a few rows, or would describe fewer than three sites."""
    survey = sample.survey
    assert survey is not None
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


def _refuse(what: str, remedy: str) -> JobFailed:
    return JobFailed("TooFewRows", f"{what}, so the result could disclose them; {remedy}")


@dataclass(frozen=True)
class _PooledRows:
    """The `leverage.Rows` of all sites. size: number of their columns."""

    cohort: Cohort
    centres: tuple[float, ...]
    size: int

    def multiply(self, whitenings: Sequence[Block]) -> Block:
        return unpack_triangle(self._ask("Products", whitenings, count_triangle(self.size)))

    def has_high_leverage(self, whitenings: Sequence[Block]) -> bool:
        return bool(self._ask("Leverage", whitenings, 1).any())

    def _ask(self, subject: Subject, whitenings: Sequence[Block], count: int) -> Block:
        flat = tuple(tuple(each.ravel().tolist()) for each in whitenings)
        return self.cohort.add_up(Request(subject=subject, centres=self.centres, whitenings=flat).encode(), count).total


def explain_unsafe_covariance(sample: Sample, min_count: int) -> str:
    """Return why the covariance matrix must not be published, or "".

    Its inverse has a sum over each cell in the cross-tabulation of two predictors, even if no coefficient describes it.
    """
    if sample.survey is None:
        return "a site runs an earlier release of fedjob"
    indicators = _list_indicators(sample.survey, sample.centres[: len(sample.terms)])
    cells = np.rint(indicators @ sample.survey.products @ indicators.T)
    if ((cells > 0) & (cells < min_count)).any():
        return f"it would describe a combination of two categories that has fewer than {min_count} rows"
    return ""


def _list_indicators(survey: Survey, means: Block) -> Block:
    """Return the categories as combinations of the survey's columns, also those that a script has encoded itself."""
    one, *columns = np.eye(len(survey.products))
    indicators = [one]
    reference = one  # the rows without any category of the current predictor
    for column, mean in zip(columns, means, strict=False):
        indicator = column + mean % 1 * one
        count = indicator @ survey.products @ one
        if not math.isclose(indicator @ survey.products @ indicator, count):  # it has more than two values
            continue
        is_same_predictor = math.isclose(indicator @ survey.products @ reference, count)
        reference = (reference if is_same_predictor else one) - indicator
        indicators += [indicator, one - indicator, reference]
    return np.array(indicators)
