"""What the server asks of the sites under masks.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from ....privacy.secure_aggregation.roster import to_json
from ...own_comparison import Pooled


@dataclass(frozen=True)
class Request:
    """A request for one sum.

    subject: "sites" counts the sites with rows, and "copies" those that have the same rows as all others.
    "totals" and "powers" are described in `totals`.
    "mistakes" counts, for each numeric feature, the sites that have a marker for missing values such as -999, and the
    votes of `own_comparison`. moments: for "mistakes", the published ones of each numeric feature.
    checksum: for "copies", the sum of all sites' checksums. ranges: for "histograms", that of each numeric feature.
    level, prefixes: for "ranks", the intervals to divide in each of `ranks.list_samples`, or in the second round in
    each numeric feature.
    """

    subject: Literal["sites", "copies", "mistakes", "totals", "powers", "ranks", "histograms"] = "sites"
    checksum: int = 0
    ranges: tuple[tuple[float, float], ...] = ()
    level: int = 0
    prefixes: tuple[tuple[int, ...], ...] = ()
    moments: tuple[Pooled, ...] = ()

    def encode(self) -> bytes:
        """Return its bytes. Without moments they are the same in every release, as a site may have recorded them."""
        return to_json({name: value for name, value in vars(self).items() if value or name != "moments"})
