"""What the server learns about the rows before it computes any coefficient.  PURE"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Hashable, Mapping
from dataclasses import dataclass

import numpy as np

from ....api.limits import REGRESSION_PARAMETERS
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....base.text.formatting import names_text
from ....errors import JobFailed
from ....privacy.secure_aggregation.roster import read
from ....tensors.tree import Block
from ....workflows.peers import Message
from ...sums.cohort import ALL_SITES, Cohort
from ..leverage import ROWS_PER_PARAMETER
from ..sums import Survey, Totals
from ..tasks import CHECKS_CELLS, TERMS, Request, TermNames


@dataclass(frozen=True)
class Sample:
    """The rows of the sites that have answered the roll call.

    terms: names of the design's columns, without the intercept. centres: of these and of the further columns.
    survey: of all sites. by_site: each site's own survey; empty under masks.
    """

    terms: tuple[str, ...]
    totals: Totals
    centres: Block
    survey: Survey
    by_site: Mapping[str, Survey]


def ask_for_sample(cohort: Cohort, options: RegressionOptions) -> Sample:
    """Call the roll, and ask for the totals and the survey. Raises BeginAgain and JobFailed."""
    answers = cohort.enrol(Request().encode())
    _check_releases(answers)
    terms = (*options.terms, *_agree_on_script_terms(cohort, answers, options))
    totals = Totals.unflatten(cohort.add_up(Request().encode(), Totals.count_numbers(len(terms))).total)
    _check_totals(cohort, totals, len(terms), options)

    centres = np.append(totals.columns / totals.rows, np.zeros(len(options.further_columns)))
    if options.family == "Linear":
        centres[len(terms)] = totals.outcome / totals.exposure

    sites = cohort.sites if options.site_effects else ()
    checksum = cohort.checksums.get(ALL_SITES, 0)
    request = Request(subject="Survey", centres=tuple(centres.tolist()), own_effects=sites, checksum=checksum)
    shape = len(sites), len(terms), len(centres)
    sums = cohort.add_up(request.encode(), Survey.count_numbers(*shape), by_site=True)
    survey = Survey.unflatten(sums.total, *shape)
    by_site = {site: Survey.unflatten(own, *shape) for site, own in sums.by_site.items()}
    for site, own in (by_site or {ALL_SITES: survey}).items():
        if not own.is_possible(options.family):
            cohort.reject(site, "its survey is no sum over rows")
    _check_encodings(survey, by_site, len(cohort.sites))
    return Sample(terms, totals, centres, survey, by_site)


def _check_releases(answers: Mapping[str, Message]) -> None:
    """Raise JobFailed if a site lacks a part of the disclosure checks. Its answer may be that of a stored journal."""
    if older := [site for site, answer in answers.items() if answer.meta.get(CHECKS_CELLS) is not True]:
        what = f"the regression began at {names_text(older, 8)} with a fedjob before 0.6, which lacks disclosure checks"
        remedy = "rebuild the training image, or upgrade fedjob in the script's environment, and start a new job"
        raise JobFailed("UnsupportedVersion", f"{what}; {remedy}")


def _agree_on_script_terms(
    cohort: Cohort, answers: Mapping[str, Message], options: RegressionOptions
) -> tuple[str, ...]:
    if not options.script_terms:
        return ()
    names: dict[str, tuple[str, ...]] = {}
    for site, answer in answers.items():
        try:
            names[site] = read(TermNames, json.dumps(answer.meta.get(TERMS)).encode())
        except ValueError:
            cohort.reject(site, "the names of its terms are invalid")
    if len(set(names.values())) > 1:
        raise _describe_other_terms("names", names)
    return names[cohort.sites[0]]


def _check_totals(cohort: Cohort, totals: Totals, columns: int, options: RegressionOptions) -> None:
    parameters = options.has_intercept + columns + (len(cohort.sites) - 1 if options.site_effects else 0)
    if parameters > REGRESSION_PARAMETERS.value:
        what = f"the model has {parameters} coefficients, expected at most {REGRESSION_PARAMETERS.value}"
        raise JobFailed("TooLarge", f"{what}; use fewer terms")
    least = ROWS_PER_PARAMETER * parameters
    if options.is_pooled and totals.rows < least:
        what = f"all sites together have fewer than {least} complete rows for {parameters} coefficients"
        raise JobFailed("TooFewRows", f"{what}, so the result could disclose them; use fewer predictors")
    if not (totals.rows > parameters and totals.exposure > 0):  # no honest site takes part with so few
        raise JobFailed("SumNotOpened", f"one of {', '.join(cohort.sites)} has sent totals that are no sums over rows")


def _check_encodings(survey: Survey, by_site: Mapping[str, Survey], sites: int) -> None:
    """Raise JobFailed unless the digests of the sites' knots and levels have a variance of 0."""
    if sites * int(survey.squared_encodings) != int(survey.encodings) ** 2:
        raise _describe_other_terms("knots or levels", {site: own.encodings for site, own in by_site.items()})


def _describe_other_terms(aspect: str, by_site: Mapping[str, Hashable]) -> JobFailed:
    """Name the sites, but no term: its name may be a value that only one site has."""
    usual = [value for value, _ in Counter(by_site.values()).most_common(1)]
    others = names_text([site for site, value in by_site.items() if value not in usual], 8)
    what = (
        f"the script's terms have other {aspect} at {others or 'some sites'}, so the sites would fit different models"
    )
    return JobFailed("ColumnsDiffer", f"{what}; state the same knots, bounds and levels at every site")
