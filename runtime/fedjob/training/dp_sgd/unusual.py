"""The records that probes should include: a rare label, an outlier, the longest sequence.  PURE

A loss that couples records often does so only in a batch that has such a record.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

MOST_UNUSUAL = 4
_HUGE = 1e30  # stands for NaN and infinity

Profile = list[tuple[float, float, float]]  # for each value of a record: its size, least and greatest number


def describe_values(values: Sequence[Any]) -> Profile:
    """Return the profile of a record from its `read_values`. The first entry is their number."""
    profile: Profile = [(len(values), 0, 0)]
    for value in values:
        if isinstance(value, np.ndarray) and value.size and value.dtype.kind in "biuf":
            profile.append((value.size, float(value.min()), float(value.max())))
        elif isinstance(value, int | float) and not abs(value) > _HUGE:
            profile.append((1, value, value))
        else:
            profile.append((len(value) if isinstance(value, str | bytes) else 0, 0, 0))
    return profile


def find_unusual(profiles: Sequence[Profile]) -> list[int]:
    """Return the position of the record that deviates most in each value, for a few values. The most unusual is last."""
    width = min(map(len, profiles))
    table = np.array([profile[:width] for profile in profiles], np.float64)  # [record, value, number]
    table = np.nan_to_num(table, nan=_HUGE).clip(-_HUGE, _HUGE)
    deviations = abs(table - np.median(table, axis=0))
    scores = (deviations / (deviations.mean(axis=0) + 1 / _HUGE)).max(axis=2)

    highest = scores.max(axis=0)
    varying = [value for value in np.argsort(-highest, kind="stable") if highest[value] > 0]
    positions = dict.fromkeys(int(scores[:, value].argmax()) for value in varying)
    return list(positions)[:MOST_UNUSUAL][::-1]
