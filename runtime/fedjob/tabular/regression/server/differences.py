"""How the sites of a regression differ, from their surveys.  PURE"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....telemetry.records import Difference
from ....workflows import site_differences
from ....workflows.difference_rules import has_two_codes, is_distinctive
from ....workflows.profiles import Profile
from ... import comparison
from ...sums.cohort import Cohort
from ..sums import Survey, score_correlations
from .sample import Sample

_ROUNDING: Final = 1e-12  # relative error of a sum


class Findings(NamedTuple):
    """The sites' columns, and their gross differences. These have `distorts` where the moments prove a mistake."""

    columns: comparison.Columns
    differences: Sequence[Difference]


def find_differences(cohort: Cohort, sample: Sample, options: RegressionOptions) -> Findings:
    """Return the sites that differ grossly or have the same rows; none under masks."""
    columns: dict[str, dict[str, Profile]] = defaultdict(dict)
    fingerprints = {}
    for site, survey in sample.by_site.items():
        profiles = _profile_columns(survey, sample, options)
        for name, profile in profiles.items():
            columns[name][site] = profile
        if any(map(is_distinctive, profiles.values())):
            fingerprints[site] = cohort.checksums[site]
    if len(sample.by_site) < 2:
        return Findings(columns, ())
    further = comparison.find_copies(fingerprints)
    for predictor in options.predictors:
        further += comparison.find_swaps(predictor.name, predictor.categories or (), columns)
    further += _find_reversals(sample, columns, options)
    return Findings(columns, comparison.find_differences(columns, further))


def _profile_columns(survey: Survey, sample: Sample, options: RegressionOptions) -> dict[str, Profile]:
    rows = round(survey.rows)
    shifts, covariance = survey.compute_moments()
    names = [*sample.terms, *options.further_columns.values()]
    profiles = {}
    for name, centre, shift, variance in zip(names, sample.centres, shifts, covariance.diagonal(), strict=True):
        mean = float(centre + shift)
        if math.isclose(mean, round(mean), abs_tol=_ROUNDING * abs(centre)):  # the rules look for whole codes
            mean = round(mean)
        profiles[name] = Profile(rows, mean, math.sqrt(variance))

    for predictor in options.predictors:
        if predictor.categories:
            counts = [min(max(round(rows * profiles.pop(term).mean), 0), rows) for term in predictor.terms]
            counts.insert(0, max(rows - sum(counts), 0))
            profiles |= comparison.profile_categories(predictor.name, predictor.categories, counts, rows)
    if options.has_binary_outcome:
        profiles[options.outcome] = comparison.profile_indicator(round(survey.events), rows)
    if options.site_effects and options.family != "Linear" and survey.has_one_outcome(options.family):
        del profiles[options.outcome]  # the fit omits this site, and says so
    return profiles


def _find_reversals(sample: Sample, columns: comparison.Columns, options: RegressionOptions) -> Iterator[Difference]:
    """Yield the sites at which a column of two codes is related to all other columns in the opposite way."""
    scores = {site: score_correlations(own.compute_moments()[1], own.rows) for site, own in sample.by_site.items()}
    names = [*sample.terms, *options.further_columns.values()]
    if options.family == "Cox":
        names.append(options.outcome)
        for site, own in sample.by_site.items():
            scores[site] = np.pad(scores[site], (0, 1))
            scores[site][-1, :-1] = scores[site][:-1, -1] = own.event_scores
    predictors = {term: each.name for each in options.predictors for term in each.terms}
    for at, term in enumerate(names):
        name = predictors.get(term, term)
        if name in columns and has_two_codes(columns[name]):
            yield from site_differences.compare_effects(name, {site: own[at] for site, own in scores.items()})
