"""Whether a site's own sums could disclose a few of its rows.  PURE

No remedy is to drop rows: leaving out patients because of their outcome would bias the result.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import LEAST_COUNT, RegressionOptions
from ....tensors.tree import Block
from ...small_groups import count_differing, is_small
from .. import covariance, leverage
from ..sums import score_correlations
from .design import Design

_POOL: Final = "set spec.workflow.options.thresholds to Pooled, with secure aggregation"


def check_disclosure(design: Design) -> None:
    """Raise ValueError if the site must not send the sums of these rows."""
    least = leverage.ROWS_PER_PARAMETER * design.parameters
    if design.rows < least or is_small(design.is_informative.sum(), least):
        rows = "complete rows" if design.rows < least else "rows at risk"
        what = f"this site has fewer than {least} {rows} for {design.parameters} coefficients"
        raise _refuse(design.options, what, "use fewer predictors")
    _check_columns(design)
    _check_combinations(design)


def allows_covariance(design: Design, centres: Block) -> bool:
    """Return whether the whole covariance matrix is safe for this site's rows."""
    if not covariance.can_check(design.options.family, len(design.matrix), design.rows):
        return False
    return leverage.is_safe(design.select_products(design.options.strictest_count, centres))


def score_events(design: Design) -> Block:
    """Return the `Survey.event_scores` of a Cox model, whose other sums have no products with the event."""
    columns = np.vstack([design.stack_columns(), design.outcome])
    rows = leverage.SiteRows(columns, np.ones(design.rows), design.options.strictest_count, has_own_intercept=True)
    scores = score_correlations(rows.multiply([]), design.rows)[-1, :-1]
    return scores if leverage.is_safe(rows) else np.zeros_like(scores)


def _check_columns(design: Design) -> None:
    options = design.options
    least = options.strictest_count
    for name, smallest in _count_smallest_groups(design):
        if is_small(smallest, least):
            remedy = "" if name == options.outcome else "merge its rare values, or fit the model without it"
            raise _refuse(options, f"the column {name!r} sets fewer than {least} rows apart", remedy)


def _count_smallest_groups(design: Design) -> Iterator[tuple[str, float]]:
    """Yield each column with the rows of its rarest category, or with those that differ from its most frequent value."""
    options = design.options
    if options.family == "Cox":
        yield options.outcome, design.outcome.sum()
        yield options.outcome, design.is_compared_event.sum()
    for role, name in options.further_columns.items():
        yield name, count_differing(getattr(design, role))
    columns = iter(design.matrix)
    for predictor in options.predictors:
        if predictor.categories:
            counts = [next(columns).sum() for _ in predictor.terms]
            yield predictor.name, min(count for count in (*counts, design.rows - sum(counts)) if count)
        else:
            yield predictor.name, count_differing(next(columns))


def _check_combinations(design: Design) -> None:
    options = design.options
    columns = design.stack_columns()
    # The name of a script's term may quote the very value that is rare.
    script_terms = [f"term {at + 1}" for at in range(len(design.script_terms))]
    names = [*options.terms, *script_terms, *options.further_columns.values()]
    # A threshold needs as many rows for each column. A high minCategoryRows alone does not demand that of a small site.
    feasible = min(options.min_category_rows, design.rows // (2 * (1 + len(columns))))
    min_count = max(options.min_count or LEAST_COUNT, feasible)

    checked = [design.select_all_columns(min_count)]
    if options.weights or options.exposure or options.offset:
        checked.append(design.select_fitted_rows(min_count))
    if not design.is_informative.all():  # the survey has the sums of the other rows too
        checked.append(leverage.SiteRows(columns, np.ones(design.rows), min_count, has_own_intercept=True))
    for rows in checked:
        if isolating := leverage.check_site(rows, names[: len(rows.columns)]):
            remedy = "use fewer terms, merge rare categories, check for mistyped values"
            raise _refuse(options, leverage.describe_isolation(isolating, min_count), remedy)


def _refuse(options: RegressionOptions, what: str, remedy: str) -> ValueError:
    pool = f"remove siteEffects and {_POOL}" if options.site_effects else _POOL
    remedies = f"{remedy}, or {pool}" if remedy else pool
    return ValueError(f"{what}, so its sums could disclose them; {remedies}")
