"""What the server asks of the sites under masks.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

# In the meta of a site's enrolment: whether it answers "ranks" in the second round, and "markers".
RANKS_ALL: Final = "ranksAll"
FINDS_MARKERS: Final = "findsMarkers"


@dataclass(frozen=True)
class Request:
    """A request for one sum.

    subject: "sites" counts the sites with rows, and "copies" those that have the same rows as all others.
    "markers" counts, for each numeric feature, the sites that have a marker for missing values such as -999.
    checksum: for "copies", the sum of all sites' checksums. ranges: for "histograms", that of each numeric feature.
    level, prefixes: for "ranks", the intervals to divide in each of `ranks.list_samples`, or in the second round in
    each numeric feature.
    """

    subject: Literal["sites", "copies", "markers", "totals", "ranks", "histograms"] = "sites"
    checksum: int = 0
    ranges: tuple[tuple[float, float], ...] = ()
    level: int = 0
    prefixes: tuple[tuple[int, ...], ...] = ()
