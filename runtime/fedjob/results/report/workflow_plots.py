"""Charts of a run in the terms of its workflow: shares, leaders, order, staleness, drift, and who sent to whom."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from fedjob.base.text.formatting import binary_unit, bytes_text
from fedjob.results.report.plots import Chart, Key, Trace, escaped, plotted, round_axis
from fedjob.results.report.site_bars import bars_by_site
from fedjob.results.report.summary import Outcome
from fedjob.telemetry.records import Transfer

_FEW_SITES = 12  # with more, rows are low, and values show only on hover
_ROWS = 24  # more sites share this height; the axis names some of them, and all show on hover
_SAME_WEIGHT = 0.02  # relative difference up to which two weights would look alike in a chart
_SITE_AXIS = {"type": "category", "automargin": True, "showgrid": False}


def workflow_charts(outcome: Outcome) -> list[Chart]:
    """Return a chart for each thing that the workflow has told of its rounds."""
    charts = []
    if _shares_differ_from_examples(outcome):
        charts.append(_shares(outcome))
    for title, note, values in _quantities_by_round(outcome):
        if any(values):
            charts.append(_over_rounds(outcome, title, note, values))
    if any(record.details.leader for record in outcome.rounds):
        charts.append(_leaders(outcome))
    return charts + _transfer_charts(outcome)


def _quantities_by_round(outcome: Outcome) -> Iterator[tuple[str, str, Sequence[Mapping[str, float]]]]:
    """Yield the title and the note of each quantity, and its values by site for each round."""
    details = [record.details for record in outcome.rounds]
    weights = [each.weights for each in details]
    if _weights_vary(weights):
        yield "Aggregation weight per round", "How much each update counted.", weights
    positions = [{site: at for at, site in enumerate(each.order, 1)} for each in details]
    yield "Order", "1: trained first.", positions
    yield "Staleness", "Models made while the site trained.", [each.staleness for each in details]
    yield "Drift", "Distance of an update from the model that it started from.", [each.drift for each in details]
    yield from _clips(outcome)


def _transfer_charts(outcome: Outcome) -> list[Chart]:
    """Return a chart of the traffic between sites for each path that it took: direct, or through the server."""
    transfers = [transfer for record in outcome.records for transfer in record.transfers]
    by_path = {
        "Sent directly": [each for each in transfers if not each.relayed],
        "Relayed by the server": [each for each in transfers if each.relayed],
    }
    return [_between_sites(outcome, title, sent) for title, sent in by_path.items() if sent]


def _clips(outcome: Outcome) -> Iterator[tuple[str, str, Sequence[Mapping[str, float]]]]:
    """Yield the factors of the sites' clips, with the tensors that most often had the largest change."""
    for part in ("Weights", "Buffers"):
        cuts = [
            {site: each for site, told in record.sites.items() for each in told.clipped if each.part == part}
            for record in outcome.rounds
        ]
        largest = Counter(name for by_site in cuts for each in by_site.values() for name in each.tensors)
        names = f" Largest changes: {', '.join(name for name, _ in largest.most_common(3))}." if largest else ""
        factors = [{site: each.factor for site, each in by_site.items()} for by_site in cuts]
        yield f"Clip of {part.lower()}", f"The share of a change that the clip has kept.{names}", factors


def _weights_vary(rounds: Sequence[Mapping[str, float]]) -> bool:
    """Return whether any site's aggregation weight changes between rounds."""
    return any(
        not math.isclose(weights.get(site, 0.0), rounds[0].get(site, 0.0), rel_tol=_SAME_WEIGHT)
        for weights in rounds
        for site in {*weights, *rounds[0]}
    )


def _shares_differ_from_examples(outcome: Outcome) -> bool:
    """Return whether any site counted more or less than its number of examples suggests."""
    if not outcome.has_weights:
        return False
    return any(
        not math.isclose(site.contribution.share or 0.0, site.examples / (outcome.examples or 1), rel_tol=_SAME_WEIGHT)
        for site in outcome.sites
    )


def _shares(outcome: Outcome) -> Chart:
    title = "Contribution of each site"
    note = "How much its updates counted over all rounds."
    keys: tuple[Key, ...] = (Key("■", "--blue", "share of the aggregation weight"),)
    shares: list[list[float | None]] = [[site.contribution.share for site in outcome.sites]]
    if outcome.has_example_counts:
        keys += (Key("■", "--faint", "share of the examples"),)
        shares.append([site.examples / (outcome.examples or 1) for site in outcome.sites])
    data = [
        {
            "type": "bar",
            "orientation": "h",
            "name": key.label,
            "y": _names(outcome),
            "x": [plotted(value) for value in values],
            "marker": {"color": key.colour},
            "hovertemplate": "%{y}: %{x:.1%} %{fullData.name}<extra></extra>",
        }
        for key, values in zip(keys, shares, strict=True)
    ]
    if len(outcome.sites) > _ROWS:
        names = [site.name for site in outcome.sites]
        values = {
            key.label: {name: value for name, value in zip(names, own, strict=True) if value is not None}
            for key, own in zip(keys, shares, strict=True)
        }
        return replace(bars_by_site(values, {}, names, ""), title=title, note=note, finding="")
    return _by_site(outcome, title, note, keys, data, {"tickformat": ".1~%"})


def _over_rounds(outcome: Outcome, title: str, note: str, values: Sequence[Mapping[str, float]]) -> Chart:
    cells = _cells(outcome, [[plotted(each.get(site.name)) for each in values] for site in outcome.sites]) | {
        "x": [record.round + 1 for record in outcome.rounds],
        "hovertemplate": "%{y}, round %{x}: %{z:.4~g}<extra></extra>",
    }
    return _by_site(outcome, title, note, (), [cells], _rounds(outcome))


def _leaders(outcome: Outcome) -> Chart:
    led = [record for record in outcome.rounds if record.details.leader]
    keys = (Key("●", "--blue", "elected first"), Key("◆", "--vermillion", "after a leader failed"))
    groups = {"circle": [r for r in led if not r.details.term], "diamond": [r for r in led if r.details.term]}
    data = [
        {
            "type": "scatter",
            "mode": "markers",
            "x": [record.round + 1 for record in records],
            "y": [escaped(record.details.leader) for record in records],
            "customdata": [record.details.term for record in records],
            "marker": {"color": key.colour, "symbol": symbol, "size": 11},
            "hovertemplate": "%{y} led round %{x}, term %{customdata}<extra></extra>",
        }
        for key, (symbol, records) in zip(keys, groups.items(), strict=True)
    ]
    return _by_site(outcome, "Leader", "The site that aggregated.", keys, data, _rounds(outcome))


def _between_sites(outcome: Outcome, title: str, transfers: Sequence[Transfer]) -> Chart:
    sent = Counter[tuple[str, str]]()
    for each in transfers:
        sent[each.sender, each.receiver] += each.bytes
    rows = [[sent[sender.name, receiver.name] for receiver in outcome.sites] for sender in outcome.sites]
    unit, size = binary_unit(max(sent.values()))
    cells = _cells(outcome, [[plotted(count / size) if count else None for count in row] for row in rows], f" {unit}")
    cells |= {
        "x": _names(outcome),
        "text": [[bytes_text(count) if count else "" for count in row] for row in rows],
        "texttemplate": "%{text}" if len(rows) <= _FEW_SITES else "",
        "hovertemplate": "%{y} to %{x}: %{text}<extra></extra>",
    }
    note = f"{bytes_text(sent.total())} in all. Rows are senders."
    return _by_site(outcome, title, note, (), [cells], _SITE_AXIS | {"title": {"text": "receiver"}})


def _cells(outcome: Outcome, rows: list[list[float | None]], suffix: str = "") -> Trace:
    """Return a heat map with a row for each site. Its colours start at 0, so that small differences look small."""
    return {
        "type": "heatmap",
        "y": _names(outcome),
        "z": rows,
        "zmin": 0,
        "zmax": max((value for row in rows for value in row if value), default=1),
        "hoverongaps": False,
        "colorscale": "Cividis",
        "ygap": int(len(rows) <= _ROWS),
        "colorbar": {"ticksuffix": suffix, "thickness": 12, "outlinewidth": 0, "nticks": 5},
    }


def _by_site(
    outcome: Outcome, title: str, note: str, keys: tuple[Key, ...], data: list[Trace], xaxis: dict[str, Any]
) -> Chart:
    names = _names(outcome)
    yaxis = _SITE_AXIS | {"categoryarray": names, "range": [len(names) - 0.5, -0.5]}
    height = 110 + min(len(names), _ROWS) * (26 if len(names) <= _FEW_SITES else 13)
    return Chart(title, note, keys, {"data": data, "layout": {"xaxis": xaxis, "yaxis": yaxis}}, height=height)


def _rounds(outcome: Outcome) -> dict[str, Any]:
    return round_axis(outcome.rounds[-1].round + 1, bars=True) | {"showgrid": False}


def _names(outcome: Outcome) -> list[str]:
    return [escaped(site.name) for site in outcome.sites]
