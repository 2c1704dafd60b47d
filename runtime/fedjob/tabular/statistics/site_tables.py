"""The statistics that a site may keep: its own figures, and pooled figures that cover all sites.  PURE

A pooled figure that leaves out a site may describe a single other site, so it stays at the hub.
"""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from dataclasses import replace

from ...telemetry.records import STATISTICS_FILE, FeatureStatistics, Moments, RoundRecord, Table, to_json
from ...telemetry.table_csv import TABLES_FILE, write_csv
from ...workflows.site_differences import MASKED
from .table_one import layout


def select_site_tables(history: Sequence[RoundRecord], site: str, sites: Sequence[str]) -> Sequence[Table]:
    """Return the moments of the numeric features, and Table 1 if the job has it. The first round has both."""
    details = history[0].details
    is_pooled = _is_pooled(history)
    moments = [_tabulate(details.statistics, None if is_pooled else site)] if details.statistics else []
    if is_pooled:  # every figure covers all sites
        return [*moments, *details.tables]
    return [*moments, *(layout.restrict(table, site, sites) for table in details.tables)]


def render_pooled_results(history: Sequence[RoundRecord], sites: Sequence[str]) -> dict[str, str]:
    """Return the figures that cover all sites, as an input of a later job."""
    features = history[-1].details.statistics
    pooled = {each.name: _select_pooled(each, is_pooled=_is_pooled(history)) for each in features}
    tables = select_site_tables(history, "", sites)
    return {STATISTICS_FILE: json.dumps(pooled, indent=1), TABLES_FILE: write_csv(tables)}


def _select_pooled(feature: FeatureStatistics, *, is_pooled: bool) -> dict[str, object]:
    histogram = feature.histogram
    if (feature.left_out and not is_pooled) or (histogram and histogram.left_out):
        histogram = None
    if histogram and histogram.suppressed and not is_pooled:  # a bin may have the values of a single site
        histogram = replace(histogram, edges=(), counts=(), below=0, above=0, quantile_bounds={})
    overall = None if feature.left_out else feature.overall
    return {
        "overall": overall and to_json(overall),
        "histogram": histogram and to_json(histogram),
        "unit": feature.unit,
    }


def _is_pooled(history: Sequence[RoundRecord]) -> bool:
    comparison = history[0].details.comparison
    return comparison is not None and comparison.skipped == MASKED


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
