"""The values of a run that a comparison needs: means over its sites, by the number of completed rounds."""

import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from statistics import fmean

from fedjob.base.text.formatting import plural
from fedjob.results.report.summary import Outcome
from fedjob.telemetry import coverage


@dataclass(frozen=True)
class Point:
    """A mean over sites, with the lowest and the highest of their finite values; None without one.

    rounds: completed before the sites scored or logged it. final: whether that was in the final evaluation.
    is_finite: whether the mean and the values of all sites are. The mean leaves out those that are not.
    is_estimate: each site has scored its estimate of the global model.
    """

    rounds: int
    final: bool
    value: float
    sites: int = 0
    low: float | None = None
    high: float | None = None
    is_finite: bool = True
    is_estimate: bool = False

    @property
    def model(self) -> str:
        """The scored model, in words."""
        if self.final:
            return f"final model, {plural(self.rounds, 'round')}" if self.rounds else "initial model"
        if self.is_estimate:
            return f"sites' estimates after {plural(self.rounds, 'round')}"
        return f"after {plural(self.rounds, 'round')}" if self.rounds else "initial model"


Series = dict[str, tuple[Point, ...]]


def scores(outcome: Outcome) -> Series:
    """Return the global values of each metric, those of the most sites first."""
    found: dict[str, list[Point]] = {name: [] for name in outcome.metric_names}
    completed = outcome.rounds[-1].round + 1 if outcome.rounds else 0
    for record in outcome.records:
        final = record.kind == "Evaluate"
        sent: dict[str, list[float]] = {}
        for part in record.sites.values():
            for name, value in part.metrics.items():
                sent.setdefault(name, []).append(value)
        for name in {**sent, **record.metrics}:
            mean = record.metrics.get(name, math.nan)  # the server takes no mean if no value is finite
            if name in record.metrics or not any(map(math.isfinite, sent[name])):
                point = _point(completed if final else record.round, final, mean, sent.get(name, ()))
                if name in record.details.metrics:  # its rows include those of sites that have no value of their own
                    point = replace(point, sites=len(coverage.pooled_sites(record)))
                found[name].append(replace(point, is_estimate=record.details.overlaps))
    return {name: tuple(points) for name, points in found.items() if points}


def logged(outcome: Outcome) -> Series:
    """Return for each logged key and round the mean of the sites' means, so that no site counts by its steps."""
    values: dict[str, dict[int, dict[str, list[float]]]] = {key: {} for key in outcome.logged_keys}
    for each in outcome.logged:
        values[each.key].setdefault(each.round, {}).setdefault(each.site, []).append(each.value)
    final = outcome.evaluation.round if outcome.evaluation else math.inf
    found = {}
    for key, rounds in values.items():
        means = {number: [finite_mean(own) for own in sites.values()] for number, sites in sorted(rounds.items())}
        found[key] = tuple(_point(number, number >= final, finite_mean(own), own) for number, own in means.items())
    return found


def finite_mean(values: Iterable[float]) -> float:
    """Return the mean of the finite values; NaN without one."""
    finite = [value for value in values if math.isfinite(value)]
    try:
        return fmean(finite) if finite else math.nan
    except OverflowError:
        return sum(value / len(finite) for value in finite)


def _point(rounds: int, final: bool, mean: float, values: Collection[float]) -> Point:
    finite = [value for value in values if math.isfinite(value)]
    is_finite = math.isfinite(mean) and len(finite) == len(values)
    return Point(rounds, final, mean, len(finite), min(finite, default=None), max(finite, default=None), is_finite)
