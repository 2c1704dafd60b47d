"""Regression: one round, in which the sites send their totals, and then the sums of each iteration."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ....api.result import Absence
from ....api.v1alpha1.workflows.regression import Regression, RegressionOptions
from ....base.text.absences import grouped
from ....telemetry.records import Details, Missing, RoundRecord, Table
from ....workflows.peers import ServerPeers
from ...sums.cohort import Cohort
from .coefficients import describe_empty_sites, summarize, tabulate
from .differences import compare_sites
from .disclosure import check_cells, check_pooled_design, explain_unsafe_covariance
from .fitting import Fit, fit_model
from .sample import ask_for_sample


@dataclass(frozen=True)
class State:
    """round: 1 once the model is fitted. A restarted server replays the iterations from the round's journal."""

    round: int
    model: None = None


def start(_: object) -> State:
    """Return the state before the fit."""
    return State(0)


def server(peers: ServerPeers, s: State, w: Regression, *, masked: bool = False) -> Iterator[State]:
    """Yield a State after the fit, whose details have the table of coefficients."""
    if s.round > 0:
        return
    cohort = Cohort(peers, 0, len(peers.clients) if masked else w.quorum or 1, masked=masked)
    peers.describe(cohort.repeat_until_whole(lambda: _analyze(peers, cohort, w.options)))
    yield State(1)


def _analyze(peers: ServerPeers, cohort: Cohort, options: RegressionOptions) -> Details:
    sample = ask_for_sample(cohort, options)
    comparison = compare_sites(peers, cohort, sample, options)  # first, as it may explain why the fit fails
    if options.is_pooled:
        check_pooled_design(cohort, sample, options)
    check_cells(sample, options)
    fit = fit_model(cohort, sample, options)
    withheld = explain_unsafe_covariance(cohort, sample, options)

    omitted = _report_omitted_sites(peers, cohort, fit)
    if empty := describe_empty_sites(sample, fit):
        peers.warn("PartialStatistics", f"{empty}; check that every site has the model's columns")
    cautions = [each.message for each in comparison.differences] if comparison else []
    if _is_overdispersed(fit, options):
        what = f"{options.outcome!r} varies more than a Poisson model assumes, so the standard errors are too small"
        cautions.append(what)
        if not options.standard_errors:
            peers.warn("Overdispersion", f"{what}; set spec.workflow.options.standardErrors to Robust")
    table = tabulate(fit, sample, options, omitted, cautions)
    estimates = summarize(table, fit, sample, options, omitted, withheld, cautions)
    return Details(tables=(table,), comparison=comparison, estimates=estimates)


def _report_omitted_sites(peers: ServerPeers, cohort: Cohort, fit: Fit) -> tuple[Missing, ...]:
    """Warn of the sites whose rows are not in a fit, and return them."""
    for site, outcome in fit.uniform_sites.items():
        reason, events = ("OnlyEvents", "only events") if outcome else ("NoEvents", "no events")
        cohort.leave_out(site, Absence(reason, f"it has {events}, so its site effect is infinite"))
    absences = cohort.left_out
    if absences:
        peers.warn("PartialStatistics", f"the regression is without the rows of {grouped(absences.items())}")
    return tuple(Missing(site, why.reason, why.message, why.cause) for site, why in sorted(absences.items()))


def _is_overdispersed(fit: Fit, options: RegressionOptions) -> bool:
    """Return whether the standard errors rest on a Poisson variance that the deviance clearly contradicts."""
    if options.family != "Poisson" or options.is_robust or options.weights:
        return False
    freedom = fit.residual_freedom
    # The deviance of a Poisson count has a mean of at most 1.16, and a variance of about 2.
    return fit.deviance > 1.2 * freedom + 5 * math.sqrt(2 * freedom)


def select_site_tables(history: Sequence[RoundRecord], site: str, _sites: Sequence[str]) -> Sequence[Table]:
    """Return the coefficients for a site of the fit, which has received them in every iteration."""
    return history[-1].details.tables if history and site in history[-1].contributors else ()
