"""Regression: one round, in which the sites send their totals, and then the sums of each iteration."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from ....api.v1alpha1.workflows.regression import Regression, RegressionOptions
from ....base.text.absences import grouped
from ....errors import JobFailed
from ....privacy.secure_aggregation.roster import to_json
from ....telemetry.records import Details, RoundRecord, Table
from ....tensors.tree import Block
from ....workflows.peers import ServerPeers
from ...sums.cohort import Cohort
from .. import families
from ..sums import Derivatives, Totals
from ..tasks import Request
from . import newton
from .coefficients import Fit, name_terms, tabulate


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
    fit = cohort.repeat_until_whole(lambda: _fit(cohort, w.options))
    if cohort.left_out:
        peers.warn("PartialStatistics", f"the regression is without the rows of {grouped(cohort.left_out.items())}")
    peers.describe(Details(tables=(tabulate(fit, w.options, sorted(cohort.left_out)),)))
    yield State(1)


def _fit(cohort: Cohort, options: RegressionOptions) -> Fit:
    cohort.enrol(to_json(Request()))
    terms = name_terms(options, cohort.sites)
    own_effects = cohort.sites[1:] if options.site_effects else ()
    totals = Totals.unflatten(
        cohort.add_up(to_json(Request()), Totals.count_numbers(options.shared_parameters - 1)).total
    )
    if not (totals.rows > len(terms) and totals.exposure > 0):  # no honest site takes part with so few
        raise JobFailed("SumNotOpened", f"one of {', '.join(cohort.sites)} has sent totals that are no sums over rows")
    centres = totals.columns / totals.rows

    def differentiate(iteration: int, coefficients: Block) -> Derivatives:
        request = Request(iteration, tuple(centres.tolist()), tuple(coefficients.tolist()), own_effects)
        return Derivatives.unflatten(
            cohort.add_up(to_json(request), Derivatives.count_numbers(len(terms))).total, len(terms)
        )

    intercept = families.find_null_intercept(options.family, totals.outcome, totals.exposure)
    if intercept is None:
        what = f"{options.outcome} is {totals.outcome / totals.rows:g} in all rows"
        raise JobFailed("Separation", f"{what}, so no finite estimate exists; check how the outcome is coded")
    first = np.zeros(len(terms))
    first[0] = intercept

    freedom = totals.rows - len(terms) if options.family == "Linear" else None
    maximum = newton.maximize(newton.Problem(terms, differentiate, freedom), first, options.max_iterations)
    return Fit(maximum, centres, totals, cohort.sites)


def select_site_tables(history: Sequence[RoundRecord], site: str, _sites: Sequence[str]) -> Sequence[Table]:
    """Return the coefficients for a site of the fit, which has received them in every iteration."""
    return history[-1].details.tables if history and site in history[-1].contributors else ()
