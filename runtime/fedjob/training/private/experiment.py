"""The experiment that tells whether a record's gradient depends on other records.  PURE

Clipping bounds what a record adds through its own gradient, so ε holds only if it leaves all other gradients as they
are. The experiment gives the script several batches at the same weights: a whole batch, pairs of its records, and the
neighbor of the whole batch, in which one record is replaced. Each record must get the same gradient in all of them.

A difference is not yet evidence: the script may follow a schedule, or draw from a generator of its own. Trials then
repeat the whole batch until its gradients are predictable, and change the batch only after that.
"""

from __future__ import annotations

import math
from collections.abc import Generator
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import TypeVar

import numpy as np

from .observation import Array, Observation, Tolerance, match_rows, measure_change

_Result = TypeVar("_Result")
Probing = Generator[list[int], Observation, _Result]  # yields the records of a batch, and is sent what was observed

_PAIRS = 3  # a batch of two is as close to a single record as scripts that call squeeze() allow
# The least repetitions of the whole batch in each trial. They differ, and the last is longer than any period that
# fits the others, so that a periodic schedule cannot coincide with every change of the batch.
_LEADS = (3, 5, 6, 16)
_LEAST_SIZE_RATIO = 5  # at which the norms of random gradients still show a factor of the batch size


class Fault(Enum):
    """How records influence each other."""

    SIZE = auto()  # gradients scale with the size of the batch
    ORDER = auto()  # layers see the records in different orders
    BATCH = auto()  # any other dependence within a batch
    STATE = auto()  # gradients depend on earlier batches
    RATE = auto()  # the learning rate depends on records


@dataclass(frozen=True)
class Outcome:
    """The result of the experiment. drifts: the script's steps change by themselves, as with a schedule."""

    whole: Observation
    pair: Observation
    fault: Fault | None = None
    drifts: bool = False


@dataclass(frozen=True)
class _Batches:
    whole: list[int]
    pair: list[int]
    neighbor: list[int]


def examine(size: int) -> Probing[Outcome]:
    """Run the experiment with a batch of this size.

    Records are numbered from 0 to max(size, 2) - 1. The last should be the most unusual one: record 0 replaces it.
    """
    choices = [_choose_batches(size, number) for number in range(_PAIRS)]
    whole = yield choices[0].whole
    neighbor = yield choices[0].neighbor
    pairs = []
    for batches in choices:
        pairs.append((yield batches.pair))

    suspects = [
        batches
        for batches, pair in zip(choices, pairs, strict=True)
        if _find_coupling(batches, whole, pair, whole, neighbor, slack=0) or _is_jagged(whole, neighbor, *pairs)
    ]
    if not suspects:
        return Outcome(whole, pairs[0], drifts=whole.rates != pairs[-1].rates)

    fault = None
    for lead in _LEADS:
        fault = yield from _run_trial(suspects[0], lead)
        if fault is None:
            return Outcome(whole, pairs[0], drifts=True)
    return Outcome(whole, pairs[0], fault)


def _choose_batches(size: int, number: int) -> _Batches:
    """Return the batches with one of the pairs, which count from the end. A pair of a tiny batch has one record."""
    if size == 1:
        return _Batches(whole=[1], pair=[0], neighbor=[0])
    whole = list(range(size))
    last = size - 1 - 2 * number
    pair = [(last - 1) % size, last % size] if size > 2 else [1 - number % 2]
    return _Batches(whole, pair, neighbor=[*whole[:-1], 0])


def _run_trial(batches: _Batches, least_lead: int) -> Probing[Fault | None]:
    """Return the fault that a change of the batch shows, or None without evidence."""
    lead = yield from _repeat_until_predictable(batches.whole, least_lead)
    if lead is None:
        return None
    pair = yield batches.pair
    neighbor = yield batches.neighbor
    again = yield batches.whole

    earliest, before, last = lead
    expected = [_extrapolate(before, last, steps) for steps in (1, 2, 3)]
    # The error of a linear prediction grows sixfold in three steps; allow twice that.
    slack = 12 * _measure_roughness(earliest, before, last)
    allowed = last.tolerance(again).common + slack
    if measure_change(again.gradients, expected[2].gradients, last.floor) > allowed:
        return Fault.STATE
    if max(map(_measure_rate_change, (pair, neighbor, again), expected)) > allowed:
        return Fault.RATE
    return _find_coupling(batches, expected[0], pair, expected[1], neighbor, slack)


def _repeat_until_predictable(batch: list[int], least: int) -> Probing[list[Observation] | None]:
    """Repeat a batch, and return the last three observations; None if they are erratic."""
    seen: list[Observation] = []
    roughness = math.inf
    while len(seen) < max(_LEADS):
        latest = yield batch
        seen.append(latest)
        if len(seen) < 3:
            continue
        previous, roughness = roughness, _measure_roughness(*seen[-3:])
        is_steady = roughness <= latest.tolerance(latest).common
        # State that learns settles while the batch stays the same. Randomness and periodic schedules do not.
        if not is_steady and roughness > 1.5 * previous:
            return None
        if is_steady and len(seen) >= least:
            break
    return seen[-3:]


def _find_coupling(
    batches: _Batches, at_pair: Observation, pair: Observation, whole: Observation, neighbor: Observation, slack: float
) -> Fault | None:
    """Compare two changed batches with the whole one. at_pair, whole: what it would have given in their place."""
    if len(batches.whole) == 1:
        return None
    scales = _scales_with_size(pair.norms, at_pair.norms, batches.pair)
    if whole.draws_tensors or whole.generators != pair.generators:
        # The script draws random numbers for each row. They repeat only if the shapes and the positions do.
        if scales:
            return Fault.SIZE
        return Fault.BATCH if _changes_other_rows(neighbor, whole, slack) else None

    fault = _compare(pair, at_pair, slack)
    if fault is None and neighbor.generators == whole.generators:
        fault = _compare(neighbor, whole, slack)
    return Fault.SIZE if fault and scales else fault


def _compare(part: Observation, whole: Observation, slack: float) -> Fault | None:
    """Return the fault that explains why a batch's gradients are not those of the whole, if they are not."""
    tolerance = whole.tolerance(part).widen(slack)
    if _is_part(part, whole, tolerance):
        return None
    weights = range(whole.gradients.shape[1])
    if all(_is_part(part.select(weight), whole.select(weight), tolerance) for weight in weights):
        return Fault.ORDER
    return Fault.BATCH


def _is_part(part: Observation, whole: Observation, tolerance: Tolerance) -> bool:
    """Return whether each gradient of a batch is one of the whole batch. The script may have sorted the records."""
    shared = min(len(part.gradients), len(whole.gradients) - 1)
    distances = match_rows(part.gradients, whole.gradients, shared, whole.floor, copies=True)
    return not tolerance.is_exceeded(distances)


def _changes_other_rows(neighbor: Observation, whole: Observation, slack: float) -> bool:
    """Return whether replacing one record has changed more than one row, although the random numbers were the same."""
    same_draws = neighbor.generators == whole.generators and neighbor.shapes == whole.shapes
    if not same_draws or neighbor.sorts:
        return False
    distances = match_rows(neighbor.gradients, whole.gradients, len(whole.gradients) - 1, whole.floor)
    return whole.tolerance(neighbor).widen(slack).is_exceeded(distances)


def _scales_with_size(in_pair: Array, in_whole: Array, positions: list[int]) -> bool:
    """Return whether the norms of the pair's gradients differ from those in the whole by the ratio of the sizes."""
    ratio = len(in_whole) / len(in_pair)
    if ratio < _LEAST_SIZE_RATIO or not in_pair.all():
        return False
    changes = in_whole[positions] / in_pair
    return any((abs(changes / factor - 1) < 0.4).all() for factor in (ratio, 1 / ratio))


def _is_jagged(*steps: Observation) -> bool:
    """Return whether the learning rates of consecutive steps are far from a smooth curve."""
    changes = np.diff([each.rates for each in steps], axis=0)
    bends = np.diff(changes, axis=0)
    return bool((abs(bends).max(axis=0) > abs(changes).max(axis=0) / 2).any())


def _extrapolate(before: Observation, last: Observation, steps: int) -> Observation:
    """Predict the observation of the same batch after some more steps."""
    if before.gradients.shape != last.gradients.shape:
        return last
    gradients = last.gradients + steps * (last.gradients - before.gradients)
    rates = tuple(now + steps * (now - then) for then, now in zip(before.rates, last.rates, strict=True))
    return replace(last, gradients=gradients, rates=rates)


def _measure_roughness(first: Observation, second: Observation, third: Observation) -> float:
    """Return how far the third observation of a batch is from its prediction."""
    predicted = _extrapolate(first, second, steps=1)
    in_gradients = measure_change(third.gradients, predicted.gradients, third.floor)
    return max(in_gradients, _measure_rate_change(third, predicted))


def _measure_rate_change(one: Observation, other: Observation) -> float:
    return measure_change(np.array([one.rates]), np.array([other.rates]), floor=1e-30)
