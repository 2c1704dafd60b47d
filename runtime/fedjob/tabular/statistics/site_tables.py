"""The statistics that a site may keep: its own figures, and pooled figures that cover all sites.  PURE

A pooled figure that leaves out a site may describe a single other site, so it stays at the hub.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from ...telemetry.records import FeatureStatistics, Moments, RoundRecord, Table
from ...workflows.site_differences import MASKED
from .table_one import layout


def select_site_tables(history: Sequence[RoundRecord], site: str, sites: Sequence[str]) -> Sequence[Table]:
    """Return the moments of the numeric features, and Table 1 if the job has it. The first round has both."""
    details = history[0].details
    is_pooled = details.comparison is not None and details.comparison.skipped == MASKED
    moments = [_tabulate(details.statistics, None if is_pooled else site)] if details.statistics else []
    if is_pooled:  # every figure covers all sites
        return [*moments, *details.tables]
    return [*moments, *(layout.restrict(table, site, sites) for table in details.tables)]


def _tabulate(features: Sequence[FeatureStatistics], site: str | None) -> Table:
    pooled = _list_columns("Overall", [None if feature.left_out else feature.overall for feature in features])
    own = _list_columns(site, [feature.sites.get(site) for feature in features]) if site else {}
    names = tuple(f"{feature.name} ({feature.unit})" if feature.unit else feature.name for feature in features)
    return Table("Statistics", pooled | own, names)


def _list_columns(name: str, moments: Sequence[Moments | None]) -> dict[str, tuple[float, ...]]:
    return {
        f"{name}: n": tuple(each.count if each and not each.count_is_bound else math.nan for each in moments),
        f"{name}: mean": tuple(each.mean if each else math.nan for each in moments),
        f"{name}: SD": tuple(math.sqrt(each.variance) if each else math.nan for each in moments),
    }
