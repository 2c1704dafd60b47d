"""Whether a site's units or codes distort the trees, from the histograms of the first root.  PURE

Trees depend only on the order of a feature's values, so the label is correlated with each value's rank within its site.
Another unit leaves that correlation and the labels as they are at the other sites. Other patients, such as children,
change them. A marker such as -999 does no harm, because a split isolates it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from ....telemetry.records import Difference
from ....tensors.tree import Block
from ....workflows import difference_rules as rules
from ...comparison import Columns

_CLEAR: Final = 3.5  # standard errors of a correlation
_LIKE_STRENGTH: Final = 2  # ratio of the correlations of like sites
_LIKE_LABELS: Final = 0.5  # standard deviations between the mean labels of like sites
_OF_UNITS: Final = (rules.LARGER, rules.SMALLER)


@dataclass(frozen=True)
class Relations:
    """How a site's labels depend on its features. An *output* is the label, or the indicator of a class.

    means, deviations: [outputs]. trends: [outputs, features], correlations with the rank. bends: likewise, with the
    distance from the middle rank.
    """

    rows: int
    means: Block
    deviations: Block
    trends: Block
    bends: Block


def relate(rows: int, weights: Block, sums: Block, deviations: Block) -> Relations:
    """Return a site's relations. weights: [features, bins + 1]. sums: of each output, [outputs, features, bins + 1]."""
    means = sums[:, 0].sum(axis=1) / weights[0].sum()
    weights, sums = weights[:, :-1], sums[..., :-1]  # a missing value has no rank
    totals = np.maximum(weights.sum(axis=1, keepdims=True), 1e-300)
    ranks = (weights.cumsum(axis=1) - weights / 2) / totals

    def correlate(scores: Block) -> Block:
        centred = scores - (weights * scores).sum(axis=1, keepdims=True) / totals
        spreads = np.sqrt((weights * centred**2).sum(axis=1) / totals[:, 0])
        scales = np.outer(deviations, np.where(spreads > 1e-6, spreads, 0))
        correlations: Block = (sums * centred / totals).sum(axis=2) / np.where(scales > 0, scales, np.inf)
        return correlations

    return Relations(rows, means, deviations, correlate(ranks), correlate(np.abs(ranks - 0.5)))


def relate_classes(classes: Block) -> Relations:
    """Return the relations of a classifier's site. classes: see `differences.class_rows`."""
    counts = classes[:, 0].sum(axis=1)
    shares = counts / counts.sum()
    return relate(round(counts.sum()), classes.sum(axis=0), classes, np.sqrt(shares * (1 - shares)))


def judge_features(
    differences: Sequence[Difference], columns: Columns, relations: Mapping[str, Relations]
) -> list[Difference]:
    """Return the differences, of which only those that distort the trees have `distorts`.

    differences: with `distorts` where the moments prove a mistake. columns: in the order of the features.
    """
    judged = []
    for each in differences:
        at = list(columns).index(each.column)
        usual = [own for site, own in relations.items() if site not in each.sites]
        odd = [site for site in each.sites if site in relations]
        if (
            each.kind == rules.PLACEHOLDER
            or not usual
            or (odd and all(_has_real_values(site, columns[each.column], relations, usual, at) for site in odd))
        ):
            distorts = False
        elif each.distorts:
            distorts = _matters(usual, at) or _matters([relations[site] for site in odd], at)
        else:
            like = [relations[site] for site in _list_like_sites(each, columns) if site in relations]
            distorts = any(_is_recoded(each.kind, own, usual, at) for own in like)
        judged.append(_decide(each, distorts=distorts))
    return judged


def select_sound(columns: Columns, differences: Sequence[Difference]) -> Columns:
    """Return the features without a distortion. Only these can show that a site has another population."""
    distorted = {each.column for each in differences if each.distorts}
    return {name: own for name, own in columns.items() if name not in distorted}


def judge_labels(
    differences: Sequence[Difference], columns: Columns, relations: Mapping[str, Relations]
) -> list[Difference]:
    """Return the differences in a regression's labels. They distort it if like rows get labels in another unit."""
    judged = []
    for each in differences:
        usual = [own for site, own in relations.items() if site not in each.sites]
        like = _list_like_sites(each, columns)
        is_rescaled = each.kind in _OF_UNITS and any(_agree(relations[site], usual, slice(None)) for site in like)
        judged.append(_decide(each, distorts=is_rescaled or (each.distorts and bool(like))))
    return judged


def judge_reversals(differences: Sequence[Difference], columns: Columns) -> list[Difference]:
    """Return a classifier's reversed labels. They distort it unless the features set the site's rows apart."""
    return [_decide(each, distorts=bool(_list_like_sites(each, columns))) for each in differences]


def _list_like_sites(difference: Difference, columns: Columns) -> list[str]:
    """Return the sites of a difference whose other features are those of the same population."""
    others = [own for name, own in columns.items() if name != difference.column]
    return [site for site in difference.sites if not rules.has_other_population(site, others)]


def _decide(difference: Difference, *, distorts: bool) -> Difference:
    message = f"{difference.message}, which distorts the model" if distorts else difference.message
    return replace(difference, distorts=distorts, message=message)


def _matters(sites: Sequence[Relations], at: int) -> bool:
    """Return whether the labels of these sites clearly depend on a feature."""
    if not sites:
        return False
    scores = sum(math.sqrt(own.rows) * np.stack([own.trends[:, at], own.bends[:, at]]) for own in sites)
    return bool(np.abs(scores).max() >= _CLEAR * math.sqrt(len(sites)))


def _has_real_values(
    site: str, column: rules.Profiles, relations: Mapping[str, Relations], usual: Sequence[Relations], at: int
) -> bool:
    """Return whether a site's labels differ as its far values of a feature predict, which another unit would not do."""
    typical = max((own for other, own in column.items() if other != site), key=lambda own: own.count)
    if not rules.may_be_other_population(column[site], typical):
        return False
    means = np.median([other.means for other in usual], axis=0)
    deviations = np.median([other.deviations for other in usual], axis=0)
    trends = np.median([other.trends[:, at] for other in usual], axis=0)
    direction = np.sign(trends * (column[site].mean - typical.mean))
    return bool((direction * (relations[site].means - means) > _LIKE_LABELS * deviations).any())


def _is_recoded(kind: str, own: Relations, usual: Sequence[Relations], at: int) -> bool:
    """Return whether a site would be like the usual ones if its feature had their values."""
    if kind == rules.REVERSED:
        return _agree(replace(own, trends=-own.trends), usual, at)
    if kind not in (*_OF_UNITS, rules.CODES):
        return False
    means = np.median([other.means for other in usual], axis=0)
    deviations = np.median([other.deviations for other in usual], axis=0)
    return bool((np.abs(own.means - means) <= _LIKE_LABELS * deviations).all()) and _agree(own, usual, at)


def _agree(own: Relations, usual: Sequence[Relations], features: int | slice) -> bool:
    """Return whether a site clearly has the usual trends in some features, at about the usual strength."""
    rows = sum(other.rows for other in usual)
    typical = np.ravel(sum(other.rows / rows * other.trends[:, features] for other in usual))
    is_clear = np.abs(typical) * math.sqrt(rows) >= _CLEAR
    if not is_clear.any():
        return False
    typical, trends = typical[is_clear], np.ravel(own.trends[:, features])[is_clear]
    strength = float(trends @ typical / (typical @ typical))
    is_significant = strength * np.abs(typical).max() * math.sqrt(own.rows) >= _CLEAR
    return is_significant and 1 / _LIKE_STRENGTH <= strength <= _LIKE_STRENGTH
