"""What each site gains from federating: its scores in a job, minus those in the job's local-only baseline."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from fedjob.base.text.formatting import metric_text, names_text
from fedjob.results.report.compared_run import ComparedRun
from fedjob.results.report.groups import Group, Spread, describe_coverage, has_diverged, is_usable
from fedjob.results.report.summary import ALL_SITES

# A baseline must agree with its job in what decides a site's training and its scores.
_SHARED_FIELDS = (
    "trainer.",
    "sites.",
    "model.initial.",
    "model.exchange.",
    "privacy.differential.",
    "workflow.seed",
    "workflow.rounds",
)

Scores = tuple[float, float]
"""A last score in a federated run, and in its baseline."""


class Pair(NamedTuple):
    """A federated run and its baseline."""

    federated: ComparedRun
    alone: ComparedRun


@dataclass(frozen=True)
class SiteGain:
    """One metric of one site, or of all together, over the pairs in which both runs have it."""

    site: str
    federated: Spread
    alone: Spread
    gain: Spread

    @property
    def is_total(self) -> bool:
        """Whether this is the row of all sites."""
        return self.site == ALL_SITES

    @property
    def texts(self) -> tuple[str, str, str]:
        """The federated mean, the mean alone, and the signed gain with its spread."""
        sign = "+" if self.gain.mean > 0 else ""
        return metric_text(self.federated.mean), metric_text(self.alone.mean), f"{sign}{self.gain.text}"


@dataclass(frozen=True)
class Gain:
    """The pairs of one group of federated runs. label: of that group."""

    label: str
    pairs: tuple[Pair, ...]

    @cached_property
    def metrics(self) -> dict[str, list[SiteGain]]:
        """The sites' gains by metric; the last row is that of all sites, if the runs have one."""
        rows: dict[str, list[SiteGain]] = {}
        for (metric, site), scores in self._scores.items():
            usable = [both for both in scores if all(map(is_usable, both))]
            if usable and not _is_one_sided(scores):
                rows.setdefault(metric, []).append(_summarize(site, usable))
        return {metric: sorted(own, key=lambda row: (row.is_total, row.site)) for metric, own in rows.items()}

    @property
    def withheld(self) -> list[str]:
        """The gains that are left out because a run has diverged, such as "loss at hospital-a"."""
        return [f"{metric} at {site}" for (metric, site), scores in self._scores.items() if _is_one_sided(scores)]

    @cached_property
    def _scores(self) -> dict[tuple[str, str], list[Scores]]:
        found: dict[tuple[str, str], list[Scores]] = {}
        for pair in self.pairs:
            for metric, site, both in _match_scores(pair):
                found.setdefault((metric, site), []).append(both)
        return found

    def describe_coverage(self, metric: str, row: SiteGain) -> str:
        """Return a remark such as "3 of 5 runs" if a row lacks runs or sites; else ""."""
        runs = [pair.federated for pair in self.pairs]
        return describe_coverage(runs, len(row.gain.values), metric if row.is_total else None)


def find_gains(groups: Sequence[Group]) -> list[Gain]:
    """Return the gains of every group of federated runs that has baselines."""
    baselines = [run for group in groups for run in group.runs if run.is_baseline]
    gains = []
    for group in groups:
        found = ((run, _find_baseline(run, baselines)) for run in group.runs if not run.is_baseline)
        gain = Gain(group.label, tuple(Pair(run, alone) for run, alone in found if alone))
        if gain.metrics:
            gains.append(gain)
    return gains


def _find_baseline(run: ComparedRun, baselines: Sequence[ComparedRun]) -> ComparedRun | None:
    """Return the baseline with the run's script settings, data and seed; of several, the most similar one."""
    shared = _select_shared(run)
    fitting = [each for each in baselines if _select_shared(each) == shared]
    fitting = [each for each in fitting if not _has_other_rows(Pair(run, each))]
    return min(fitting, key=lambda each: len(each.fields.items() ^ run.fields.items()), default=None)


def _select_shared(run: ComparedRun) -> dict[str, str]:
    external = tuple(f"sites.{site}." for site in _list_external_sites(run))  # a baseline may have none
    shared = (name for name in run.fields if name.startswith(_SHARED_FIELDS) and not name.startswith(external))
    return {name: run.fields[name] for name in shared}


def _list_external_sites(run: ComparedRun) -> tuple[str, ...]:
    return run.job.spec.evaluators if run.job else ()


def _has_other_rows(pair: Pair) -> bool:
    """Return whether the baseline's sites have other rows, as `fedjob.partition` gives them without external sites."""
    federated, alone = ({site.name: site.examples for site in run.outcome.sites if site.examples} for run in pair)
    differs = any(federated[site] != alone[site] for site in federated.keys() & alone.keys())
    return differs and bool(_list_external_sites(pair.federated))


def _match_scores(pair: Pair) -> Iterator[tuple[str, str, Scores]]:
    """Yield each metric and site that has a last score in both runs, with those two."""
    federated = _list_last_scores(pair.federated)
    alone = _list_last_scores(pair.alone)
    for (metric, site), value in federated.items():
        if (metric, site) not in alone:
            continue
        behind = [run.outcome.metric_sites.get(metric) for run in pair]
        has_same_sites = behind[0] == behind[1]
        has_diverged_run = not (is_usable(value) and is_usable(alone[metric, site]))
        if site != ALL_SITES or has_same_sites or has_diverged_run:
            yield metric, site, (value, alone[metric, site])


def _is_one_sided(scores: Sequence[Scores]) -> bool:
    """Return whether only one run of a pair has diverged. The other pairs would then flatter its side."""
    return any(is_usable(federated) != is_usable(alone) for federated, alone in scores)


def _list_last_scores(run: ComparedRun) -> dict[tuple[str, str], float]:
    record = run.outcome.scoring
    if record is None or record.details.overlaps:  # each site's estimate would flatter the global model
        return {}
    totals = {metric: math.nan if has_diverged(run, metric) else value for metric, value in record.metrics.items()}
    by_site: dict[str, Mapping[str, float]] = {ALL_SITES: totals}
    by_site |= {site: part.metrics for site, part in record.sites.items()}
    return {(metric, site): value for site, metrics in by_site.items() for metric, value in metrics.items()}


def _summarize(site: str, pairs: Sequence[Scores]) -> SiteGain:
    federated, alone = zip(*pairs, strict=True)
    return SiteGain(site, Spread(federated), Spread(alone), Spread(tuple(one - other for one, other in pairs)))


def describe_doubts(gains: Sequence[Gain], groups: Sequence[Group]) -> Iterator[str]:
    """Yield a sentence for each reason why gains are missing or may mislead."""
    pairs = [pair for gain in gains for pair in gain.pairs]
    if unpaired := _find_unpaired_runs(pairs, groups):
        yield (
            f"No gain is shown for {names_text(unpaired)}: that needs a complete federated run and a baseline with the "
            "same trainer, sites, model, noise, seed and rounds, and a metric in common. With overlap, it also needs the "
            "final evaluation."
        )
    if any(_may_have_other_rows(run, pairs, unpaired) for group in groups for run in group.runs):
        yield (
            "On a cluster, a baseline has no external sites. If the script calls fedjob.partition, list all sites in its argument "
            "`sites`, so that each keeps its rows."
        )
    for gain in gains:
        if gain.withheld:
            yield f"{gain.label}: no gain is shown for {names_text(gain.withheld)}, as a value is NaN or infinite."
    if absent := _find_absent_sites(pairs):
        yield f"Missed rounds of the baseline may overstate the gain of {names_text(absent)}."
    if any(map(_has_noised_baseline, pairs)):
        yield "The baseline adds the job's noise too. A site that really trained alone would need none."
    if any(map(_has_different_scripts, pairs)):
        yield "A run and its baseline have different scripts."


def _may_have_other_rows(run: ComparedRun, pairs: Sequence[Pair], unpaired: Sequence[str]) -> bool:
    """Return whether no counts confirm that a run with external sites has the same rows as its baseline."""
    lacks_sites = any(pair.federated is run and not _list_external_sites(pair.alone) for pair in pairs)
    is_uncounted = lacks_sites and not run.outcome.has_example_counts
    return bool(_list_external_sites(run)) and (is_uncounted or run.label in unpaired)


def _find_unpaired_runs(pairs: Sequence[Pair], groups: Sequence[Group]) -> list[str]:
    """Return the labels of the runs without a partner; none unless there are both federated runs and baselines."""
    runs = [run for group in groups for run in group.runs]
    has_both_kinds = len({run.is_baseline for run in runs}) == 2
    if not has_both_kinds:
        return []
    paired = {run.label for pair in pairs for run in pair}
    return [run.label for run in runs if run.label not in paired]


def _find_absent_sites(pairs: Sequence[Pair]) -> list[str]:
    """Return the sites that have missed a round of any baseline, sorted."""
    absent: set[str] = set()
    for pair in pairs:
        absent.update(site.name for site in pair.alone.outcome.sites if _has_missed_rounds(pair.alone, site.name))
    return sorted(absent)


def _has_noised_baseline(pair: Pair) -> bool:
    job = pair.alone.job
    return job is not None and job.spec.privacy.differential is not None


def _has_different_scripts(pair: Pair) -> bool:
    are_known = pair.federated.scripts is not None and pair.alone.scripts is not None
    return are_known and pair.federated.scripts != pair.alone.scripts


def _has_missed_rounds(run: ComparedRun, site: str) -> bool:
    return any(site not in record.contributors for record in run.outcome.rounds)
