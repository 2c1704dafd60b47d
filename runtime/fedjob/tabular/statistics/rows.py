"""The columns of a site's table that a job names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from ...api.v1alpha1.workflows.statistics import StatisticsOptions
from ...tensors.tree import Block
from ..columns import drop_missing, read_categories, read_numbers
from .summaries import NUMBER, Column


@dataclass(frozen=True)
class Rows:
    """A site's data.

    features: the numbers of each, or the positions of its categories, NaN where missing. Only Table 1 needs them to be
    of one length. groups: the position of each row's group, NaN where missing; all 0 if the job has no groups.
    """

    features: Sequence[Block]
    units: Sequence[str]
    groups: Block

    def select(self, feature: int, group: int | None = None) -> Column:
        """Return a feature in a group, or in all groups. feature, group: positions in the job."""
        values = self.features[feature]
        # If the overall figures included the rows without a group, subtracting the groups would reveal these rows.
        members = ~np.isnan(self.groups) if group is None else self.groups == group
        return drop_missing(values.compress(members[: len(values)]), self.units[feature])

    def select_numeric(self, options: StatisticsOptions) -> list[Column]:
        """Return the numeric features in all groups."""
        return [self.select(at) for at, feature in enumerate(options.features) if not feature.categories]


def read_rows(table: Any, options: StatisticsOptions) -> Rows:
    """Return the job's columns of a table. Raises ValueError."""
    values = {}
    units = {feature.name: NUMBER for feature in options.features}
    for feature in options.features:
        if feature.categories:
            values[feature.name] = read_categories(table, feature.name, feature.categories, "features")
        else:
            values[feature.name], units[feature.name] = read_numbers(table, feature.name)
    if group_by := options.group_by:
        values[group_by.name] = read_categories(table, group_by.name, group_by.categories, "groupBy")

    if options.has_table_one:
        values = _align(values)
    features = [values[feature.name] for feature in options.features]
    groups = values[group_by.name] if group_by else np.zeros(max(map(len, features)))
    return Rows(features, list(units.values()), groups)


def _align(columns: Mapping[str, Block]) -> dict[str, Block]:
    """Return columns of one length. An empty one, which the site does not have, is missing in every row."""
    longest = max(columns, key=lambda name: len(columns[name]))
    rows = len(columns[longest])
    for name, values in columns.items():
        if 0 < len(values) < rows:
            fix = "Table 1 needs one value of each for every row, with None or NaN where it is missing"
            raise ValueError(f"send_statistics(): the columns {name!r} and {longest!r} differ in length; {fix}")
    return {name: values if len(values) else np.full(rows, np.nan) for name, values in columns.items()}
