"""The bins of a histogram that a site sends, and their order.

A feature with few distinct values has few cuts, and no row at any site can fall into its further bins. The layout follows
from the cuts alone, so all sites send the same bins: their masks cancel, and no size depends on one site's rows.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

import numpy as np

from ...tensors.tree import Block
from .cuts import UNUSED
from .growth import EXACT


@dataclass(frozen=True)
class BinLayout:
    """A node's histogram as int64 [size, 2]: the first bins of each feature, each followed by that for missing values.

    widths: the number of each feature's bins, with that for missing values. bins: of a feature in the model's cuts.
    """

    widths: tuple[int, ...]
    bins: int

    @classmethod
    def of(cls, cuts: Block, *, skips_unused: bool) -> BinLayout:
        """Return the layout for a model's cuts. skips_unused: whether it has only the bins that can hold rows."""
        features, bins = cuts.shape
        if not skips_unused:
            return cls((bins + 1,) * features, bins)
        used = 1 + np.count_nonzero(cuts[:, :-1] < UNUSED, axis=1)
        return cls(tuple((used + 1).tolist()), bins)

    @cached_property
    def size(self) -> int:
        """Number of bins of all features."""
        return sum(self.widths)

    @cached_property
    def starts(self) -> Block:
        """Position of each feature's first bin."""
        starts: Block = np.cumsum(self.widths) - self.widths
        return starts

    def find_bins(self, feature: int, cuts: Block, column: Block) -> Block:
        """Return the bin of each value of a feature, counted from the feature's start. cuts: of all features."""
        last = self.widths[feature] - 1
        found = np.searchsorted(cuts[feature, :last], column, "right")  # NaN sorts last
        return found.astype(np.min_scalar_type(found.max()))

    def are_histograms(self, sums: Block) -> bool:
        """Return whether sums [nodes, size, 2] can be those of some rows: every feature has the same total."""
        if sums[..., 1].min() < 0 or not self._are_exact(sums):
            return False
        totals = np.add.reduceat(sums, self.starts, axis=1)
        return bool((totals == totals[:, :1]).all())

    def _are_exact(self, sums: Block) -> bool:
        """Return whether the magnitudes of each feature's bins add up to less than EXACT."""
        largest = max(int(sums.max()), -int(sums.min()))
        if largest * max(self.widths) < EXACT:
            return True
        magnitudes = np.abs(sums, dtype=np.float64)
        return bool((np.add.reduceat(magnitudes, self.starts, axis=1) < EXACT).all())

    def expand(self, sums: Block) -> Block:
        """Return sums [nodes, size, 2] as the histograms of `growth`, with zeros in the other bins."""
        shape = len(sums), len(self.widths), self.bins + 1, 2
        if self.size == shape[1] * shape[2]:
            return sums.reshape(shape)
        histograms = np.zeros(shape, np.int64)
        for feature, own in enumerate(np.split(sums, self.starts[1:], axis=1)):
            histograms[:, feature, : own.shape[1] - 1] = own[:, :-1]
            histograms[:, feature, -1] = own[:, -1]
        return histograms
