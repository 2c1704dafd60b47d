"""Rows that two tables share, such as test patients among the training patients."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pandas as pd
from numpy.typing import NDArray


def find_shared(
    first: pd.DataFrame, second: pd.DataFrame, key: Sequence[str]
) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Return the rows of `second` whose key `first` has too, and for each the earliest such row of `first`.

    Missing values equal each other, but a key that is missing entirely equals none.
    """
    keys = pd.concat([first[list(key)], second[list(key)]], ignore_index=True)
    for name in keys.columns[keys.dtypes.map(pd.api.types.is_string_dtype)]:
        # pandas writes the ID 1040 as 1040.0 if its column has a missing value.
        keys[name] = keys[name].astype("string").str.replace(r"^(\d+)[.,]0$", r"\1", regex=True)
    groups = keys.groupby(list(key), dropna=False, sort=False, observed=True).ngroup().to_numpy()
    _, earliest = np.unique(groups, return_index=True)
    twins = earliest[groups[len(first) :]]
    has_key = second[list(key)].notna().any(axis=1).to_numpy()
    rows = np.flatnonzero((twins < len(first)) & has_key)
    return rows, twins[rows]
