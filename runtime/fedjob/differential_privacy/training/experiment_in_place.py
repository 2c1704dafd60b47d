"""The experiment as further iterations of the script's own process, which is all that an accelerator allows.  PURE

A difference between two iterations is not yet evidence: the script may follow a schedule, or draw from a generator of
its own. Trials then repeat the whole batch until its gradients are predictable, and change the batch only after that.
"""

from __future__ import annotations

import math
from collections.abc import Generator
from dataclasses import replace
from typing import TypeVar

import numpy as np

from .experiment import (
    TWINS,
    Batches,
    Fault,
    Outcome,
    choose_batches,
    choose_dropped,
    find_coupling,
    measure_rate_change,
    selects_records,
)
from .observation import Observation, measure_change

_Result = TypeVar("_Result")
Probing = Generator[list[int], Observation, _Result]  # yields the records of a batch, and is sent what was observed

# The least repetitions of the whole batch in each trial. They differ, and the last is longer than any period that
# fits the others, so that a periodic schedule cannot coincide with every change of the batch.
_LEADS = (3, 5, 6, 16)


def examine(size: int) -> Probing[Outcome]:
    """Run the experiment with a batch of this size."""
    choices = choose_batches(size)
    whole = yield choices[0].whole
    neighbor = yield choices[0].neighbor
    choices = choose_dropped(choices[0], whole) + choices
    pairs = []
    for batches in choices:
        pairs.append((yield batches.pair))

    # The pair that is least like the whole batch moves any state the most.
    contrasts = sorted(zip(choices, pairs, strict=True), key=lambda each: -_measure_contrast(each[1], whole))
    suspects = []
    for batches, pair in contrasts:
        if find_coupling(batches, whole, pair, whole, neighbor, slack=0):
            suspects.append(batches)
    if selects_records(pairs):
        suspects.append(TWINS)
    if _is_jagged(whole, neighbor, *pairs):
        suspects.append(choices[0])
    if not suspects:
        return Outcome(whole, pairs[0], drifts=whole.rates != pairs[-1].rates)

    fault = None
    for lead in _LEADS:
        fault = yield from _run_trial(suspects[0], lead)
        if fault is None:
            return Outcome(whole, pairs[0], drifts=True)
    return Outcome(whole, pairs[0], fault)


def _measure_contrast(pair: Observation, whole: Observation) -> float:
    """Compare the gradients of the last weight, which follow the loss most closely."""
    last = whole.gradients.shape[1] - 1
    return abs(float(pair.select(last).norms.mean() - whole.select(last).norms.mean()))


def _run_trial(batches: Batches, least_lead: int) -> Probing[Fault | None]:
    """Return the fault that a change of the batch shows, or None without evidence."""
    lead = yield from _repeat_until_predictable(batches.whole, least_lead)
    if lead is None:
        return None
    pair = yield batches.pair
    neighbor = yield batches.neighbor
    again = yield batches.whole

    earliest, before, last = lead[-3:]
    expected = [_extrapolate(before, last, steps) for steps in (1, 2, 3)]
    # The error of a linear prediction grows sixfold in three steps; allow twice that.
    slack = 12 * _measure_roughness(earliest, before, last)
    allowed = last.tolerance(again).common + slack
    if measure_change(again.gradients, expected[2].gradients, last.floor) > allowed:
        return Fault.STATE
    rate_slack = 12 * max(_measure_rate_roughness(*lead[at : at + 3]) for at in range(len(lead) - 2))
    if max(map(measure_rate_change, (pair, neighbor, again), expected)) > last.tolerance(last).common + rate_slack:
        return Fault.RATE
    return find_coupling(batches, expected[0], pair, expected[1], neighbor, slack)


def _repeat_until_predictable(batch: list[int], least: int) -> Probing[list[Observation] | None]:
    """Repeat a batch, and return the observations; None if their gradients are erratic."""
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
    return seen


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
    return measure_change(third.gradients, predicted.gradients, third.floor)


def _measure_rate_roughness(first: Observation, second: Observation, third: Observation) -> float:
    return measure_rate_change(third, _extrapolate(first, second, steps=1))
