"""The experiment that tells whether a record's gradient depends on other records.  PURE

Clipping bounds what a record adds through its own gradient, so ε holds only if it leaves all other gradients as they
are. The experiment gives the script several batches at the same weights: a whole batch, pairs of its records, and the
neighbor of the whole batch, in which one record is replaced. Each record must get the same gradient in all of them.

Records are numbered from 0 to max(size, 2) - 1. The first should be ordinary, and the last unusual: record 0 replaces
the very last one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

import numpy as np

from .observation import Array, Observation, Tolerance, match_rows, measure_change

_SELECTED = 0.6  # the relative distance that shows a dropped record, and that rounding never explains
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
    """The result of the experiment."""

    whole: Observation
    pair: Observation
    fault: Fault | None = None


@dataclass(frozen=True)
class Batches:
    """The records of three batches to compare."""

    whole: list[int]
    pair: list[int]
    neighbor: list[int]


# A loss that selects records by their rank treats twins alike, and so shows even if dropped rows match each other.
TWINS = Batches(whole=[0, 1], pair=[0, 0], neighbor=[1, 1])


def choose_batches(size: int) -> list[Batches]:
    """Return the whole batch and its neighbor with each pair. The last three pairs are the batches of TWINS.

    A pair is as close to a single record as scripts that call squeeze() allow. That of a tiny batch has one record.
    """
    if size == 1:
        return [Batches(whole=[1], pair=[0], neighbor=[0])] * 2
    whole = list(range(size))
    if size == 2:
        pairs = [[1], [0]]
    else:
        unusual = [[whole[-2], whole[-1]], [(size - 4) % size, whole[-3]]]
        pairs = [*unusual, TWINS.whole, TWINS.pair, TWINS.neighbor]
    return [Batches(whole, pair, neighbor=[*whole[:-1], 0]) for pair in pairs]


def choose_dropped(batches: Batches, whole: Observation) -> list[Batches]:
    """Return the batches with twins of a record that has no gradient in the whole batch, if there is one."""
    dropped = np.flatnonzero(whole.norms == 0)
    if len(batches.whole) <= 2 or not len(dropped):
        return []
    # If the script reorders its batch, these are twins of another record, which does no harm.
    return [replace(batches, pair=[int(dropped[0])] * 2)]


def selects_records(pairs: Sequence[Observation]) -> bool:
    """Return whether the observations of all pairs of `choose_batches` show a loss that drops or caps some records."""
    if len(pairs) < 3:
        return False
    mixed, firsts, seconds = pairs[-3:]
    return _differs_from_twins(mixed, firsts, seconds)


def find_coupling(batches: Batches, pair: Observation, whole: Observation, neighbor: Observation) -> Fault | None:
    """Compare two changed batches with the whole one."""
    if len(batches.whole) == 1:
        return None
    scales = _scales_with_size(pair.norms, whole.norms, batches.pair)
    if whole.draws_tensors or whole.generators != pair.generators:
        # The script draws random numbers for each row. They repeat only if the shapes and the positions do.
        if scales:
            return Fault.SIZE
        return Fault.BATCH if _changes_other_rows(neighbor, whole) else None

    distinct = len(set(batches.pair))
    if distinct == 1 and pair.spread > whole.tolerance(pair).single:
        return Fault.BATCH
    fault = _compare(pair, whole, distinct)
    if fault is None and neighbor.generators == whole.generators:
        fault = _compare(neighbor, whole, len(batches.whole) - 1)
    return Fault.SIZE if fault and scales else fault


def _differs_from_twins(mixed: Observation, firsts: Observation, seconds: Observation) -> bool:
    """Return whether two records get other gradients together than each gets beside a copy of itself."""
    same_draws = mixed.generators == firsts.generators == seconds.generators and not mixed.draws_tensors
    if not same_draws or max(firsts.spread, seconds.spread) > _SELECTED / 4:  # each row has its own random numbers
        return False
    expected = np.stack([firsts.gradients[0], seconds.gradients[-1]])
    distances = match_rows(mixed.gradients, expected, 2, max(each.floor for each in (mixed, firsts, seconds)))
    return bool(distances.max() > _SELECTED)


def _compare(part: Observation, whole: Observation, shared: int) -> Fault | None:
    """Return the fault that explains why a batch's gradients are not those of the whole, if they are not."""
    tolerance = whole.tolerance(part)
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


def _changes_other_rows(neighbor: Observation, whole: Observation) -> bool:
    """Return whether replacing one record has changed more than one row, although the random numbers were the same."""
    same_draws = neighbor.generators == whole.generators and neighbor.shapes == whole.shapes
    if not same_draws or neighbor.sorts:
        return False
    distances = match_rows(neighbor.gradients, whole.gradients, len(whole.gradients) - 1, whole.floor)
    return whole.tolerance(neighbor).is_exceeded(distances)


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
