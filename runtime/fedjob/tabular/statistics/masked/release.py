"""What may be published of the pooled totals.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

import numpy as np

from ....api.v1alpha1.workflows.statistics import StatisticsOptions
from ....telemetry.records import FeatureStatistics, Missing
from ....tensors.tree import Block
from .. import histograms, missing, summaries
from ..table_one import suppression
from ..table_one.suppression import Entry
from . import cross_table, ranks
from .totals import FeatureTotals, Totals

_WITHHELD: Final = {
    summaries.TOO_FEW: "all sites together have too few values",
    summaries.RARE: "too few values of all sites together differ from the rest, or one dominates",
    summaries.UNITS_DIFFER: "the sites have different units, such as dates and plain numbers",
}


def describe_features(totals: Totals, options: StatisticsOptions, sites: Sequence[str]) -> list[FeatureStatistics]:
    """Return the statistics of the numeric features, without histograms."""
    rows = _count_public_rows(totals, options)
    pairs = zip(options.features, totals.features, strict=True)
    return [_describe(each.name, own, rows, options.min_count, sites) for each, own in pairs if not each.categories]


def _count_public_rows(totals: Totals, options: StatisticsOptions) -> int:
    """Return the number from which a reader would subtract a feature's count."""
    if options.has_table_one:
        return int(totals.features[0].cells.sum())
    return max(int(feature.cells[:, 1].sum()) for feature in totals.features)


def _describe(name: str, own: FeatureTotals, rows: int, min_count: int, sites: Sequence[str]) -> FeatureStatistics:
    def withhold(reason: str, unit: str = "") -> FeatureStatistics:
        left_out = tuple(Missing(site, reason, _WITHHELD[reason]) for site in sites)
        return FeatureStatistics(name, left_out=left_out, unit=unit)

    absent, count = own.cells.sum(axis=0).tolist()
    if len(own.units) > 1:
        return withhold(summaries.UNITS_DIFFER)
    if count < min_count or missing.is_evident(count, rows, min_count):
        return withhold(summaries.TOO_FEW)
    moments = own.summarize(range(len(own.cells)), min_count)
    if moments is None:
        return withhold(summaries.RARE, own.units[0])
    overall = missing.describe_moments(moments, missing.protect_count([(count, rows)], min_count))
    return FeatureStatistics(name, overall, unit=own.units[0], missing_at_least=absent // min_count * min_count)


def add_histogram(
    feature: FeatureStatistics, ends: tuple[float, float], tally: Block, totals: Totals, options: StatisticsOptions
) -> FeatureStatistics:
    """Return a feature with its histogram. tally: the sum of the sites' `summaries.tally`."""
    if any(each.reason != summaries.RARE for each in feature.left_out):
        return replace(feature, histogram=histograms.pool([], missing.Count(0), ends, options, feature.left_out))
    row, remarks = summaries.summarize_tally(tally, feature.unit, options.min_count)
    total = missing.protect_count([(int(sum(row)), _count_public_rows(totals, options))], options.min_count)
    return replace(feature, histogram=histograms.pool([(row, remarks)], total, ends, options, ()))


def select_quantiles(feature: FeatureStatistics, own: FeatureTotals, options: StatisticsOptions) -> dict[float, int]:
    """Return the levels to look for, each with the fewest rows that must share the values next to it.

    A value that `minCount` rows share describes no small group, even near an extreme or in a nearly constant column.
    """
    if any(each.reason != summaries.RARE for each in feature.left_out):
        return {}
    shared = dict.fromkeys(options.quantiles, options.min_count)
    if own.is_small(range(len(own.cells)), options.min_count):
        return shared
    # A dominant value withholds the moments, but moves none of these quantiles.
    return shared | dict.fromkeys(ranks.select_quantiles(options, int(own.cells[:, 1].sum())), 0)


def list_columns(totals: Totals, options: StatisticsOptions) -> list[dict[str, Any]]:
    """Return the overall column of Table 1 and that of each group, each as the protected answer of a single site."""
    min_count = options.min_count
    counts = totals.features[0].cells.sum(axis=1).tolist()
    if sum(counts) < min_count:
        return [{} for _ in range(1 + len(options.groups))]
    sizes = suppression.suppress_counts(counts, min_count)
    is_shown = np.array([size is not None and bool(options.groups) for size in sizes])

    columns: list[dict[str, Any]] = [
        {"rows": size, "sizes": [], "entries": [], "missing": []} for size in (sum(counts), *sizes)
    ]
    for feature, own in zip(options.features, totals.features, strict=True):
        cells = _suppress_cells(own.cells, is_shown, min_count)
        entries = _list_categories(own, cells) if feature.categories else _list_moments(own, cells, is_shown, min_count)
        for column, entry, counted in zip(columns, entries, cells, strict=True):
            column["entries"].append([entry])
            column["missing"].append([counted[0]])
    return [{} if column["rows"] is None else column for column in columns[: 1 + len(options.groups)]]


def _suppress_cells(cells: Block, is_shown: Block, min_count: int) -> list[list[int | None]]:
    """Return the cells of all rows and of each group, with None for the hidden ones."""
    # Subtraction gives the groups without a column only together.
    merged = np.vstack([cells[is_shown], cells[~is_shown].sum(axis=0)])
    found = cross_table.find_hidden(merged, np.arange(len(merged)) < is_shown.sum(), min_count)
    table = np.vstack([cells.sum(axis=0), cells]).astype(object)
    hidden = np.ones(table.shape, bool)
    hidden[np.append(True, is_shown)] = found[:-1]
    hidden[table.sum(axis=1) == 0] = False  # an empty group has nothing to hide
    table[hidden] = None
    return [list(line) for line in table]


def _list_categories(own: FeatureTotals, cells: Sequence[Sequence[int | None]]) -> list[Entry]:
    counts = own.cells[:, 1:].sum(axis=1).tolist()
    return [[count, *line[1:]] for count, line in zip([sum(counts), *counts], cells, strict=True)]


def _list_moments(
    own: FeatureTotals, cells: Sequence[Sequence[int | None]], is_shown: Block, min_count: int
) -> list[Entry]:
    counts = own.cells[:, 1]
    if missing.is_evident(counts.sum(), own.cells.sum(), min_count):
        return [None] * len(cells)
    is_hidden_zero = (counts == 0) & [line[0] is None for line in cells[1:]]  # "no values" would reveal it
    is_evident = np.array([missing.is_evident(line[1], line.sum(), min_count) for line in own.cells])
    summarize = partial(own.summarize, min_count=min_count)
    *of_groups, _ = suppression.select_moments(summarize, (is_shown & ~is_hidden_zero & ~is_evident).tolist())
    return [summarize(range(len(counts))), *of_groups]
