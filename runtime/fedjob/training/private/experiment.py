"""The experiment that tells whether a record's gradient depends on other records.  PURE

Clipping bounds what a record adds through its own gradient, so ε holds only if it leaves all other gradients as they
are. The experiment gives the script several batches at the same weights: a whole batch, pairs of its records, and the
neighbor of the whole batch, in which one record is replaced. Each record must get the same gradient in all of them.

Records are numbered from 0 to max(size, 2) - 1. The last should be the most unusual one: record 0 replaces it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

import numpy as np

from .observation import Array, Observation, Tolerance, match_rows, measure_change

PAIRS = 3  # a batch of two is as close to a single record as scripts that call squeeze() allow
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
class Batches:
    """The records of three batches to compare."""

    whole: list[int]
    pair: list[int]
    neighbor: list[int]


def choose_batches(size: int, number: int) -> Batches:
    """Return the batches with one of the pairs, which count from the end. A pair of a tiny batch has one record."""
    if size == 1:
        return Batches(whole=[1], pair=[0], neighbor=[0])
    whole = list(range(size))
    last = size - 1 - 2 * number
    pair = [(last - 1) % size, last % size] if size > 2 else [1 - number % 2]
    if number == PAIRS - 1:  # twins show a loss that selects records, such as the hardest half
        pair = pair[:1] * len(pair)
    return Batches(whole, pair, neighbor=[*whole[:-1], 0])


def find_coupling(
    batches: Batches, at_pair: Observation, pair: Observation, whole: Observation, neighbor: Observation, slack: float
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

    distinct = len(set(batches.pair))
    if distinct == 1 and pair.spread > at_pair.tolerance(pair).single + slack:
        return Fault.BATCH
    fault = _compare(pair, at_pair, distinct, slack)
    if fault is None and neighbor.generators == whole.generators:
        fault = _compare(neighbor, whole, len(batches.whole) - 1, slack)
    return Fault.SIZE if fault and scales else fault


def _compare(part: Observation, whole: Observation, shared: int, slack: float) -> Fault | None:
    """Return the fault that explains why a batch's gradients are not those of the whole, if they are not."""
    tolerance = whole.tolerance(part).widen(slack)
    if _is_part(part, whole, shared, tolerance):
        return None
    weights = range(whole.gradients.shape[1])
    if all(_is_part(part.select(weight), whole.select(weight), shared, tolerance) for weight in weights):
        return Fault.ORDER
    return Fault.BATCH


def _is_part(part: Observation, whole: Observation, shared: int, tolerance: Tolerance) -> bool:
    """Return whether each gradient of a batch is one of the whole batch, in any order. shared: the distinct records."""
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


def measure_rate_change(one: Observation, other: Observation) -> float:
    """Return the relative difference between the learning rates of two steps."""
    return measure_change(np.array([one.rates]), np.array([other.rates]), floor=1e-30)
