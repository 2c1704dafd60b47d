"""What a probe step shows of a script, and the distances between such observations.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float64]


@dataclass(frozen=True)
class Tolerance:
    """The relative differences that are no evidence: `common` in many records, and `single` in a few.

    Rounding can carry an activation across the kink of a ReLU, which changes one record's gradient far more than usual.
    """

    common: float
    single: float

    def is_exceeded(self, distances: Array) -> bool:
        """Return whether the distances of a batch's records are more than rounding explains."""
        many = max(2, len(distances) // 10)
        return bool(distances.max() > self.single or (distances > self.common).sum() >= many)


@dataclass(frozen=True)
class Observation:
    """One probe step. Gradients are sketches: random projections, which keep sums and roughly keep distances."""

    gradients: Array  # [record, weight, sketch], before clipping
    autograd: Array | None  # [weight, sketch]: the gradient of the script's loss; None if it is not finite
    clip: float
    rates: tuple[float, ...]  # the learning rates
    shapes: int  # hash of the shapes of the records and of all results
    generators: int  # hash of the state of the random number generators after the step
    draws_tensors: bool  # the step drew tensors of random numbers that the probe could not make constant
    sorts: bool
    calls: frozenset[str]  # the functions of torch that the script called
    has_16_bits: bool

    @property
    def floor(self) -> float:
        """The norm below which a gradient is compared absolutely, as rounding may dominate it."""
        return max(1e-3 * self.clip, 0.1 * float(np.median(self.norms)))

    @property
    def norms(self) -> Array:
        """The norm of each record's gradient."""
        return _norms(self.gradients)

    @property
    def spread(self) -> float:
        """The largest relative distance between the gradients of two adjacent rows."""
        return measure_change(self.gradients, np.roll(self.gradients, 1, axis=0), self.floor)

    def tolerance(self, other: Observation) -> Tolerance:
        """Return what rounding can explain between two steps. Other shapes and positions may run on other kernels."""
        if self.shapes == other.shapes and not self.sorts:
            return Tolerance(1e-4, 1e-4)
        return Tolerance(0.1, 0.6) if self.has_16_bits else Tolerance(5e-3, 0.3)

    def select(self, weight: int) -> Observation:
        """Return the observation with the gradients of one weight alone."""
        return replace(self, gradients=self.gradients[:, weight : weight + 1])


def measure_change(one: Array, other: Array, floor: float) -> float:
    """Return the largest relative distance between two rows at the same position."""
    if one.shape != other.shape:
        return math.inf
    scale = np.maximum(_norms(one), _norms(other)) + floor
    return float((_norms(one - other) / scale).max())


def match_rows(part: Array, whole: Array, shared: int, floor: float, *, copies: bool = False) -> Array:
    """Give the closest `shared` rows of part a partner of their own in whole, and return their relative distances.

    copies: also return the distance of each remaining row to any row of whole.
    """
    distances = _measure_pairs(part, whole, floor)
    found = distances.min(axis=1) if copies else np.zeros(len(part))
    for _ in range(shared):
        row, partner = np.unravel_index(distances.argmin(), distances.shape)
        found[row] = distances[row, partner]
        distances[row, :] = math.inf
        distances[:, partner] = math.inf
    return found


def find_lost_gradients(whole: Observation, pair: Observation, *, mean: bool) -> tuple[list[int], list[int]]:
    """Return the weights whose gradient by autograd is not the sum of the records' gradients, in two lists.

    For the first, what is lost depends on the batch. For the second it does not, as with a penalty on the weights.
    mean: the loss is a mean over the batch.
    """
    if whole.autograd is None or pair.autograd is None:
        return [], []
    in_whole, rounding_in_whole = _measure_remainder(whole, whole.autograd, mean=mean)
    in_pair, rounding_in_pair = _measure_remainder(pair, pair.autograd, mean=mean)

    is_lost = (_norms(in_whole) > rounding_in_whole) | (_norms(in_pair) > rounding_in_pair)
    allowed = 0.1 * _norms(in_whole) + rounding_in_whole + rounding_in_pair  # a penalty may follow a schedule
    varies = _norms(in_whole - in_pair) > allowed
    return np.flatnonzero(is_lost & varies).tolist(), np.flatnonzero(is_lost & ~varies).tolist()


def _measure_remainder(seen: Observation, autograd: Array, *, mean: bool) -> tuple[Array, Array]:
    """Return, by weight, the part of autograd's gradient that no record has, and the norm that rounding explains."""
    terms = seen.gradients / len(seen.gradients) if mean else seen.gradients
    total = terms.sum(axis=0)
    scale = _norms(terms.swapaxes(0, 1)) + _norms(total)
    # A gradient that cancels to zero, as that of a bias before a normalization, has the errors of its neighbors.
    scale += 0.1 * np.linalg.norm(scale) + 1e-3 * seen.clip
    return autograd - total, scale * (0.1 if seen.has_16_bits else 1e-3)


def _measure_pairs(one: Array, other: Array, floor: float) -> Array:
    """Return the relative distance between each row of one and each row of the other."""
    left, right = one.reshape(len(one), -1), other.reshape(len(other), -1)
    left_norms, right_norms = _norms(left)[:, None], _norms(right)[None, :]
    squares = left_norms**2 + right_norms**2 - 2 * left @ right.T
    distances: Array = np.sqrt(squares.clip(min=0)) / (np.maximum(left_norms, right_norms) + floor)
    return distances


def _norms(rows: Array) -> Array:
    norms: Array = np.linalg.norm(rows.reshape(len(rows), -1), axis=1)
    return norms
