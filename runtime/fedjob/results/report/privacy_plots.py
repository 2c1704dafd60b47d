"""The chart of the ε that each site has spent, by round."""

from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial

from fedjob.api.accounting import Mechanism, epsilon
from fedjob.results.report.bands import BAND_KEYS, bands
from fedjob.results.report.plots import LINED_SITES, Chart, Key, round_axis, site_keys, site_line
from fedjob.results.report.summary import Outcome
from fedjob.telemetry.privacy import charged_sites, rounded_up
from fedjob.telemetry.records import SiteEpsilon

_POINTS = 50  # of a line


def epsilon_charts(outcome: Outcome) -> list[Chart]:
    """Return the chart of ε, if the job has differential privacy."""
    privacy = outcome.status.privacy
    if privacy is None or not privacy.sites or not outcome.rounds:
        return []
    spent_after = cache(_spent_after)  # sites with equal settings share the accountant's work
    lines = {}
    for index, site in enumerate(outcome.sites):
        with suppress(KeyError, ArithmeticError, ValueError):  # a site that has left the job, or an edited status
            spent = privacy.sites[site.name]
            after = partial(spent_after, spent.multiplier, spent.sample_rate, spent.steps, privacy.delta)
            lines[index] = _points(outcome, site.name, spent, after)
    if len(outcome.sites) > LINED_SITES:
        by_round: dict[float, dict[str, float]] = {}
        for index, points in lines.items():
            for x, value in points:
                by_round.setdefault(x, {})[outcome.sites[index].name] = value
        data, keys = bands(sorted(by_round.items())), [Key("━", "--ink", "highest"), *BAND_KEYS]
        data[-1]["line"] = {"color": "--ink", "width": 2}  # equal sites leave no band
    else:
        data, keys = [site_line(outcome, index, points) for index, points in lines.items()], site_keys(outcome)
    yaxis = {"title": {"text": "ε"}, "range": [0, 1.05 * privacy.epsilon]}
    layout = {"xaxis": round_axis(outcome.rounds[-1].round + 1), "yaxis": yaxis}
    note = f"At most, after each round; δ = {privacy.delta:g}."
    title = "Spent ε (unverified)" if privacy.unverified else "Spent ε"
    return [Chart(title, note, tuple(keys), {"data": data, "layout": layout})]


def _spent_after(multiplier: float, sample_rate: float, steps: int, delta: float, trainings: int) -> float:
    return rounded_up(epsilon([Mechanism(multiplier, sample_rate, steps * trainings)], delta))


def _points(
    outcome: Outcome, site: str, spent: SiteEpsilon, after: Callable[[int], float]
) -> list[tuple[float, float]]:
    counts = [0]
    for record in outcome.rounds:
        counts.append(counts[-1] + (site in charged_sites(record)))
    last = len(outcome.rounds)
    # The status may count trainings that no round shows. They could have been the first.
    hidden = next((more for more in range(_POINTS) if after(counts[-1] + more) >= spent.epsilon), None)
    shown = sorted({*range(1, last, -(-last // _POINTS)), last})
    return [(at, spent.epsilon if hidden is None else min(after(counts[at] + hidden), spent.epsilon)) for at in shown]
