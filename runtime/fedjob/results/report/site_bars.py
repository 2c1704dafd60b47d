"""Bars by site, for values that have no course over the rounds."""

import math
import re
from collections.abc import Collection, Mapping, Sequence
from statistics import median

from fedjob.base.text.formatting import metric_text, name_text, plural
from fedjob.results.report.plots import Chart, Key, Trace, bar_gap, escaped, gaps, plotted

_TOGETHER = 4  # metrics in a chart
_NAMED_SITES = 12  # more are ranked, and named on hover
_LABELLED_BARS = 12
_SCALE = 10  # a bar beside one that is so many times as long cannot be read
_WORD = re.compile(r"[A-Z]?[a-z]+\d*|[A-Z]+\d*(?![a-z])|[^\W_]+")

BySite = Mapping[str, float]


def related(values: Mapping[str, BySite], once: Collection[str]) -> list[list[str]]:
    """Return the names of each chart: one of `once`, beside the values of the same quantity and scale.

    Those are names that end in the same word (val_loss, test_loss), or of which one has all words of the other
    (accuracy, accuracy_local). values: of one round, by name.
    """
    charts: list[list[str]] = []
    for name in values:
        if name in once and not any(name in chart for chart in charts):
            free = (other for other in values if other not in once or not any(other in chart for chart in charts))
            alike = [other for other in free if other != name and _is_alike(name, other, values)]
            chosen = {name, *alike[: _TOGETHER - 1]}
            charts.append([each for each in values if each in chosen])
    return charts


def _is_alike(name: str, other: str, values: Mapping[str, BySite]) -> bool:
    first, second = ([word.lower() for word in _WORD.findall(each)] for each in (name, other))
    if not first or not second:
        return False
    same_end = first[-1] == second[-1] and not first[-1].isdigit()  # recall@5 is not precision@5
    small, large = sorted(max(map(abs, _finite(values[each]).values()), default=0) for each in (name, other))
    return (same_end or {*first} <= {*second} or {*second} <= {*first}) and large <= _SCALE * small


def bars_by_site(
    values: Mapping[str, BySite], means: BySite, sites: Sequence[str], when: str, of_all: str = "mean"
) -> Chart:
    """Return a group of bars for each site, and one for the global values, `means`.

    when: the round, in words. of_all: the label of the global values.
    """
    present = [site for site in sites if any(site in own for own in values.values())]
    keys = tuple(Key("■", f"--value-{at}", name) for at, name in enumerate(values))
    if len(present) > _NAMED_SITES:
        ranked = _finite(values[keys[-1].label])
        present.sort(key=lambda site: ranked.get(site, math.inf))
        data = [_ranked(key, values[key.label], present, keys.index(key), len(keys)) for key in keys]
        title = {"text": escaped(f"{len(present)} sites, ranked by {name_text(keys[-1].label)}")}
        layout = {"xaxis": {"title": title, "showgrid": False, "tickformat": "d"}, "bargap": 0.1}
    else:
        overall = any(name in means for name in values) and len(present) != 1
        labels = [*(escaped(name_text(site, 20)) for site in present), *[of_all] * overall]
        rows = [[*(values[k.label].get(site) for site in present), *[means.get(k.label)] * overall] for k in keys]
        data = [_bars(key, row, [*present, of_all], len(keys)) for key, row in zip(keys, rows, strict=True)]
        xaxis = {"tickvals": list(range(len(labels))), "ticktext": labels, "automargin": True, "showgrid": False}
        layout = {"xaxis": xaxis, "barmode": "group", "bargroupgap": 0.06, "bargap": bar_gap(len(labels) * len(keys))}
    sent = [pair for own in values.values() for pair in own.items()]
    lacking = f"from {len(present)} of {len(sites)} sites" if 0 < len(present) < len(sites) else ""
    note = "; ".join(filter(None, (when, lacking, gaps(sent))))
    figure = {"data": data, "layout": layout | {"yaxis": {"automargin": True}}}
    return Chart(", ".join(values), note, keys if len(keys) > 1 else (), figure, finding=_finding(values))


def _bars(key: Key, row: Sequence[float | None], names: Sequence[str], beside: int) -> Trace:
    texts = ["" if value is None else metric_text(value) for value in row]
    labelled = len(row) * beside <= _LABELLED_BARS
    return {
        "type": "bar",
        "name": escaped(key.label),
        "x": list(range(len(row))),
        "y": [None if value is None else plotted(value) or 0 for value in row],
        "marker": {"color": key.colour},
        **(
            {"text": texts, "textposition": "outside", "textfont": {"size": 11}, "cliponaxis": False}
            if labelled
            else {}
        ),
        "customdata": [f"{escaped(name)}: {text}" for name, text in zip(names, texts, strict=False)],
        "hovertemplate": "%{fullData.name}<br>%{customdata}<extra></extra>",
    }


def _ranked(key: Key, values: BySite, sites: Sequence[str], place: int, of: int) -> Trace:
    """Return thin bars, or points beside other metrics: hundreds of grouped bars would blur."""
    alone = of == 1
    return {
        **({"type": "bar"} if alone else {"type": "scatter", "mode": "markers"}),
        "name": escaped(key.label),
        "x": list(range(1, len(sites) + 1)),
        "y": [plotted(values.get(site)) for site in sites],
        "marker": {"color": key.colour, **({} if alone else {"size": 2 + 3 * (of - place)})},  # equal ones all show
        "customdata": [escaped(site) for site in sites],
        "hovertemplate": "%{fullData.name}<br>%{customdata}: %{y:.4g}<extra></extra>",
    }


def _finding(values: Mapping[str, BySite]) -> str:
    """Return which of two metrics is higher, or the range of one at many sites. Whether higher is better is unknown."""
    finite = {name: _finite(own) for name, own in values.items()}
    if len(finite) == 2:
        (first, a), (second, b) = finite.items()
        both = a.keys() & b.keys()
        above, below = sum(a[site] > b[site] for site in both), sum(a[site] < b[site] for site in both)
        name, count = (first, above) if above >= below else (second, below)
        where = "every site" if count == len(both) else f"{count} of {plural(len(both), 'site')}"
        return f"{name} is higher at {where}" if count else ""
    own = next(iter(finite.values()))
    if len(finite) > 1 or len(own) <= _NAMED_SITES:
        return ""
    lowest, highest = min(own, key=own.__getitem__), max(own, key=own.__getitem__)
    return f"median {metric_text(median(own.values()))}, lowest at {lowest}, highest at {highest}"


def _finite(values: BySite) -> dict[str, float]:
    return {site: value for site, value in values.items() if math.isfinite(value)}
