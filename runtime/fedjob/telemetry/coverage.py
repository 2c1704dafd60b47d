"""What a figure of several sites is, in words: pooled or a mean, of which sites, and over how many rows.  PURE"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence

from ..base.text.absences import grouped
from ..base.text.formatting import count_text, names_text, plural
from .records import AucInterval, FeatureStatistics, Metrics, Missing, Moments, RoundRecord, Status
from .warnings import MODEL_NOT_LOADED

ROUND_LEGEND = "metrics score the model that the sites received, as means of sites unless pooled"
OVERLAP_LEGEND = "with overlap, rounds after the first score each site's estimate of the global model"
# The calls that pool the metrics which a mean of sites distorts, with the words in the names of those metrics.
_POOLING_CALLS = {
    "fedjob.add_scores": re.compile(
        r"(?<![a-z])(?:(?:au|roc_?)?(?:auc|roc)|au?prc?|ap|precision|recall|sensitivity|specificity|ppv|npv|f1|mcc)(?![a-z])"
    ),
    "fedjob.add_predictions": re.compile(r"(?<![a-z])(?:r2|r_?squared|rmse)(?![a-z])"),
    "fedjob.add_case_scores": re.compile(r"(?<![a-z])(?:dice|iou)(?![a-z])"),
}


def metric_sites(record: RoundRecord) -> dict[str, tuple[str, ...]]:
    """Return the sites behind each metric of a round: those that sent a finite value, or whose rows are pooled."""
    found: dict[str, list[str]] = {name: [] for name in record.metrics}
    for site, part in record.sites.items():
        for name, value in part.metrics.items():
            if name in found and math.isfinite(value):
                found[name].append(site)
    found |= {name: list(pooled_sites(record)) for name in record.details.metrics}
    return {name: tuple(sites) for name, sites in found.items() if sites}


def pooled_sites(record: RoundRecord) -> tuple[str, ...]:
    """Return the sites whose rows are behind the pooled metrics of a round."""
    return record.details.scored_sites or record.contributors


def pooled_notes(record: RoundRecord, everyone: Sequence[str]) -> list[str]:
    """Return a sentence on the pooled metrics of a round, if it has any: whose rows they describe."""
    if not (names := list(record.details.metrics)):
        return []
    sites = pooled_sites(record)
    lacking = sorted({*everyone} - {*sites})
    whose = f"{len(sites)} of {len(everyone)} sites, without {names_text(lacking)}" if lacking else "all sites"
    what = "All metrics" if len(names) == len(record.metrics) else names_text(names, 3)
    exception = (
        ", except small groups that sites withheld" if any(row.withheld for row in record.details.scores) else ""
    )
    return [f"{what}: pooled over the rows of {whose}{exception}."]


def describe_interval(interval: AucInterval) -> str:
    """Return a sentence with the confidence interval of the pooled AUC, or with the reason that it has none."""
    if interval.low is None or interval.high is None:
        return f"The pooled AUC has no confidence interval: {interval.message}."
    remark = f"; {interval.message}" if interval.message else ""
    return f"95 % confidence interval of the pooled AUC: {interval.low:.4f} to {interval.high:.4f} (DeLong{remark})."


def mean_notes(record: RoundRecord, rounds: Sequence[RoundRecord]) -> list[str]:
    """Return sentences on the means among a round's metrics, and on the rows behind them. rounds: of training."""
    sites = {name: own for name, own in metric_sites(record).items() if name not in record.details.metrics}
    counts = count_evaluated(record, rounds)
    totals = {name: sum_evaluated(counts, name, own) for name, own in sites.items()}
    counted = {name: rows for name, rows in totals.items() if rows is not None}

    told = []
    if counted:
        ends = dict.fromkeys(count_text(end(counted.values())) for end in (min, max))
        told.append(f"{names_text(list(counted))}: weighted mean of the sites' values, over {' to '.join(ends)} rows.")
    if uncounted := [name for name in totals if name not in counted]:
        told.append(f"{names_text(uncounted)}: mean of the sites' values; the script gave no number of evaluated rows.")
    advice = advise_pooling(name for name, own in sites.items() if len(own) > 1)
    return [*told, advice] if advice else told


def advise_pooling(means: Iterable[str]) -> str:
    """Return a sentence that names the calls which pool these metrics; "" unless a mean distorts one of them."""
    calls = {name: call for name in means if (call := _find_pooling_call(name))}
    if not calls:
        return ""
    remedy = " or ".join(dict.fromkeys(calls.values()))
    return f"A mean of sites need not be the {names_text(list(calls), 3)} of all rows; for that, call {remedy}."


def _find_pooling_call(metric: str) -> str:
    for call, words in _POOLING_CALLS.items():
        if words.search(metric.lower()):
            return call
    return ""


def count_evaluated(record: RoundRecord, rounds: Sequence[RoundRecord]) -> dict[str, Metrics]:
    """Return the number of rows behind each site's metrics, where its script gave one. rounds: of training."""
    counts = {site: part.evaluated for site, part in record.sites.items()}
    if record.kind != "Evaluate":
        return counts
    updates = {site: part for each in rounds for site, part in each.sites.items()}
    for site in counts.keys() & updates.keys():
        # An evaluation's `num_examples` stands in for a missing count, but a script may repeat that of its training.
        update = updates[site]
        own = counts[site].items()
        counts[site] = {name: rows for name, rows in own if name in update.evaluated or rows != update.examples}
    return counts


def sum_evaluated(counts: Mapping[str, Metrics], metric: str, sites: Sequence[str]) -> float | None:
    """Return the rows behind a metric of some sites; None unless each has a count. counts: of `count_evaluated`."""
    found = [counts.get(site, {}).get(metric, 0) for site in sites]
    return sum(found) if found and all(found) else None


def metric_notes(record: RoundRecord, everyone: Sequence[str], most: int = 3) -> list[str]:
    """Return a sentence for the means that lack the same sites; at most so many, and one that counts the rest."""
    names: dict[tuple[str, ...], list[str]] = {}
    for name, sites in metric_sites(record).items():
        if len(sites) < len(everyone) and name not in record.details.metrics:
            names.setdefault(sites, []).append(name)
    told = [
        f"{names_text(each)}: mean of {len(sites)} of {len(everyone)} sites, "
        f"without {names_text(sorted(set(everyone) - set(sites)))}."
        for sites, each in list(names.items())[:most]
    ]
    more = sum(map(len, list(names.values())[most:]))
    return [*told, f"Sites are also missing from {plural(more, 'other mean')}."] if more else told


def describe_count(moments: Moments) -> str:
    """Return the number of values behind a mean: "218", or "≥ 218" if it is a bound."""
    return f"≥ {count_text(moments.count)}" if moments.count_is_bound else count_text(moments.count)


def sites_text(feature: FeatureStatistics) -> str:
    """Return whom a feature's moments describe: "all sites" or "2 of 3 sites"."""
    have, lack = len(feature.sites), len(feature.left_out)
    if lack and feature.overall and not have:  # masks hide the sites' own figures
        return f"all but {plural(lack, 'site')}"
    return f"{have} of {plural(have + lack, 'site')}" if lack else "all sites"


def without(sites: Sequence[Missing]) -> str:
    """Return the sites that a figure leaves out, by cause."""
    return "without " + grouped((each.site, _without_reason(each)) for each in sites)


def _without_reason(missing: Missing) -> Missing | str:
    if missing.reason == "PeerLost" and missing.cause is not None:
        return missing  # its message begins with the reason of the departure, which `grouped` leaves out too
    return missing.message or missing.reason


def notes(features: Sequence[FeatureStatistics]) -> list[str]:
    """Return a line for all features that lack the same sites for the same reasons."""
    names: dict[str, list[str]] = {}
    for feature in features:
        if lacks := feature.left_out:
            names.setdefault(f"of {sites_text(feature)}, {without(lacks)}", []).append(feature.name)
        more = feature.histogram.left_out if feature.histogram else ()
        if {each.site for each in more} - {each.site for each in lacks}:
            names.setdefault(f"histogram and quantiles {without(more)}", []).append(feature.name)
    return [f"{names_text(each)}: {note}" for note, each in names.items()]


def lacks_final_score(last: RoundRecord | None, *, has_model: bool) -> bool:
    """Return whether a job's final model has no metrics. Those of a training round score the model before it.

    last: the last record of the history. has_model: whether the job has published a global model.
    """
    if last is None:
        return False
    if last.kind == "Evaluate":
        return not last.metrics
    return has_model or last.details.own_models


def may_score_own_weights(status: Status) -> bool:
    """Return whether a job accepts scripts that do not load its model, or was stored with a warning about them."""
    is_accepted = any(entry.startswith(MODEL_NOT_LOADED) for entry in status.accepted)
    return is_accepted or any(warning.reason == MODEL_NOT_LOADED for warning in status.warnings)
