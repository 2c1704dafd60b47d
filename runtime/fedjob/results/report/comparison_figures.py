"""The means and gains of a comparison as plain values, for Python and for JSON."""

from __future__ import annotations

from fedjob.results.report.comparison import Comparison
from fedjob.results.report.groups import Group, describe_coverage

Figures = dict[str, str | float | None]


def list_means(comparison: Comparison) -> dict[str, dict[str, Figures]]:
    """Return the figures of each metric's last value, by group."""
    return {
        group.label: {name: figures for name in comparison.metric_names if (figures := _describe_mean(group, name))}
        for group in comparison.groups
    }


def _describe_mean(group: Group, metric: str) -> Figures:
    if diverged := group.describe_divergence(metric):
        return {"mean": None, "std": None, "runs": len(group.runs), "note": diverged}
    spread = group.last_scores(metric)
    if spread is None:
        return {}
    note = describe_coverage(group.runs, len(spread.values), metric)
    return {"mean": spread.mean, "std": spread.deviation, "runs": len(spread.values), "note": note}


def list_gains(comparison: Comparison) -> list[Figures]:
    """Return a row for each federated group, metric and site."""
    rows: list[Figures] = []
    for gain in comparison.gains:
        for metric, sites in gain.metrics.items():
            for row in sites:
                names: Figures = {"settings": gain.label, "metric": metric, "site": row.site}
                scores: Figures = {"federated": row.federated.mean, "alone": row.alone.mean, "gain": row.gain.mean}
                spread: Figures = {"std": row.gain.deviation, "runs": len(row.gain.values)}
                rows.append(names | scores | spread | {"note": gain.describe_coverage(metric, row)})
    return rows
