"""Charts of federated statistics."""

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise

from fedjob.base.text.formatting import count_text, metric_text
from fedjob.results.report.plots import Chart, Key, Trace, escaped
from fedjob.telemetry import coverage
from fedjob.telemetry.records import Difference, FeatureStatistics, Histogram

_SITES = 16  # in the chart of a feature: those that differ, then those with the most values


def statistics_charts(features: Sequence[FeatureStatistics], differences: Sequence[Difference] = ()) -> Iterator[Chart]:
    """Yield the histogram of each feature, if it has one, and its mean at each site."""
    for feature in features:
        if feature.histogram is not None:
            yield histogram(feature, feature.histogram)
        yield _by_site(feature, {site for each in differences if each.column == feature.name for site in each.sites})


def histogram(feature: FeatureStatistics, h: Histogram) -> Chart:
    """Return the chart of a feature's histogram."""
    bars = {
        "type": "bar",
        "x": [(low + high) / 2 for low, high in pairwise(h.edges)],
        "y": list(h.counts),
        "customdata": [f"{low:.6g} to {high:.6g}" for low, high in pairwise(h.edges)],
        "marker": {"color": "--blue"},
        "hovertemplate": "%{customdata}: %{y}<extra></extra>",
    }
    facts = [f"q{q} {quantile_text(h, q)}" for q in h.quantiles]
    hidden = ((h.below, "below the range"), (h.above, "above the range"), (h.suppressed, "suppressed"))
    facts += [f"{count_text(count)} {why}" for count, why in hidden if count]
    facts += [coverage.without(h.left_out)] if h.left_out else []
    layout = {"bargap": 0.05, "yaxis": {"title": {"text": "values"}, "automargin": True}}
    return Chart(title(feature), ", ".join(facts), (), {"data": [bars], "layout": layout})


def title(feature: FeatureStatistics) -> str:
    """Return a feature's name with its unit."""
    return f"{feature.name} ({feature.unit})" if feature.unit else feature.name


def quantile_text(h: Histogram, level: str) -> str:
    """Return a quantile's estimate, else its bounds."""
    if (value := h.quantiles[level]) is not None:
        return f"≈ {metric_text(value)}"
    match h.quantile_bounds.get(level):
        case (float(low), float(high)):
            return f"{metric_text(low)} to {metric_text(high)}"
    return "unknown"


def _by_site(feature: FeatureStatistics, odd: set[str]) -> Chart:
    rows = dict(sorted(feature.sites.items(), key=lambda each: (each[0] not in odd, -each[1].count))[:_SITES])
    rows |= {coverage.sites_text(feature): feature.overall} if feature.overall else {}
    means = {
        "type": "scatter",
        "mode": "markers",
        "x": [each.mean for each in rows.values()],
        "y": [escaped(site) for site in rows],
        "error_x": {"array": [math.sqrt(each.variance) for each in rows.values()], "color": "--soft"},
        "customdata": [coverage.describe_count(each) for each in rows.values()],
        "marker": {"color": "--blue", "size": 9},
        "hovertemplate": "%{y}: mean %{x} of %{customdata} values<extra></extra>",
    }
    traces: list[Trace] = [means]
    keys: tuple[Key, ...] = ()
    if marked := [site for site in rows if site in odd]:
        where = {"x": [rows[site].mean for site in marked], "y": [escaped(site) for site in marked]}
        marker = {"color": "--vermillion", "symbol": "diamond", "size": 14}
        traces.append({"type": "scatter", "mode": "markers", "marker": marker, "hoverinfo": "skip", **where})
        keys = (Key("◆", "--vermillion", "differs grossly from the other sites"),)
    note, which = "mean ± standard deviation", f"{_SITES}" if marked else f"the {_SITES} largest"
    note += f"; {which} of {len(feature.sites)} sites" if len(feature.sites) > _SITES else ""
    note += f"; at least {count_text(feature.missing_at_least)} rows have no value" if feature.missing_at_least else ""
    note += f"; {coverage.without(feature.left_out)}" if feature.left_out else ""
    layout = {"yaxis": {"type": "category", "autorange": "reversed", "automargin": True, "showgrid": False}}
    if not feature.sites:  # masks hide the sites' own figures
        layout["xaxis"] = {"visible": feature.overall is not None}
        finding = _describe_overall(feature)
        return Chart(title(feature), note, keys, {"data": traces, "layout": layout}, height=120, finding=finding)
    return Chart(f"{title(feature)} by site", note, keys, {"data": traces, "layout": layout})


def _describe_overall(feature: FeatureStatistics) -> str:
    if (moments := feature.overall) is None:
        return "withheld"
    deviation = metric_text(math.sqrt(moments.variance))
    return f"{metric_text(moments.mean)} ± {deviation}, of {coverage.describe_count(moments)} values"
