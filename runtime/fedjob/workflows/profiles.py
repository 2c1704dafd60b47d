"""What the server knows of one column at one site, in the form in which sites are compared.  PURE"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import ArrayLike

__all__ = ["End", "Profile", "from_counts"]

NINES = (9, 99, 999, 9999, 99_999, 999_999)  # with either sign, the customary markers for missing values
_TAIL = 0.01  # of the values at each end, which count as the next value inward
_STRAY_ROWS, _STRAY_SHARE = 15, 0.02
_SMALLEST = 1e-60


@dataclass(frozen=True)
class End:
    """The lowest or highest value of a column. share: of the values that are known to be exactly this one."""

    value: float
    share: float = 0.0


@dataclass(frozen=True)
class Profile:
    """A column at a site.

    count: number of values. mean: NaN if unknown. deviation: standard deviation; 0 if all values are equal, and
    NaN if too few differ to tell.
    missing: number of further rows, which have no value. varied: a lower bound on the share of the values that differ
    from the most frequent one. ends: the lowest and the highest value, if known. stray: the lower bound of a group of
    values that a gap parts from all others, with their share. least_negative, most_negative: bounds on the number of
    values below 0. marker: a frequent value, such as 0 or -999, that lies far from all others and may stand for
    missing ones.
    """

    count: int
    mean: float = math.nan
    deviation: float = math.nan
    missing: int = 0
    varied: float = 0.0
    ends: tuple[End, End] | None = None
    stray: End | None = None
    least_negative: int = 0
    most_negative: int | None = None
    marker: float | None = None

    def __post_init__(self) -> None:
        """Replace moments so small that their squares and ratios would leave the range of a float."""
        if abs(self.mean) < _SMALLEST:
            object.__setattr__(self, "mean", 0.0)
        if 0 < self.deviation < _SMALLEST:
            object.__setattr__(self, "deviation", math.nan)


def from_counts(values: ArrayLike, counts: ArrayLike, *, exact: ArrayLike = False, missing: int = 0) -> Profile:
    """Return the profile of a histogram. Its moments are winsorized, so that a few outliers do not decide them.

    values: a typical one for each cell. counts: of each cell. exact: for each cell, whether it holds only that value.
    """
    x, n, is_exact = np.broadcast_arrays(np.asarray(values, np.float64), np.asarray(counts, np.float64), exact)
    order = np.argsort(x, kind="stable")
    order = order[n[order] > 0]
    if not len(order):
        return Profile(0, missing=missing)
    x, shares, is_exact = x[order], n[order] / n.sum(), is_exact[order]
    inner = np.clip(x, *x[np.searchsorted(shares.cumsum(), [_TAIL, 1 - _TAIL])])
    if inner[0] == inner[-1]:  # the tails are all that varies
        inner = x
    mean = float(shares @ inner)
    deviation = math.sqrt(shares @ (inner - mean) ** 2)
    if x[0] == x[-1]:
        mean, deviation = float(x[0]), 0.0 if is_exact.all() else math.nan
    low, high = (End(float(x[at]), float(shares[at] * is_exact[at])) for at in (0, -1))
    return Profile(int(n.sum()), mean, deviation, missing, 1 - float(shares.max()), (low, high))


def with_histogram(profile: Profile, edges: ArrayLike, row: Sequence[float]) -> Profile:
    """Return a profile with what a histogram of federated statistics adds to it. row: see `summaries`."""
    *cells, _ = row
    if not any(cells):
        return profile
    shown = np.flatnonzero(cells)
    lowest, stray = int(shown[0]), None
    # Empty cells may be suppressed ones, so the lowest must hold far more than they can.
    if (
        not any(cells[lowest + 1 : lowest + 3])
        and max(_STRAY_ROWS, _STRAY_SHARE * sum(row)) <= cells[lowest] < sum(row) / 2
    ):
        value = np.asarray(edges)[lowest - 1] if lowest else -math.inf
        stray = End(float(value), cells[lowest] / sum(row))
    varied = max(profile.varied, 1 - max(cells) / sum(row))  # no suppressed cell is fuller than one that is shown
    cells_below_zero = np.searchsorted(np.asarray(edges), 0)
    return replace(profile, varied=varied, stray=stray, least_negative=int(sum(cells[:cells_below_zero])))
