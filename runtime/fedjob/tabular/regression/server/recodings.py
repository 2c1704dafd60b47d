"""The mistake that would explain a site's difference, as the change that it makes to the site's coefficients.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Final

import numpy as np

from ....api.v1alpha1.workflows.regression import Predictor, RegressionOptions
from ....telemetry.records import Difference
from ....tensors.tree import Block
from ....workflows import difference_rules as rules
from ....workflows.profiles import Profile
from .sample import Sample

_LIKE_SPREAD: Final = 1.5  # ratio of standard deviations that sites with the same unit reach
_FARTHEST_POPULATION: Final = 10  # standard deviations between the means of two real populations
_LARGEST_REAL_FACTOR: Final = 50  # between the means of two real populations
_CURVES: Final = (0.5, 1)  # shares of the difference in the outcome that a logarithmic effect would give


@dataclass(frozen=True)
class Recoding:
    """With the mistake, the site's coefficients are `matrix @ θ`, and `shift` is added to its intercept.

    θ: the true coefficients of the centred columns, after an intercept.
    explains_level: whether the mistake also predicts the site's intercept.
    rivals: what real values would give if their effect flattens: a lower slope too, but other outcomes.
    """

    matrix: Block
    shift: float = 0.0
    explains_level: bool = True
    rivals: tuple[Recoding, ...] = ()


def propose_recoding(
    difference: Difference, own: Profile, usual: Profile, sample: Sample, options: RegressionOptions
) -> Recoding | None:
    """Return the mistake that a difference suggests; None if it suggests none. own, usual: profiles of its column."""
    column = difference.column
    identity = np.eye(1 + len(sample.terms))
    is_rescaled = difference.kind in (rules.LARGER, rules.SMALLER)
    if column == options.exposure and is_rescaled:
        return Recoding(identity, math.log(usual.mean / own.mean))
    if column == options.offset and difference.kind == rules.SHIFTED:
        return Recoding(identity, usual.mean - own.mean)
    if column == options.outcome:
        if difference.kind == rules.REVERSED:
            # Reversed events make a Cox model describe the censoring, which the predictors hardly affect.
            return Recoding(identity * (0 if options.family == "Cox" else -1), explains_level=False)
        if is_rescaled and options.family == "Linear":
            return Recoding(identity * own.mean / usual.mean, explains_level=False)
        return None
    if column not in sample.terms or (factor := _find_factor(difference.kind, own, usual)) is None:
        return None
    origin = 2 * math.floor(own.mean) + 1 if difference.kind == rules.REVERSED else usual.mean - factor * own.mean
    at = 1 + sample.terms.index(column)
    recoding = _recode_column(at, origin, factor, sample)
    if not is_rescaled or max(factor, 1 / factor) >= _LARGEST_REAL_FACTOR:
        return recoding
    rise = -usual.mean * math.log(factor)
    rivals = [_recode_column(at, origin + share * rise, factor, sample) for share in _CURVES]
    if rules.may_be_other_population(own, usual):  # the effect may even have reached a plateau
        rivals += [_recode_column(at, usual.mean + share * rise, 0, sample) for share in _CURVES]
    return replace(recoding, rivals=tuple(rivals))


def propose_swap(difference: Difference, predictor: Predictor, sample: Sample) -> Recoding | None:
    """Return the swap of the two categories that a difference names; None if it names no two."""
    categories = predictor.categories or ()
    pairs = {f"{predictor.name}: {one} and {other}": (one, other) for one, other in combinations(categories, 2)}
    pair: Sequence[str] | None = categories if difference.column == predictor.name else pairs.get(difference.column)
    if pair is None or difference.kind != rules.REVERSED:
        return None
    matrix = np.eye(1 + len(sample.terms))
    rows = [1 + sample.terms.index(term) for term in predictor.terms]
    indicators = dict(zip(categories, [matrix[0] - matrix[rows].sum(axis=0), *matrix[rows]], strict=True))
    one, other = pair
    indicators[one], indicators[other] = indicators[other], indicators[one]
    matrix[rows] = [indicators[category] for category in categories[1:]]
    return _recode_columns(matrix, sample)


def _find_factor(kind: str, own: Profile, usual: Profile) -> float | None:
    """Return the slope of the true values on those that the site has recorded; None if no mistake gives such values."""
    if kind == rules.REVERSED:
        return -1.0
    if kind in (rules.LARGER, rules.SMALLER):
        return usual.mean / own.mean
    if not own.deviation > 0:  # a hospital may well treat only women, or nobody
        return 0.0 if kind == rules.CONSTANT and not rules.is_binary(usual) else None
    ratio = usual.deviation / own.deviation
    if kind == rules.PLACEHOLDER:  # the markers add variance that says nothing about the true values
        return ratio**2
    if 1 / _LIKE_SPREAD <= ratio <= _LIKE_SPREAD:
        return 1.0
    # Another origin leaves the spread alone, so a nearby range with another spread is that of other patients.
    is_population = kind == rules.SHIFTED and rules.measure_gap(own, usual) < _FARTHEST_POPULATION
    return None if is_population else ratio


def _recode_column(at: int, origin: float, factor: float, sample: Sample) -> Recoding:
    """Return the recoding of a site whose true values in one column are `origin + factor *` the recorded ones."""
    matrix = np.eye(1 + len(sample.terms))
    matrix[at, [0, at]] = origin, factor
    return _recode_columns(matrix, sample)


def _recode_columns(matrix: Block, sample: Sample) -> Recoding:
    """Return the recoding of a site whose true columns are `matrix @` the recorded ones, after a column of ones."""
    centring = np.eye(len(matrix))
    centring[1:, 0] = -sample.centres[: len(sample.terms)]
    uncentring = 2 * np.eye(len(matrix)) - centring
    return Recoding((centring @ matrix @ uncentring).T)
