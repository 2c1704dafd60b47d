"""Regression: one round, in which the sites send their totals, and then the sums of each iteration."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ....api.result import Absence
from ....api.v1alpha1.workflows.regression import Regression, RegressionOptions
from ....base.text.absences import grouped
from ....errors import ConfigError, JobFailed
from ....telemetry.records import Comparison, Details, Missing, RoundRecord, Table
from ....telemetry.table_csv import TABLES_FILE, write_csv
from ....workflows import site_differences
from ....workflows.peers import ServerPeers
from ...comparison import add_coverage, publish_masked
from ...sums.cohort import Cohort
from .coefficients import add_within_sites, describe_empty_sites, explain_no_within_sites, summarize, tabulate
from .differences import Findings, find_differences
from .disclosure import check_cells, check_pooled_design, explain_unsafe_covariance
from .distortion import judge
from .fitting import Fit, fit_model
from .mistakes import ask_for_mistakes
from .sample import Sample, ask_for_sample
from .within_sites import NO_MAXIMUM, NotEstimable, fit_within_sites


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
    peers.describe(cohort.repeat_until_whole(lambda: _analyze(peers, cohort, w.options, w.quorum or 1)))
    yield State(1)


def _analyze(peers: ServerPeers, cohort: Cohort, options: RegressionOptions, quorum: int) -> Details:
    sample = ask_for_sample(cohort, options)
    findings = find_differences(cohort, sample, options)
    if options.is_pooled:
        check_pooled_design(cohort, sample, options)
    check_cells(cohort, sample, options)
    # This follows the checks, since the request can have pooled moments.
    mistakes, findings = ask_for_mistakes(cohort, sample, findings, options)
    peers.require_accepted(*mistakes)
    fit = _fit_pooled(peers, cohort, sample, findings, options)
    withheld = explain_unsafe_covariance(cohort, sample, options)
    within, why_not_within = _fit_within(cohort, sample, fit, options, quorum)
    comparison = _compare_sites(peers, cohort, sample, findings, [fit, within] if within else [fit], options)

    omitted = _report_omitted_sites(peers, cohort, fit)
    if empty := describe_empty_sites(sample, fit):
        cohort.report_empty_sites(f"{empty}; check that every site has the model's columns")
    accepted = [each.message for each in comparison.differences if each.distorts] if comparison else []
    accepted += [each.message for each in mistakes]
    table = tabulate(fit, sample, options, omitted, accepted)
    estimates = summarize(table, fit, sample, options, omitted, withheld, accepted)
    if within:
        estimates = add_within_sites(estimates, within, options)
    elif why_not_within:
        estimates = explain_no_within_sites(estimates, why_not_within)
    return Details(tables=(table,), comparison=comparison, estimates=estimates)


def _fit_pooled(
    peers: ServerPeers, cohort: Cohort, sample: Sample, findings: Findings, options: RegressionOptions
) -> Fit:
    try:
        return fit_model(cohort, sample, options)
    except JobFailed as e:
        if e.reason in NO_MAXIMUM:  # a proven mistake is the likelier cause, so it is reported first
            site_differences.publish(peers, findings.differences)
        raise


def _fit_within(
    cohort: Cohort, sample: Sample, fit: Fit, options: RegressionOptions, quorum: int
) -> tuple[Fit | None, str]:
    """Return the fit within sites, or why there is none; neither if the pooled fit is within sites already."""
    if not options.has_intercept or options.site_effects or len(fit.sites) < 2:
        return None, ""
    try:
        return fit_within_sites(cohort, sample, fit, options, quorum), ""
    except NotEstimable as e:
        return None, str(e)


def _compare_sites(
    peers: ServerPeers,
    cohort: Cohort,
    sample: Sample,
    findings: Findings,
    fits: Sequence[Fit],
    options: RegressionOptions,
) -> Comparison | None:
    """Return how the sites differ; None for a single site. Raises JobFailed if that distorts an estimate."""
    if len(cohort.sites) < 2:
        return None
    if cohort.masked:
        return publish_masked(peers, are_copies=sample.survey.copies == len(cohort.sites))
    differences = judge(findings.differences, findings.columns, sample, fits, options)
    return add_coverage(site_differences.publish(peers, differences), findings.columns, cohort.sites)


def _report_omitted_sites(peers: ServerPeers, cohort: Cohort, fit: Fit) -> tuple[Missing, ...]:
    """Return the sites whose rows are not in a fit, and warn of those whose rows could have changed it."""
    if cohort.left_out:
        peers.warn("PartialStatistics", f"the regression is without the rows of {grouped(cohort.left_out.items())}")
    for site, outcome in fit.uniform_sites.items():
        reason, events = ("OnlyEvents", "only events") if outcome else ("NoEvents", "no events")
        cohort.leave_out(site, Absence(reason, f"it has {events}, so its site effect is infinite"))
    return tuple(Missing(site, why.reason, why.message, why.cause) for site, why in sorted(cohort.left_out.items()))


def select_site_tables(history: Sequence[RoundRecord], site: str, _sites: Sequence[str]) -> Sequence[Table]:
    """Return the coefficients for a site of the fit, which has received them in every iteration."""
    return history[-1].details.tables if history and site in history[-1].contributors else ()


def render_pooled_results(history: Sequence[RoundRecord], sites: Sequence[str]) -> dict[str, str]:
    """Return the coefficients as an input of a later job. Raises ConfigError if all sites but one were left out."""
    if len(history[-1].contributors) == 1 < len(sites):
        raise ConfigError("has the fit of a single site, as the others were left out; name another job")
    return {TABLES_FILE: write_csv(history[-1].details.tables)}
