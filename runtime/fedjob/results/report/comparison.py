"""Several runs side by side: their last values, what differs, and where their values are not alike."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

from fedjob.api.v1alpha1.traits import Schedule
from fedjob.api.v1alpha1.workflows import traits_of
from fedjob.base.text.formatting import metric_text, names_text, plural, round_text
from fedjob.results.report import gain
from fedjob.results.report import groups as grouping
from fedjob.results.report.compared_run import ComparedRun
from fedjob.results.report.differences import Difference, differences
from fedjob.results.report.scripts import ChangedFile, changed_files
from fedjob.results.report.series import Point
from fedjob.telemetry import coverage, missing_sites
from fedjob.telemetry.privacy import rounded_up
from fedjob.telemetry.records import PrivacyStatus

_SETTINGS = 3  # with more differences, none explains a curve by itself
_SETTING_CHARACTERS = 24
_POOLED = "pooled over the sites' rows"
_MEAN = "mean of the sites' values"
# What a site scores under the schedules in which the sites do not all receive the same global model.
_RECEIVED = {
    Schedule.IN_TURN: "the model of the site before",
    Schedule.ASYNCHRONOUS: "the model that it last received, which may be stale",
    Schedule.SEPARATE_MODELS: "its own model",
    Schedule.LOCKSTEP: "the network as the site before left it",
}


@dataclass(frozen=True)
class Column:
    """A column of a table with a row per run. A cell is a value and a remark; the value is "" if there is none."""

    name: str
    cells: tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class Comparison:
    """Runs with distinct labels, in the user's order. over: patterns of the fields to average over."""

    runs: tuple[ComparedRun, ...]
    over: tuple[str, ...] = grouping.REPEATED_FIELDS

    @cached_property
    def groups(self) -> list[grouping.Group]:
        """The runs by their settings, whatever their seeds and folds."""
        return grouping.group_runs(self.runs, self.over)

    @property
    def averaged_fields(self) -> list[str]:
        """The fields over which runs are averaged; none if no experiment is repeated."""
        is_repeated = any(group.is_repeated for group in self.groups)
        return grouping.find_varied_fields(self.runs, self.over) if is_repeated else []

    @cached_property
    def gains(self) -> list[gain.Gain]:
        """What the sites gain in each group of federated runs that has baselines."""
        return gain.find_gains(self.groups)

    @cached_property
    def metric_names(self) -> list[str]:
        """All metrics, those of the most runs first."""
        return _by_runs(name for run in self.runs for name in run.scores)

    @cached_property
    def charted_metrics(self) -> list[str]:
        """`metric_names` without the details of classes and subgroups."""
        return _by_runs(name for run in self.runs for name in run.outcome.charted_metrics if name in run.scores)

    @cached_property
    def logged_keys(self) -> list[str]:
        """All logged keys, those of the most runs first."""
        return _by_runs(key for run in self.runs for key in run.logged)

    @property
    def specified(self) -> list[str]:
        """The runs whose specs are known, in the order of the values of `differences`."""
        return [run.label for run in self.runs if run.job]

    @cached_property
    def differences(self) -> list[Difference]:
        """The fields that differ."""
        return differences([run.job for run in self.runs if run.job])

    @cached_property
    def changed_files(self) -> list[ChangedFile]:
        """The scripts that differ."""
        return changed_files({run.label: run.scripts for run in self.runs if run.scripts is not None})

    def settings(self, run: ComparedRun) -> str:
        """Return what sets a run apart, if that is little: "type=FedProx, mu=0.01"."""
        chosen = [each for each in self.differences if not each.implied]
        if run.job is None or len(chosen) > _SETTINGS:
            return ""
        at, told = self.specified.index(run.label), []
        for each in chosen:
            if each.field == "sites":
                told += [plural(len(run.job.spec.sites), "site")] * (len(self._groups(_site_count)) > 1)
            elif (value := each.values[at]) and len(value) <= _SETTING_CHARACTERS:
                name = each.field.rpartition(".")[2]
                told += [] if value == run.label else [value if each.field == "workflow.type" else f"{name}={value}"]
        return ", ".join(told)

    def score_columns(self) -> list[Column]:
        """Return the last value of each metric, with a remark if it is not of the run's newest model or all sites."""
        return [Column(name, tuple(_last_score(run, name) for run in self.runs)) for name in self.charted_metrics]

    def mean_columns(self) -> list[Column]:
        """Return each group's mean and spread of the last value of each metric, with a remark if runs lack it."""
        return [Column(name, tuple(_mean_score(group, name) for group in self.groups)) for name in self.charted_metrics]

    def logged_columns(self) -> list[Column]:
        """Return the mean of each logged key in its last round, which is named if the runs differ in it."""
        columns = []
        for key in self.logged_keys:
            points = [run.logged[key][-1] if key in run.logged else None for run in self.runs]
            alike = len({(point.rounds, point.final) for point in points if point}) == 1
            cells = ((metric_text(p.value), "" if alike else logged_in(p)) if p else ("", "") for p in points)
            columns.append(Column(f"{key} (logged, mean)", tuple(cells)))
        return columns

    def privacy_columns(self) -> list[Column]:
        """Return the largest ε that a site has spent, if any run has differential privacy."""
        cells = tuple(_describe_spent_epsilon(run.outcome.status.privacy) for run in self.runs)
        return [Column("spent ε", cells)] if any(value for value, _ in cells) else []

    def statistics_columns(self) -> list[Column]:
        """Return the pooled mean of each feature of federated statistics."""
        runs = [{each.name: each for each in run.outcome.statistics} for run in self.runs]
        columns = []
        for name in _by_runs(name for features in runs for name in features):
            cells = []
            for feature in (features.get(name) for features in runs):
                if feature is None or feature.overall is None:
                    cells.append(("withheld" if feature else "", ""))
                else:
                    sites = plural(len(feature.sites), "site") if feature.sites else coverage.sites_text(feature)
                    of = f"{coverage.describe_count(feature.overall)} values, {sites}"
                    cells.append((f"{metric_text(feature.overall.mean)} {feature.unit}".rstrip(), of))
            columns.append(Column(f"mean {name}", tuple(cells)))
        return columns

    @cached_property
    def common_rounds(self) -> int | None:
        """The most rounds after which every scored run has a score, if their last scores are after different numbers."""
        scored = [{point.rounds for own in run.scores.values() for point in own} for run in self.runs if run.scores]
        if len({max(each) for each in scored}) < 2:
            return None
        return max(set.intersection(*scored), default=0) or None

    def common_columns(self) -> list[Column]:
        """Return the metrics that several runs have scored after `common_rounds`."""
        columns = []
        for name in self.charted_metrics:
            found = [[p for p in run.scores.get(name, ()) if p.rounds == self.common_rounds] for run in self.runs]
            if sum(map(bool, found)) > 1:
                cells = (
                    (metric_text(own[0].value), _coverage(run, own[0])) if own else ("", "")
                    for run, own in zip(self.runs, found, strict=True)
                )
                columns.append(Column(name, tuple(cells)))
        return columns

    def metric_notes(self) -> list[str]:
        """Return sentences on which of the last values are pooled, and which are means of sites."""
        kinds: dict[str, list[str]] = {}
        for name in self.charted_metrics:
            kind = " in some runs, and ".join(sorted(self._list_kinds(name), reverse=True))
            if kind:
                kinds.setdefault(kind, []).append(name)
        told = [f"{names_text(names)}: {kind}." for kind, names in kinds.items()]
        advice = coverage.advise_pooling(kinds.get(_MEAN, ()))
        return [*told, advice] if advice else told

    def _list_kinds(self, metric: str) -> set[str]:
        records = (run.outcome.scoring for run in self.runs)
        scored = [record for record in records if record and record.sites and metric in record.metrics]
        return {_POOLED if metric in record.details.metrics else _MEAN for record in scored}

    def cautions(self) -> list[str]:
        """Return a sentence for each reason why the runs' values may not be alike."""
        found = [*self._unfinished(), *self._lacking_sites(), *self._unlike_models(), *self._unlike_data()]
        if differing := [run.label for run in self.runs if any(each.distorts for each in run.outcome.differences)]:
            found.append(
                f"A site's data distorts a result, which its job accepts; see the report of {names_text(differing)}."
            )
        if self.averaged_fields:
            found += grouping.describe_doubts(self.groups)
        return [*found, *gain.describe_doubts(self.gains, self.groups)]

    def remarks(self) -> list[str]:
        """Return sentences on what is equal, and on what the run folders do not show."""
        told = []
        copies = [own for uid, own in self._groups(lambda run: run.outcome.status.job.uid).items() if uid]
        told += [f"{names_text(own)} are copies of one run." for own in copies if len(own) > 1]
        for digest, own in self._groups(lambda run: run.outcome.status.model.digest).items():
            if digest and len(own) > 1 and own not in copies:
                told.append(f"{names_text(own)} have the same final model, bit for bit.")
        if resumed := [run.label for run in self.runs if run.outcome.status.job.attempt > 1]:
            told.append(f"Resumed, with the spec and scripts of the last attempt: {names_text(resumed)}.")
        if unknown := [run.label for run in self.runs if run.job is None]:
            told.append(f"Spec not compared, as job.yaml is missing or invalid: {names_text(unknown)}.")
        if unknown := [run.label for run in self.runs if run.scripts is None]:
            told.append(f"Scripts not compared, as the run has no copy of them: {names_text(unknown)}.")
        return told

    def _unfinished(self) -> Iterator[str]:
        for state, own in self._groups(lambda run: run.outcome.status.state).items():
            if state != "Complete":
                yield f"{state}, so the values are not final: {names_text(own)}."

    def _lacking_sites(self) -> Iterator[str]:
        groups = self._groups(lambda run: missing_sites.describe(run.outcome.missing_sites, "The result") or None)
        for shortfall, own in groups.items():
            yield f"{shortfall}: {names_text(own)}."

    def _unlike_models(self) -> Iterator[str]:
        models = self._groups(lambda run: run.last.model if run.last else None)
        if len(models) > 1:
            told = names_text([f"{own[0]} ({model})" for model, own in models.items()], 3)
            yield f"The last scores are from different stages of training, as in {told}."
        if unscored := [run.label for run in self.runs if run.last and run.outcome.lacks_final_score]:
            yield f"The final model has no score, so the last scores are of an earlier model: {names_text(unscored)}."
        yield from self._unlike_weights()

    def _unlike_weights(self) -> Iterator[str]:
        """Yield the reasons why a run's sites have scored other weights than the global model's."""
        for tensors, own in self._groups(lambda run: run.outcome.own_weights.tensors if run.scores else None).items():
            if tensors:
                yield f"The scores used each site's own {tensors}: {names_text(own)}."
        if keeping := [run.label for run in self.runs if run.scores and run.outcome.own_weights.kind == "ScriptState"]:
            yield f"The scores may have used tensors that the script keeps at each site: {names_text(keeping)}."
        if overlapping := [run.label for run in self.runs if run.scores and run.outcome.overlaps]:
            yield f"In rounds with overlap, a site scores its estimate of the global model: {names_text(overlapping)}."
        types = self._groups(lambda run: run.job.spec.workflow.type if run.job and run.scores else None)
        for name, own in types.items() if len(types) > 1 else ():
            traits = traits_of(str(name))
            is_explained = bool(self.gains) and not traits.has_global_model
            if not is_explained and (received := _RECEIVED.get(traits.schedule)):
                yield f"In the rounds of {name}, a site scores {received}: {names_text(own)}."

    def _unlike_data(self) -> Iterator[str]:
        if len(self._groups(lambda run: frozenset(site.name for site in run.outcome.sites) or None)) > 1:
            yield "The runs have different sites, so their means may be over different data."
            return
        examples: dict[tuple[str, Hashable], set[float]] = {}
        is_averaged = bool(self.averaged_fields)
        for run in self.runs:
            repetition = grouping.repetition_of(run, self.over) if is_averaged else None  # folds differ in size
            for site in run.outcome.sites:
                examples.setdefault((site.name, repetition), set()).update({site.examples} - {0})
        if unlike := list(dict.fromkeys(name for (name, _), counts in examples.items() if len(counts) > 1)):
            yield f"The number of examples differs between the runs at {names_text(unlike)}, so the data may differ."

    def _groups(self, key: Callable[[ComparedRun], Hashable]) -> dict[object, list[str]]:
        """Return the labels of the runs by their key, without those whose key is None."""
        groups: dict[object, list[str]] = {}
        for run in self.runs:
            if (found := key(run)) is not None:
                groups.setdefault(found, []).append(run.label)
        return groups


def by_value(labels: Sequence[str], difference: Difference) -> dict[str | None, list[str]]:
    """Return the runs that have each value of a field."""
    groups: dict[str | None, list[str]] = {}
    for label, value in zip(labels, difference.values, strict=True):
        groups.setdefault(value, []).append(label)
    return groups


def logged_in(point: Point) -> str:
    """Return when a value was logged, in words."""
    return round_text(point.rounds, "Evaluate" if point.final else "Train")


def _last_score(run: ComparedRun, name: str) -> tuple[str, str]:
    if name not in run.scores or run.last is None:
        return "", ""
    point = run.scores[name][-1]
    remarks = (point.model if point.model != run.last.model else "", _coverage(run, point))
    return metric_text(point.value), ", ".join(filter(None, remarks))


def _mean_score(group: grouping.Group, name: str) -> tuple[str, str]:
    spread = group.last_scores(name)
    if spread is None:
        return "", group.describe_divergence(name)
    return spread.text, grouping.describe_coverage(group.runs, len(spread.values), name)


def _coverage(run: ComparedRun, point: Point) -> str:
    record = next((each for each in run.outcome.records if each.round == point.rounds), None)
    everyone = run.outcome.job_sites(record) if record else len(run.outcome.sites)
    return f"{point.sites} of {everyone} sites" if 0 < point.sites < everyone else ""


def _site_count(run: ComparedRun) -> int | None:
    return len(run.job.spec.sites) if run.job else None


def _by_runs(names: Iterable[str]) -> list[str]:
    return [name for name, _ in Counter(names).most_common()]


def _describe_spent_epsilon(privacy: PrivacyStatus | None) -> tuple[str, str]:
    """Return the largest ε that a site has spent, and the note below it."""
    if privacy is None or not privacy.sites:
        return "", ""
    spent = rounded_up(max(site.epsilon for site in privacy.sites.values()))
    caveat = ", unverified" if privacy.unverified else ""
    return f"{spent:g}", f"{privacy.unit}, δ = {privacy.delta:g}{caveat}"
