"""Charts of a run's time and traffic."""

from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import Any

from fedjob.api.v1alpha1.workflows.overlap import OverlapOptions
from fedjob.base.text.formatting import binary_unit, bytes_text, names_text, seconds_text
from fedjob.results.report.bands import BAND_KEYS, bands
from fedjob.results.report.plots import LINED_SITES, Chart, Key, Trace, bar_gap, escaped, plotted, round_axis
from fedjob.results.report.summary import Outcome
from fedjob.telemetry.records import SiteRound

_SLOWEST = 8  # sites in a bar chart, which is then as tall as its neighbour
_TALL_ROWS = 16
_MUCH_WAITING = 0.2  # of a round
_PHASE_COLOURS = {"train": "--blue", "aggregate": "--orange", "checkpoint": "--green"}
_ACTIVITY_COLOURS = {"download": "--sky", "train": "--blue", "upload": "--purple", "idle": "--faint"}
_TRANSFERS = (("download", "seconds_down"), ("train", "seconds_train"), ("upload", "seconds_up"))


def time_charts(outcome: Outcome) -> list[Chart]:
    """Return the charts of time: per round by phase, per site by activity, and per site and round."""
    if not outcome.rounds:
        return []
    charts = [_round_times(outcome)]
    if any(record.sites for record in outcome.rounds):
        if any(site.time.updates for site in outcome.sites):
            charts.append(_plot_activities(outcome))
        if not all(site.time.updates for site in outcome.sites):  # the slowest may be among the others
            charts.append(_site_times(outcome))
        if len(outcome.sites) > 1 and len(outcome.rounds) > 1:
            charts.append(_time_bands(outcome) if len(outcome.sites) > LINED_SITES else _time_map(outcome))
    return charts


def _round_times(outcome: Outcome) -> Chart:
    rounds = outcome.rounds
    spare = iter(("--purple", "--sky", "--vermillion", "--yellow"))
    phases = {name: "" for record in rounds for name in record.phases}
    colours = {name: _PHASE_COLOURS.get(name) or next(spare, "--faint") for name in phases}
    data = [_bars(rounds, name, colour, [r.phases.get(name, 0.0) for r in rounds]) for name, colour in colours.items()]
    rest = [max(record.seconds - sum(record.phases.values()), 0.0) for record in rounds]
    if sum(rest) > 0.01 * sum(record.seconds for record in rounds):
        colours["other"] = "--faint"
        data.append(_bars(rounds, "other", "--faint", rest))
    layout = {
        "barmode": "stack",
        "bargap": bar_gap(len(rounds)),
        "xaxis": round_axis(rounds[-1].round + 1, bars=True),
        "yaxis": {"title": {"text": "seconds"}},
    }
    keys = tuple(Key("■", colour, name) for name, colour in colours.items())
    return Chart("Seconds per round", "", keys, {"data": data, "layout": layout})


def _bars(rounds: Sequence[Any], name: str, colour: str, seconds: Sequence[float]) -> Trace:
    return {
        "type": "bar",
        "name": escaped(name),
        "x": [record.round + 1 for record in rounds],
        "y": [plotted(value) for value in seconds],
        "marker": {"color": colour},
        "customdata": [seconds_text(value) for value in seconds],
        "hovertemplate": "round %{x}, %{fullData.name}: %{customdata}<extra></extra>",
    }


def _site_times(outcome: Outcome) -> Chart:
    """Return the chart of mean seconds per round for each site, slowest first."""
    parts = {
        site.name: [record.sites[site.name] for record in outcome.rounds if site.name in record.sites]
        for site in outcome.sites
    }
    means = {
        name: {label: fmean(getattr(part, attribute) for part in own) for label, attribute in _TRANSFERS}
        for name, own in parts.items()
        if own
    }
    return _plot_site_bars("Seconds per site", means, "seconds, mean per round")


def _plot_activities(outcome: Outcome) -> Chart:
    """Return the chart of each site's mean time from one update to the next, with the share in which it waits."""
    means = {}
    for site in outcome.sites:
        time = site.time
        if time.waiting_share is not None:
            label = f"{site.name}, waits {100 * time.waiting_share:.0f} %"
            means[label] = {activity: seconds / time.updates for activity, seconds in time.seconds_so_far.items()}
    timed = sum(site.time.updates for site in outcome.sites)
    updates = sum(site.contributed for site in outcome.sites)
    note = f" Waiting is transfers plus idle time, while other sites or the server work. {timed} of {updates} updates timed"
    untimed = [site.name for site in outcome.sites if not site.time.updates]
    note += f"; none of {names_text(untimed)}." if untimed else "."
    if outcome.overlaps:
        note += " With overlap, transfers run beside the training, and count only as idle time that they cause."
    else:
        note += _describe_overlap(outcome, list(means.values()))
    return _plot_site_bars("Training and waiting", means, "seconds, mean per update", note)


def _describe_overlap(outcome: Outcome, sites: Sequence[Mapping[str, float]]) -> str:
    """Return what overlap would save, if the job could have it and even the site that trains longest waits much.

    sites: each one's mean seconds by activity.
    """
    spec = outcome.spec
    has_option = spec is not None and isinstance(getattr(spec.workflow, "options", None), OverlapOptions)
    if spec is None or not has_option or spec.privacy.differential is not None or spec.workflow.clients_per_round:
        return ""
    slowest = max(sites, key=lambda seconds: seconds["train"])
    round_seconds = sum(slowest.values())
    waiting_seconds = round_seconds - slowest["train"]
    if waiting_seconds < _MUCH_WAITING * round_seconds:
        return ""
    saved = min(slowest["train"], waiting_seconds)
    return (
        f" With workflow.options.overlap, sites train while their updates travel, which would save up to "
        f"{seconds_text(saved)} of a round's {seconds_text(round_seconds)} ({100 * saved / round_seconds:.0f} %)."
    )


def _plot_site_bars(title: str, means: Mapping[str, Mapping[str, float]], axis_title: str, remark: str = "") -> Chart:
    """Return stacked bars of the sites that are busy for longest. means: seconds by a site's label and activity."""
    busy_seconds = {name: sum(own.values()) - own.get("idle", 0.0) for name, own in means.items()}
    slowest = sorted(means, key=lambda name: -busy_seconds[name])[:_SLOWEST]
    colours = {
        label: colour for label, colour in _ACTIVITY_COLOURS.items() if all(label in own for own in means.values())
    }
    data = [
        {
            "type": "bar",
            "orientation": "h",
            "name": label,
            "y": [escaped(name) for name in slowest],
            "x": [plotted(means[name][label]) for name in slowest],
            "marker": {"color": colour},
            "customdata": [seconds_text(means[name][label]) for name in slowest],
            "hovertemplate": "%{y}<br>%{fullData.name}: %{customdata}<extra></extra>",
        }
        for label, colour in colours.items()
    ]
    layout = {
        "barmode": "stack",
        "xaxis": {"title": {"text": axis_title}},
        "yaxis": {"type": "category", "autorange": "reversed", "automargin": True, "showgrid": False},
        "bargap": bar_gap(len(slowest)),
    }
    note = f"The {_SLOWEST} slowest of {len(means)}, slowest first." if len(means) > len(slowest) else "Slowest first."
    keys = tuple(Key("■", colour, label) for label, colour in colours.items())
    return Chart(title, note + remark, keys, {"data": data, "layout": layout})


def _time_bands(outcome: Outcome) -> Chart:
    seconds = [(r.round + 1, {site: _seconds(part) for site, part in r.sites.items()}) for r in outcome.rounds]
    layout = {"xaxis": round_axis(outcome.rounds[-1].round + 1), "yaxis": {"title": {"text": "seconds"}}}
    note = "Sum of download, train and upload."
    return Chart("Seconds per site and round", note, BAND_KEYS, {"data": bands(seconds), "layout": layout})


def _time_map(outcome: Outcome) -> Chart:
    names = [site.name for site in outcome.sites]
    cells = [[record.sites.get(name) for record in outcome.rounds] for name in names]
    data = {
        "type": "heatmap",
        "x": [record.round + 1 for record in outcome.rounds],
        "y": [escaped(name) for name in names],
        "z": [[plotted(_seconds(cell)) if cell else None for cell in row] for row in cells],
        "customdata": [[_breakdown(cell) if cell else "" for cell in row] for row in cells],
        "hovertemplate": "%{y}, round %{x}<br>%{customdata}<extra></extra>",
        "hoverongaps": False,
        "colorscale": "Cividis",  # readable with colour vision deficiency
        "xgap": 1,
        "ygap": 1,
        "colorbar": {"ticksuffix": " s", "thickness": 12, "outlinewidth": 0, "nticks": 5},
    }
    layout = {
        "xaxis": round_axis(outcome.rounds[-1].round + 1, bars=True) | {"showgrid": False},
        "yaxis": {"type": "category", "autorange": "reversed", "automargin": True, "showgrid": False},
    }
    height = 110 + len(names) * (26 if len(names) <= _TALL_ROWS else 13)
    note = "Sum of download, train and upload. A gap is a round without the site's result."
    return Chart("Seconds per site and round", note, (), {"data": [data], "layout": layout}, height=height, wide=True)


def _seconds(part: SiteRound) -> float:
    return part.seconds_down + part.seconds_train + part.seconds_up


def _breakdown(part: SiteRound) -> str:
    return ", ".join(f"{label} {seconds_text(getattr(part, attribute))}" for label, attribute in _TRANSFERS)


def traffic_charts(outcome: Outcome) -> list[Chart]:
    """Return the chart of bytes per round, as the server counts them."""
    rounds = outcome.rounds
    if not any(record.bytes_in or record.bytes_out for record in rounds):
        return []
    unit, size = binary_unit(max(max(record.bytes_in, record.bytes_out) for record in rounds))
    ways = (
        ("from the sites", "--green", [record.bytes_in for record in rounds]),
        ("to the sites", "--orange", [record.bytes_out for record in rounds]),
    )
    data = []
    for label, colour, counts in ways:
        bars = _bars(rounds, label, colour, [count / size for count in counts])
        data.append(bars | {"customdata": [bytes_text(count) for count in counts]})
    layout = {
        "barmode": "group",
        "bargap": bar_gap(len(rounds)),
        "xaxis": round_axis(rounds[-1].round + 1, bars=True),
        "yaxis": {"title": {"text": unit}},
    }
    keys = tuple(Key("■", colour, label) for label, colour, _ in ways)
    return [Chart("Bytes per round", "", keys, {"data": data, "layout": layout})]


def saving_charts(outcome: Outcome) -> list[Chart]:
    """Return the chart of each site's traffic and of what `model.exchange` saved; none if it saved nothing."""
    if outcome.travel.whole == outcome.travel.moved:
        return []
    sites = sorted((site for site in outcome.sites if site.travel.whole), key=lambda site: -site.travel.whole)
    shown = sites[:_SLOWEST]
    unit, size = binary_unit(max(site.travel.whole for site in shown))
    stacks = (
        ("transferred", "--green", [site.travel.moved for site in shown]),
        ("saved by lossless deltas", "--purple", [site.travel.deltas for site in shown]),
        ("saved by dtype", "--sky", [site.travel.dtype for site in shown]),
        ("frozen or excluded, not sent", "--faint", [site.travel.include for site in shown]),
    )
    used = [stack for stack in stacks if any(stack[2])]
    data = [
        {
            "type": "bar",
            "orientation": "h",
            "name": label,
            "y": [escaped(site.name) for site in shown],
            "x": [plotted(count / size) for count in counts],
            "marker": {"color": colour},
            "customdata": [bytes_text(count) for count in counts],
            "hovertemplate": "%{y}, %{fullData.name}: %{customdata}<extra></extra>",
        }
        for label, colour, counts in used
    ]
    layout = {
        "barmode": "stack",
        "xaxis": {"title": {"text": f"{unit}, both ways, whole run"}},
        "yaxis": {"type": "category", "autorange": "reversed", "automargin": True, "showgrid": False},
        "bargap": bar_gap(len(shown)),
    }
    note = "A full bar is the traffic of all tensors in their own dtypes."
    note += f" The {_SLOWEST} largest of {len(sites)}." if len(sites) > len(shown) else ""
    keys = tuple(Key("■", colour, label) for label, colour, _ in used)
    height = 130 + 34 * len(shown)
    return [Chart("Bytes per site", note, keys, {"data": data, "layout": layout}, height=height, wide=True)]
