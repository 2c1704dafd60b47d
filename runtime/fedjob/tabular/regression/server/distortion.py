"""Whether a site's units or codes distort an estimate. That takes proof of both the mistake and the harm.  PURE

The mistake is proven if the column's moments show it, as they show a known unit, or if the model fits the sites far better
once it is undone. The harm is proven if the estimate without the site lies outside the interval that would be published.
Neither suffices alone: a children's hospital differs without any mistake, and real effects can differ between sites.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from statistics import median
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....telemetry.records import Difference
from ....workflows import difference_rules as rules
from ....workflows.profiles import Profile
from ...comparison import Columns
from . import quadratics
from .fitting import Fit
from .recodings import Recoding, propose_recoding, propose_swap
from .sample import Sample

_PROOF: Final = 8  # twice the log of a Bayes factor of 55
_PROOF_OF_MARKERS: Final = 4  # the site's moments are already those of a mixture with a marker
_DOUBT: Final = 2  # evidence for half the mistake, beyond which the whole one is not proven
_LEVEL_SPREAD: Final = 0.5  # of the sites' true intercepts: in log odds or log rates, or in residual deviations
_CRITICAL: Final = 1.96  # standard errors; fixed, so that the job's `confidence` does not decide whether it fails
_MATERIAL: Final = 0.1  # share of a coefficient, since the intervals of a large sample exclude even a trifle


def judge(
    differences: Sequence[Difference], columns: Columns, sample: Sample, fits: Sequence[Fit], options: RegressionOptions
) -> list[Difference]:
    """Return the differences, of which only those that distort an estimate have `distorts`.

    differences: with `distorts` where the moments prove a mistake. fits: the published ones, that within sites last.
    """
    if not differences:
        return []
    refits = _Refits(sample, fits, options)
    mistaken = {each.column for each in differences if each.distorts}
    scattered = {each.column for each in differences if each.kind == rules.SCATTERED}
    judged = []
    for each in differences:
        if each.kind == rules.SAME_ROWS or each.column in scattered:
            judged.append(each)
            continue
        named = {site for other in differences if other.column == each.column for site in other.sites}
        splits = _list_splits(each, named, refits.sites)
        others = [own for name, own in columns.items() if name not in {each.column, *mistaken}]
        distorts = any(
            _distorts(each, odd, usual, columns.get(each.column, {}), others, refits) for odd, usual in splits
        )
        message = f"{each.message}, which distorts the estimates" if distorts else each.message
        judged.append(replace(each, distorts=distorts, message=message))
    return judged


def _list_splits(
    difference: Difference, named: Collection[str], sites: Sequence[str]
) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the odd sites with the usual ones. If every site is named, each is tried against the rest."""
    odd = [site for site in sites if site in difference.sites]
    usual = [site for site in sites if site not in named]
    if odd and usual:
        yield odd, usual
    elif len(sites) > 1:
        yield from (([site], [other for other in sites if other != site]) for site in odd)


def _distorts(
    difference: Difference,
    odd: Sequence[str],
    usual: Sequence[str],
    column: Mapping[str, Profile],
    other_columns: Sequence[Mapping[str, Profile]],
    refits: _Refits,
) -> bool:
    recodings = _propose(difference, odd, usual, column, refits)
    if refits.weigh_rivals(recodings) > (_PROOF if difference.distorts else _DOUBT):
        return False
    evidence = refits.weigh(recodings, difference)
    if difference.distorts:
        is_mistake = evidence > -_PROOF or difference.kind not in (rules.LARGER, rules.SMALLER)
    elif all(rules.has_other_population(site, other_columns) for site in odd):
        is_mistake = False
    else:
        is_mistake = evidence >= (_PROOF_OF_MARKERS if difference.kind == rules.PLACEHOLDER else _PROOF)
    if not is_mistake:
        return False
    # Without a majority, either side may have the intended unit.
    sides = [usual] if len(usual) > len(odd) else [usual, odd]
    material = 0.0 if difference.distorts else _MATERIAL
    return any(refits.moves(difference.source or difference.column, side, material) for side in sides)


def _propose(
    difference: Difference, odd: Sequence[str], usual: Sequence[str], column: Mapping[str, Profile], refits: _Refits
) -> dict[str, Recoding]:
    """Return the mistake of each odd site for which the difference suggests one."""
    sample, options = refits.sample, refits.options
    for predictor in options.predictors:
        if predictor.categories and predictor.name == (difference.source or difference.column):
            swap = propose_swap(difference, predictor, sample)
            return dict.fromkeys(odd, swap) if swap else {}
    references = [column[site] for site in usual if site in column and column[site].deviation > 0]
    if not references:
        return {}
    typical = sorted(references, key=lambda own: own.mean)[len(references) // 2]
    proposals = {site: propose_recoding(difference, column[site], typical, sample, options) for site in odd}
    return {site: recoding for site, recoding in proposals.items() if recoding}


class _Refits:
    """Unpublished variants of the fits. sites: whose rows are in them."""

    def __init__(self, sample: Sample, fits: Sequence[Fit], options: RegressionOptions) -> None:
        self.sample = sample
        self.options = options
        self.sites = sorted(fits[0].by_site)
        self._fits = fits
        self._shares_intercept = options.has_intercept and not options.site_effects
        # The sums of the fit within sites are nearer to each site's own maximum.
        self._sums = {site: sums for fit in fits for site, sums in fit.by_site.items()}
        self._dispersions = {site: self._find_dispersion(site) for site in self.sites}
        unit = math.sqrt(median(self._dispersions.values())) if options.family == "Linear" else 1
        self._level_spread = _LEVEL_SPREAD * unit

    def weigh(self, recodings: Mapping[str, Recoding], difference: Difference) -> float:
        """Return twice the log of the Bayes factor for some sites' mistakes, against the data as they are."""
        if not recodings:
            return 0.0
        spread = math.inf
        if self._shares_intercept and all(each.explains_level for each in recodings.values()):
            spread = self._level_spread
        evidence = self._integrate(recodings, spread) - self._integrate({}, spread)

        # A mistake changes an effect by a definite factor. An effect that is only halfway there may well be real.
        identity = np.eye(1 + len(self.sample.terms))
        halfway = {site: replace(each, matrix=(each.matrix + identity) / 2) for site, each in recodings.items()}
        against = self._integrate(halfway, math.inf) - self._integrate(recodings, math.inf)
        tolerance = 0 if difference.kind == rules.REVERSED else _DOUBT
        return min(evidence, 0) if against > tolerance else evidence

    def weigh_rivals(self, recodings: Mapping[str, Recoding]) -> float:
        """Return twice the log of the Bayes factor for real values, against some sites' mistakes.

        Another unit leaves a site's outcomes like the others'. At a dialysis center, they follow the high creatinine.
        """
        rivals = list(zip(*(each.rivals for each in recodings.values()), strict=False))
        if not rivals:
            return 0.0
        best = max(self._integrate(dict(zip(recodings, each, strict=True)), self._level_spread) for each in rivals)
        return best - self._integrate(recodings, self._level_spread)

    def moves(self, column: str, kept: Sequence[str], material: float) -> bool:
        """Return whether an estimate that depends on a column differs between all sites and some of them."""
        options = self.options
        if column == options.weights:
            return False
        is_of_level = column in options.further_columns.values() and options.family != "Logistic"
        if is_of_level and self._shares_intercept and (column != options.outcome or options.family == "Linear"):
            return True  # the intercept is off by the site's share of the mistake
        declared = {each.name: each.terms for each in options.predictors}
        terms = declared.get(column) or ((column,) if column in self.sample.terms else self.sample.terms)
        spreads = (0 if self._shares_intercept else math.inf, math.inf)
        pairs = zip(self._fits, spreads, strict=False)
        return any(self._moves_fit(fit, spread, terms, kept, material) for fit, spread in pairs)

    def _moves_fit(self, fit: Fit, spread: float, terms: Sequence[str], kept: Sequence[str], material: float) -> bool:
        kept = [site for site in kept if site in fit.by_site]
        if not kept:
            return False
        own = (quadratics.expand(fit.by_site[site], has_intercept=self.options.has_intercept) for site in kept)
        estimates, variances = quadratics.add_up(each.free_intercept(spread) for each in own).maximize()
        dispersion = median(self._dispersions[site] for site in kept)
        for term in filter(fit.terms.__contains__, terms):
            at, published = 1 + self.sample.terms.index(term), fit.terms.index(term)
            distance = abs(estimates[at] - fit.coefficients[published])
            variance = min(dispersion * variances[at], fit.covariance[published, published])
            if distance**2 > _CRITICAL**2 * variance and distance > material * abs(estimates[at]):
                return True
        return False

    def _integrate(self, recodings: Mapping[str, Recoding], spread: float) -> float:
        parts = []
        for site, sums in self._sums.items():
            own = quadratics.expand(sums, has_intercept=self.options.has_intercept)
            if not self.options.has_intercept and spread < math.inf:
                own += self._observe_hazard(site)
            own = own.divide(self._dispersions[site]).free_intercept(spread)
            recoding = recodings.get(site)
            parts.append(own.substitute(recoding.matrix, recoding.shift) if recoding else own)
        return quadratics.add_up(parts).integrate()

    def _observe_hazard(self, site: str) -> quadratics.Quadratic:
        """Return what the share of events says of a site's level in a Cox model, if sites follow patients equally long."""
        survey = self.sample.by_site[site]
        share = (survey.events + 0.5) / (survey.rows + 1)
        means = survey.compute_moments()[0][: len(self.sample.terms)]
        return quadratics.observe_level(math.log(-math.log1p(-share)), means, survey.events)

    def _find_dispersion(self, site: str) -> float:
        """Return how many times more a site's score varies than its information says."""
        survey = self.sample.by_site[site]
        sums = self._sums[site]
        observed = quadratics.find_least_deviance(sums) / (survey.rows - len(sums.coefficients))
        if self.options.family == "Linear":
            return max(observed, 1e-9 * self._fits[0].deviance / self._fits[0].rows, 1e-200)
        weight = 1.0
        if self.options.weights:
            at = 1 + len(self.sample.terms) + list(self.options.further_columns).index("weights")
            weight = float(survey.products[at, at] / survey.products[0, at])
        return max(observed, weight) if self.options.family == "Poisson" else weight
