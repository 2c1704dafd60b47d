"""The scores of a run's models: of the sites together, of each site, and of the external sites."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

from fedjob.base.text.formatting import round_text
from fedjob.results.report import external
from fedjob.results.report.score_metrics import select_others
from fedjob.results.report.summary import Outcome
from fedjob.telemetry import coverage
from fedjob.telemetry.records import ExternalScore, RoundRecord, ScoreRow

Scope = Literal["pooled", "mean of sites", "site", "external", "external pooled"]


@dataclass(frozen=True)
class Metric:
    """A value outside the table of scores. rows: behind it; None if the script gave no count. sites: their number."""

    value: float
    rows: float | None
    sites: int = 1


@dataclass(frozen=True)
class ScoreSet:
    """The scores of one model on the rows of one site, or of several.

    model: "final", "best", "initial", or such as "before round 3". scored: the weights that were scored, in words.
    site: "" for several. table: of a pooled evaluation. metrics: all others, such as the script's own.
    note: sentences on what qualifies all of them.
    """

    model: str
    scored: str
    scope: Scope
    site: str = ""
    table: tuple[ScoreRow, ...] = ()
    metrics: Mapping[str, Metric] = field(default_factory=dict)
    note: str = ""

    @property
    def is_external(self) -> bool:
        """Whether the sites have only evaluated."""
        return self.scope in ("external", "external pooled")

    @property
    def source(self) -> str:
        """Whose rows were scored, in a few words."""
        names = {"site": self.site, "external": f"{self.site} (external)", "external pooled": "external, pooled"}
        return names.get(self.scope, self.scope)


def list_score_sets(outcome: Outcome) -> list[ScoreSet]:
    """Return all scores of the newest scored model, of the final one at external sites, and of the best one."""
    found: list[ScoreSet] = []
    if record := outcome.scoring:
        model = outcome.final_name if record.kind == "Evaluate" else f"before {round_text(record.round)}"
        model = "estimated" if outcome.scores_estimates else model
        found += _list_sets_of_record(outcome, record, model, outcome.scored_model)
    found += _list_external_sets(outcome, "final")
    found += _list_best_sets(outcome)
    found += _list_external_sets(outcome, "best")
    return [each for each in found if each.table or each.metrics or each.note]


def list_distinct_sets(outcome: Outcome) -> list[ScoreSet]:
    """Return `list_score_sets` without those of a best model that is the final one."""
    found = list_score_sets(outcome)
    best = outcome.status.best
    if best is None or best.digest != outcome.status.model.digest:
        return found
    return [each for each in found if each.model != "best"]


def _list_sets_of_record(outcome: Outcome, record: RoundRecord, model: str, scored: str) -> Iterator[ScoreSet]:
    others = select_others(record.metrics, record.details.scores)
    sites = coverage.metric_sites(record)
    counts = coverage.count_evaluated(record, outcome.rounds)
    totals = {
        name: Metric(value, coverage.sum_evaluated(counts, name, sites.get(name, ())), len(sites.get(name, ())))
        for name, value in others.items()
    }
    pooled = {name: metric for name, metric in totals.items() if name in record.details.metrics}
    means = {name: metric for name, metric in totals.items() if name not in pooled}
    yield ScoreSet(model, scored, "pooled", table=record.details.scores, metrics=pooled)
    yield ScoreSet(model, scored, "mean of sites", metrics=means)

    for site, part in record.sites.items():
        own = {name: Metric(part.metrics[name], counts[site].get(name)) for name in others if name in part.metrics}
        yield ScoreSet(model, scored, "site", site, part.scores, own)


def _list_best_sets(outcome: Outcome) -> Iterator[ScoreSet]:
    """Yield the scores of the round that began with the best model."""
    best = outcome.status.best
    if best is None:
        return
    scored = outcome.name_model("best")
    record = next((each for each in outcome.records if each.round == best.rounds), None)
    if record and record.metrics.get(best.metric) == best.value and not record.details.order:
        yield from _list_sets_of_record(outcome, record, "best", scored)
        return
    # Some sites of that round have scored another model, as in cyclic training. Pooled scores leave them out.
    table = record.details.scores if record else ()
    others = select_others({best.metric: best.value}, table)
    means = {name: Metric(value, None, best.sites) for name, value in others.items()}
    yield ScoreSet("best", scored, "pooled", table=table)
    yield ScoreSet("best", scored, "mean of sites", metrics=means)


def _list_external_sets(outcome: Outcome, model: str) -> Iterator[ScoreSet]:
    status = outcome.status
    name = outcome.final_name if model == "final" else model
    scored = outcome.name_model(name, is_external=True)
    for score in (*status.external_pooled, *status.external):
        if score.model == model:
            found = ScoreSet(name, scored, "external" if score.site else "external pooled", score.site, score.scores)
            yield replace(found, metrics=_select_external_metrics(score), note=external.qualify(score))


def _select_external_metrics(score: ExternalScore) -> dict[str, Metric]:
    rows = external.count_rows(score)
    return {name: Metric(value, rows) for name, value in select_others(score.metrics, score.scores).items()}
