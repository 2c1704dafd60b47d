"""The result of a regression as a table: estimates, standard errors, Wald intervals and ratios.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....base.text.formatting import count_text, metric_text, names_text, plural
from ....telemetry.records import Table
from ....tensors.tree import Block
from ..sums import Totals
from . import student_t
from .newton import Maximum

_RATIOS: Final = {"Logistic": "odds ratio", "Poisson": "rate ratio"}


@dataclass(frozen=True)
class Fit:
    """A fitted model. maximum: for the columns minus their `centres`. sites: whose rows it has, sorted."""

    maximum: Maximum
    centres: Block
    totals: Totals
    sites: Sequence[str]

    @property
    def residual_freedom(self) -> float:
        """Rows minus coefficients."""
        return self.totals.rows - len(self.maximum.coefficients)


def name_terms(options: RegressionOptions, sites: Sequence[str]) -> list[str]:
    """Return the names of the coefficients, in their order. The first site is the reference of the others."""
    terms = ["(intercept)"]
    for predictor in options.predictors:
        terms += predictor.terms
    if options.site_effects:
        terms += [f"(site {site})" for site in sites[1:]]
    return terms


def tabulate(fit: Fit, options: RegressionOptions, left_out: Sequence[str]) -> Table:
    """Return the table of a fit. left_out: the job's other sites."""
    estimates, errors = _undo_centring(fit)
    with np.errstate(divide="ignore", invalid="ignore"):  # a perfect linear fit has no error
        statistics = (estimates / errors).tolist()
    if options.family == "Linear":
        critical = student_t.find_critical_value(options.confidence, fit.residual_freedom)
        p_values = [t if math.isnan(t) else student_t.find_p_value(t, fit.residual_freedom) for t in statistics]
    else:
        critical = NormalDist().inv_cdf((1 + options.confidence) / 2)
        p_values = [math.erfc(abs(z) / math.sqrt(2)) for z in statistics]

    low, high = estimates - critical * errors, estimates + critical * errors
    columns = {"coefficient": estimates, "std. error": errors, "lower": low, "upper": high, "p": np.array(p_values)}
    if ratio := _RATIOS.get(options.family):
        with np.errstate(over="ignore"):
            columns |= {ratio: np.exp(estimates), "ratio lower": np.exp(low), "ratio upper": np.exp(high)}
    return Table(
        title=f"{options.family} regression of {options.outcome}",
        columns={name: tuple(values.tolist()) for name, values in columns.items()},
        rows=tuple(name_terms(options, fit.sites)),
        note=_write_note(fit, options, left_out),
    )


def _undo_centring(fit: Fit) -> tuple[Block, Block]:
    """Return the estimates and standard errors for the original columns. Only those of the intercept differ."""
    change = np.eye(len(fit.maximum.coefficients))
    change[0, 1 : 1 + len(fit.centres)] = -fit.centres
    covariance = change @ fit.maximum.covariance @ change.T
    return change @ fit.maximum.coefficients, np.sqrt(covariance.diagonal())


def _write_note(fit: Fit, options: RegressionOptions, left_out: Sequence[str]) -> str:
    rows = f"{count_text(fit.totals.rows)} rows of {plural(len(fit.sites), 'site')}"
    if left_out:
        rows += f", without {names_text(left_out, 8)}"
    if fit.totals.incomplete:
        rows += f"; {count_text(fit.totals.incomplete)} more lack a value and are left out"
    sentences = [rows, f"{100 * options.confidence:g} % confidence intervals"]

    references = [f"{each.name}={each.categories[0]}" for each in options.predictors if each.categories]
    if options.site_effects:
        references.append(f"site {fit.sites[0]}")
    if references:
        sentences.append(f"Reference: {', '.join(references)}")

    deviance = "Residual sum of squares" if options.family == "Linear" else "Deviance"
    freedom = f"{count_text(fit.residual_freedom)} degrees of freedom"
    sentences.append(f"{deviance} {metric_text(fit.maximum.deviance)} on {freedom}")
    return " ".join(f"{sentence}." for sentence in sentences)
