"""Numbers that stand for missing values, such as -999, as a site finds them in its own column.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np

from ..api.defects import Defect
from ..base.text.formatting import plural
from ..tensors.tree import Block
from ..workflows.profiles import NINES

_VALUES: Final = (0, -1, *(-nines for nines in NINES), *NINES)
MARKERS: Final = tuple(map(str, _VALUES))


def find_marker(values: Block, min_count: int) -> str:
    """Return the one of `MARKERS` that at least `min_count` rows have and that lies far from all others, or ""."""
    for value in (values.min(), values.max()):
        rest = values[values != value]
        is_frequent = min(len(rest), len(values) - len(rest)) >= min_count
        if value in _VALUES and is_frequent and _stands_apart(value, rest):
            return str(int(value))
    return ""


def has_certain_marker(values: Block, min_count: int) -> bool:
    """Return whether a column has a marker such as -999, which needs no other site's values to confirm it."""
    return len(values) > 0 and find_marker(values, min_count) not in ("", "0", "-1")


def may_have_low_marker(values: Block, min_count: int) -> bool:
    """Return whether at least `min_count` rows share the lowest value, and that is 0 or less."""
    return len(values) > 0 and bool(values.min() <= 0 and (values == values.min()).sum() >= min_count)


def describe_markers(names: Sequence[str], counts: Block, site: str = "") -> list[Defect]:
    """Return a defect for each column with a marker. counts: of the sites that have one. site: the only one, if known."""
    defects = []
    for name, count in zip(names, counts, strict=True):
        if count:
            where = site or plural(int(count), "site")
            what = f"{name!r} has a marker for missing values, such as -999, at {where}"
            defects.append(Defect("SitesDiffer", what, site, (name,)))
    return defects


def _stands_apart(value: float, rest: Block) -> bool:
    low, high = rest.min(), rest.max()
    if value <= -9 and low >= 0:
        return True
    if low == high:  # two codes
        return False
    gap = np.abs(rest - value).min()
    if value in (0, -1):
        return bool(rest.mean() - value > 3 * rest.std() and gap > max(rest.std(), 1))
    if value == 9 and not _are_codes(rest):  # doses may well be 1, 3 and 9
        return False
    is_low = value < 0
    return bool(gap > high - low and (is_low or value > high))


def _are_codes(values: Block) -> bool:
    """Return whether these are all the whole numbers from 0 or 1 up to their highest."""
    distinct = np.unique(values)
    return bool(distinct[0] in (0, 1) and (np.diff(distinct) == 1).all())
