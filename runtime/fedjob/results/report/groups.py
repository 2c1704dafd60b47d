"""Groups of runs that repeat one experiment with other seeds or folds, and their means."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from statistics import fmean, stdev

from fedjob.api.globs import fits_name
from fedjob.base.text.formatting import metric_text, name_text, names_text, plural
from fedjob.jobfile.job_series import SEED_FIELD
from fedjob.results.report.compared_run import ComparedRun
from fedjob.results.report.differences import Fields

FOLD_FIELD = "trainer.env.FOLD"
REPEATED_FIELDS = (SEED_FIELD, FOLD_FIELD)
"""Fields over which a comparison always averages."""

_TYPE_FIELD = "workflow.type"
_VALUE_CHARACTERS = 24
_LARGEST = 1e150  # whose square is finite

Key = frozenset[tuple[str, str]]


@dataclass(frozen=True)
class Spread:
    """Finite values of several runs; at least one."""

    values: tuple[float, ...]

    @classmethod
    def of(cls, values: Iterable[float]) -> Spread | None:
        """Return the spread of the usable values; None if there is none."""
        usable = tuple(value for value in values if is_usable(value))
        return cls(usable) if usable else None

    @property
    def mean(self) -> float:
        """The mean, in which every run counts equally."""
        return fmean(self.values)

    @property
    def deviation(self) -> float | None:
        """The sample standard deviation; None for a single value."""
        return stdev(self.values) if len(self.values) > 1 else None

    @property
    def text(self) -> str:
        """Mean and standard deviation, with equal decimals: "0.812 ± 0.031"."""
        if not self.deviation:
            return metric_text(self.mean) + ("" if self.deviation is None else " ± 0")
        decimals = 1 - math.floor(math.log10(self.deviation))  # two digits of the deviation
        if not 0 <= decimals <= 6:
            return f"{metric_text(self.mean)} ± {self.deviation:.2g}"
        return f"{self.mean:.{decimals}f} ± {self.deviation:.{decimals}f}"


@dataclass(frozen=True)
class Group:
    """Runs whose specs differ only in the repeated fields. over: patterns of those fields."""

    label: str
    members: tuple[ComparedRun, ...]
    over: tuple[str, ...]

    @cached_property
    def runs(self) -> tuple[ComparedRun, ...]:
        """The runs that count: the first complete one of each repetition."""
        first: dict[Key, ComparedRun] = {}
        for run in self.members:
            if run.is_complete:
                first.setdefault(repetition_of(run, self.over), run)
        return tuple(first.values())

    @property
    def is_repeated(self) -> bool:
        """Whether the group has more than one seed or fold."""
        return len({repetition_of(run, self.over) for run in self.members}) > 1

    def last_scores(self, metric: str) -> Spread | None:
        """Return the runs' last values of a metric; None if a run has diverged, as the others would flatter the group."""
        if self.describe_divergence(metric):
            return None
        return Spread.of(run.scores[metric][-1].value for run in self.runs if metric in run.scores)

    def describe_divergence(self, metric: str) -> str:
        """Return in how many runs a site's last value of a metric, or the global one, is not finite; "" if in none."""
        count = sum(has_diverged(run, metric) for run in self.runs)
        return f"NaN or infinite in {count} of {plural(len(self.runs), 'run')}" if count else ""

    def curve(self, metric: str) -> dict[int, Spread]:
        """Return the values of a metric by completed rounds, where all sites of every run have a finite one."""
        by_run = [
            {point.rounds: point.value for point in run.scores.get(metric, ()) if point.is_finite} for run in self.runs
        ]
        curve = {}
        for rounds in by_run[0] if by_run else ():
            values = tuple(own.get(rounds, math.nan) for own in by_run)
            if all(map(is_usable, values)):
                curve[rounds] = Spread(values)
        return curve


def is_usable(value: float) -> bool:
    """Return whether a value can enter a mean and a standard deviation. NaN cannot."""
    return abs(value) < _LARGEST


def has_diverged(run: ComparedRun, metric: str) -> bool:
    """Return whether any of a run's last values of a metric is not finite. Its global value leaves out such sites."""
    if metric not in run.scores:
        return False
    last = run.scores[metric][-1]
    return not (last.is_finite and is_usable(last.value))


def describe_coverage(runs: Sequence[ComparedRun], count: int, metric: str | None) -> str:
    """Return what a mean of `count` of these runs lacks; "" if nothing. metric: if the mean is of its global values."""
    remarks = [f"{count} of {len(runs)} runs"] if count < len(runs) else []
    if metric is not None:
        scored = [run for run in runs if metric in run.scores]
        partial = [run for run in scored if 0 < run.scores[metric][-1].sites < len(run.outcome.sites)]
        if partial:
            fewest = min(run.scores[metric][-1].sites for run in partial)
            is_alike = all(run.scores[metric][-1].sites == fewest for run in scored)
            remarks.append(f"{'' if is_alike else 'down to '}{fewest} of {len(partial[0].outcome.sites)} sites")
    return ", ".join(remarks)


def group_runs(runs: Sequence[ComparedRun], over: Sequence[str]) -> list[Group]:
    """Return the groups of the runs whose specs are known, in the order of their first runs."""
    members: dict[Key, list[ComparedRun]] = {}
    settings: dict[Key, Fields] = {}
    for run in runs:
        if run.job is not None:
            fixed = {name: value for name, value in run.fields.items() if not _matches(name, over)}
            members.setdefault(frozenset(fixed.items()), []).append(run)
            settings[frozenset(fixed.items())] = fixed
    labels = _label_groups(list(settings.values()))
    return [Group(label, tuple(own), tuple(over)) for label, own in zip(labels, members.values(), strict=True)]


def repetition_of(run: ComparedRun, over: Sequence[str]) -> Key:
    """Return the seed and fold of a run: its values of the repeated fields."""
    return frozenset((name, value) for name, value in run.fields.items() if _matches(name, over))


def find_varied_fields(runs: Sequence[ComparedRun], over: Sequence[str]) -> list[str]:
    """Return the repeated fields in which the runs differ."""
    known = [run.fields for run in runs if run.job]
    names = dict.fromkeys(name for fields in known for name in fields if _matches(name, over))
    return [name for name in names if len({fields.get(name) for fields in known}) > 1]


def _matches(field: str, patterns: Sequence[str]) -> bool:
    return any(fits_name(pattern, field) for pattern in patterns)


def _label_groups(groups: Sequence[Fields]) -> list[str]:
    """Name each group by its workflow, and by as few further fields as tell it from the others."""
    chosen = [_TYPE_FIELD]
    for name in dict.fromkeys(name for fields in groups for name in fields):
        if _count_distinct(groups, [*chosen, name]) > _count_distinct(groups, chosen):
            chosen.append(name)
    labels = []
    uses = Counter[str]()
    for fields in groups:
        label = ", ".join(_describe_field(name, fields[name]) for name in chosen if name in fields)
        uses[label] += 1
        labels.append(label if uses[label] == 1 else f"{label} ({uses[label]})")  # long values are cut
    return labels


def _count_distinct(groups: Sequence[Fields], names: Sequence[str]) -> int:
    return len({tuple(fields.get(name) for name in names) for fields in groups})


def _describe_field(name: str, value: str) -> str:
    return value if name == _TYPE_FIELD else f"{name.rpartition('.')[2]}={name_text(value, _VALUE_CHARACTERS)}"


def describe_doubts(groups: Sequence[Group]) -> Iterator[str]:
    """Yield a sentence for each reason why the means of groups may mislead."""
    repetitions = {frozenset(repetition_of(run, group.over) for run in group.runs) for group in groups}
    if len(repetitions) > 1:
        counts = names_text([f"{group.label} ({plural(len(group.runs), 'complete run')})" for group in groups])
        yield f"The means are over different seeds or folds: {counts}."
    for group in groups:
        counted = [run.label for run in group.runs]
        if twice := [run.label for run in group.members if run.is_complete and run.label not in counted]:
            yield f"Left out of the means, as another run has the same seed and fold: {names_text(twice)}."
        if _have_different_scripts(group.runs):
            yield f"The mean of {group.label} is over runs with different scripts."
    if same := [group.label for group in groups if _has_equal_runs(group)]:
        fields = names_text(find_varied_fields([run for group in groups for run in group.runs], groups[0].over))
        yield (
            f"Some runs of {names_text(same)} have identical scores in every round, so the spread is too small. "
            f"Check that the script uses {fields}."
        )


def _have_different_scripts(runs: Sequence[ComparedRun]) -> bool:
    scripts: list[Mapping[str, str]] = [run.scripts for run in runs if run.scripts is not None]
    return any(each != scripts[0] for each in scripts)


def _has_equal_runs(group: Group) -> bool:
    scored = [run.scores for run in group.runs if run.scores]
    return len({tuple(scores.items()) for scores in scored}) < len(scored)
