"""How the sites of boosted trees differ, from the counts and histograms that they send for training.  PURE"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import combinations

import numpy as np

from ....telemetry.records import Difference
from ....tensors.tree import Block
from ....workflows import site_differences
from ....workflows.difference_rules import MISSING, NARROWER, WIDER
from ....workflows.profiles import Profile, from_counts
from ..cuts import Intervals, values_of

LABEL = "label"  # the server does not know the name of that column
_RANGES = 4  # of a feature's values, in which the labels are compared


def profiles_of(features: Sequence[Intervals], sites: Sequence[str]) -> dict[str, tuple[Profile, ...]]:
    """Return each site's profile of each feature. sites: in the order of the counts."""
    rows = np.max([each.counts.sum(axis=1) for each in features], axis=0)
    found: dict[str, list[Profile]] = {site: [] for site in sites}
    for intervals in features:
        values, exact = _typical_values(intervals), intervals.first == intervals.last
        for site, counts, most in zip(sites, intervals.counts, rows, strict=True):
            found[site].append(from_counts(values, counts, exact=exact, missing=int(most - counts.sum())))
    return {site: tuple(own) for site, own in found.items()}


def _typical_values(intervals: Intervals) -> Block:
    """Return the middle of each interval; if it spans more than a factor of 2, its value nearest to the median."""
    low, high = (values_of(keys).astype(np.float64) for keys in (intervals.first, intervals.last))
    if not len(low):
        return low
    nearest, farthest = np.sort(np.abs([low, high]), axis=0)
    is_narrow = farthest <= 2 * nearest
    below = intervals.counts.sum(axis=0).cumsum()
    at = np.searchsorted(below, below[-1] / 2)
    median = np.clip(0, low[at], high[at])
    return np.where(is_narrow, (low + high) / 2, np.clip(median, low, high))


def by_feature(features: Sequence[str], profiles: Mapping[str, Sequence[Profile]]) -> dict[str, dict[str, Profile]]:
    """Return the sites' profiles by feature and site."""
    return {name: {site: own[at] for site, own in profiles.items()} for at, name in enumerate(features)}


def in_features(columns: Mapping[str, Mapping[str, Profile]], classes: Mapping[str, Block]) -> list[Difference]:
    """Return the differences that the sites' labels do not explain. classes: see `class_rows`; none in a regression."""
    shares = {site: rows[:, 0].sum(axis=1) / rows[:, 0].sum() for site, rows in classes.items()}
    found = site_differences.compare_table(columns)
    return [each for each in found if not _is_label_skew(each, columns[each.column], shares)]


def _is_label_skew(difference: Difference, column: Mapping[str, Profile], shares: Mapping[str, Block]) -> bool:
    """Return whether no site of a difference still stands out among the sites that have the same classes."""
    if difference.kind == MISSING or not shares.keys() >= set(difference.sites):
        return False
    for site in difference.sites:
        alike = [other for other in column if other not in shares or _have_same_classes(shares[site], shares[other])]
        if len(alike) == len(column):
            return False
        again = site_differences.compare(difference.column, {other: column[other] for other in alike})
        if any(site in each.sites and each.kind == difference.kind for each in again):
            return False
    return True


def _have_same_classes(a: Block, b: Block) -> bool:
    """Return whether all but a fifth of each site's rows are of classes that are not far rarer at the other."""
    return bool(a[b < a / 10].sum() <= 0.2 and b[a < b / 10].sum() <= 0.2)


def class_rows(histograms: Block, predicted: float, class_weights: Sequence[float], rows: int) -> Block:
    """Return a site's rows [classes, features, bins + 1], from the root histograms of a classifier without trees.

    predicted: that model's probability of each output. rows: the site's number of them.
    """
    gradients, hessians = histograms[..., 0], histograms[..., 1]
    is_binary = len(histograms) == 1
    weights = hessians / (predicted * (1 - predicted) * (1 if is_binary else 2))
    found = predicted * weights - gradients
    if is_binary:
        found = np.concatenate([weights - found, found])
    found = np.maximum(found, 0) / np.reshape(class_weights or 1, (-1, 1, 1))
    scaled: Block = found * (rows / found[:, 0].sum())
    return scaled


def in_classes(classes: Mapping[str, Block]) -> list[Difference]:
    """Return the sites whose labels depend on the features in the opposite way. classes: see `class_rows`."""
    pooled = sum(rows.sum(axis=0) for rows in classes.values())
    ranges = _ranges(np.asarray(pooled))
    effects = {site: _z_scores(np.einsum("cfb,fbr->cfr", rows, ranges)) for site, rows in classes.items()}
    return site_differences.compare_effects(LABEL, effects)


def _ranges(rows: Block) -> Block:
    """Return bool [features, bins + 1, ranges]: the quantile range of each bin. Missing values are in none."""
    present = rows[:, :-1]
    rank = (present.cumsum(axis=1) - present / 2) / np.maximum(present.sum(axis=1, keepdims=True), 1e-9)
    positions = np.pad(np.minimum(rank * _RANGES, _RANGES - 1).astype(int), ((0, 0), (0, 1)), constant_values=-1)
    members: Block = positions[..., None] == np.arange(_RANGES)
    return members


def _z_scores(rows: Block) -> Block:
    """Return how much more frequent each class is in the higher of each two ranges. rows: [classes, features, ranges].

    One range against all others would not do: it can be the highest of one site, and the lowest of another.
    """
    lower, higher = (rows[..., list(side)] for side in zip(*combinations(range(_RANGES), 2), strict=True))
    total = np.maximum((lower + higher).sum(axis=0), 1e-9)
    of_class, of_range = (lower + higher) / total, higher.sum(axis=0) / total
    expected = total * of_class * of_range
    variance = expected * (1 - of_class) * (1 - of_range)
    deviations: Block = np.where(variance >= 1, (higher - expected) / np.sqrt(np.maximum(variance, 1)), 0)
    return deviations


def in_targets(labels: Mapping[str, Profile]) -> list[Difference]:
    """Return the sites whose labels differ in a regression. Label skew alone can change their spread at will."""
    return [each for each in site_differences.compare(LABEL, labels) if each.kind not in (WIDER, NARROWER)]


def label_profile(rows: int, base: float, residual: float, squared: float) -> Profile:
    """Return the profile of a regression's labels, from the means of `base - label` and of its square."""
    least = (1e-3 * residual) ** 2  # the sums have seven digits
    return Profile(rows, base - residual, math.sqrt(max(squared - residual**2, least)))
