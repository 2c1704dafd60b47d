"""The spread of a value over many sites, as two bands instead of a line per site."""

import math
from collections.abc import Mapping, Sequence
from statistics import quantiles

from fedjob.results.report.plots import Key, Trace, escaped, plotted

BAND_KEYS = (Key("■", "--bands", "middle half of the sites"), Key("■", "--band", "lowest to highest"))


def bands(by_position: Sequence[tuple[float, Mapping[str, float]]]) -> list[Trace]:
    """Return the range and the middle half of the sites' finite values; the edges name their sites on hover."""
    ranked = [
        (x, own)
        for x, values in by_position
        if (own := sorted((value, site) for site, value in values.items() if math.isfinite(value)))
    ]
    positions = [x for x, _ in ranked]
    quartiles = [
        quantiles([value for value, _ in own] * (1 + (len(own) == 1)), method="inclusive") for _, own in ranked
    ]
    return [
        _area(positions, [own[0][0] for _, own in ranked], [own[-1][0] for _, own in ranked]),
        _area(positions, [each[0] for each in quartiles], [each[2] for each in quartiles]),
        _edge("lowest", positions, [own[0] for _, own in ranked]),
        _edge("highest", positions, [own[-1] for _, own in ranked]),
    ]


def _area(positions: Sequence[float], low: Sequence[float], high: Sequence[float]) -> Trace:
    return {
        "type": "scatter",
        "mode": "none",
        "x": [*positions, *reversed(positions)],
        "y": [plotted(value) for value in (*low, *reversed(high))],
        "fill": "toself",
        "fillcolor": "--band",
        "hoverinfo": "skip",
    }


def _edge(name: str, positions: Sequence[float], values: Sequence[tuple[float, str]]) -> Trace:
    return {
        "type": "scatter",
        "name": name,
        "mode": "markers" if len(positions) == 1 else "lines",
        "x": list(positions),
        "y": [plotted(value) for value, _ in values],
        "line": {"color": "--band", "width": 1},
        "marker": {"color": "--blue", "size": 7},
        "customdata": [escaped(site) for _, site in values],
        "hovertemplate": f"{name}: %{{y:.4g}} at %{{customdata}}<extra></extra>",
    }
