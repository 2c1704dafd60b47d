"""What a metric rests on: pooled rows or a mean of sites, how many of them, and which model.  PURE"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from ..api.metric_names import shorten_name
from ..base.text.formatting import plural, round_text
from . import coverage
from .own_weights import qualify_model
from .records import Basis, ExternalScore, Metrics, ModelKind, RoundRecord, ScoreRow, SiteRound, Status

_MODELS: Final = {
    "Final": "final model",
    "Best": "best model",
    "Initial": "initial model",
    "OwnFinal": "each site's own final model",
    "Global": "global model before {round}",
    "Own": "each site's own model before {round}",
    "Received": "the model that each site received in {round}",
    "Estimated": "each site's estimate of the global model before {round}",
    "Updated": "each site's model after its training in {round}",
    "Unverified": "the weights that each script held, which may not be the job's",
}
_SHARED_MODELS: Final = ("Final", "Best", "Initial", "Global")


def find_bases(record: RoundRecord, updates: Mapping[str, SiteRound]) -> dict[str, Basis]:
    """Return the basis of each metric of a round. updates: each site's part in its last training round."""
    counts = coverage.count_evaluated(record, [RoundRecord(record.round, sites=updates)])
    table = _index_table(record.details.scores)
    sites = coverage.metric_sites(record)
    number = record.round if record.kind == "Train" else None
    model_of_pooled = _find_model(record, is_pooled=True)
    model_of_means = _find_model(record, is_pooled=False)
    found = {}
    for name in record.metrics:
        own = sites.get(name, ())
        if name not in record.details.metrics:
            found[name] = Basis("Mean", len(own), _count_rows(counts, name, own), model_of_means, number)
        elif name in table:
            found[name] = Basis("Pooled", table[name].sites, table[name].rows, model_of_pooled, number)
        else:
            found[name] = Basis("Pooled", len(own), None, model_of_pooled, number)
    return found


def _index_table(table: Iterable[ScoreRow]) -> dict[str, ScoreRow]:
    """Return the rows of a table by the metrics that they give."""
    found = {}
    for row in table:
        for figure in row.figures:
            found[shorten_name(row.name_metric(figure))] = row
    return found


def _count_rows(counts: Mapping[str, Metrics], name: str, sites: Sequence[str]) -> int | None:
    rows = coverage.sum_evaluated(counts, name, sites)
    return round(rows) if rows is not None and math.isfinite(rows) else None


def _find_model(record: RoundRecord, *, is_pooled: bool) -> ModelKind:
    details = record.details
    if record.kind == "Evaluate":
        return "OwnFinal" if details.own_models else "Final"
    if any(part.scores_update for part in record.sites.values()):
        return "Updated"
    if details.own_models:
        return "Own"
    if details.overlaps:
        return "Estimated"
    if details.order or any(details.staleness.values()):  # only the scores of the global model are pooled
        return "Global" if is_pooled else "Received"
    return "Received" if record.transfers and not details.leader else "Global"


def find_external_bases(score: ExternalScore) -> dict[str, Basis]:
    """Return the basis of each metric of an external site, or of several together."""
    table = _index_table(score.scores)
    model = name_model(score)
    common = Basis("Site", 1, model=model) if score.site else Basis("Pooled", model=model)
    found = dict.fromkeys(score.metrics, common)
    for name in found.keys() & table.keys():
        found[name] = replace(common, sites=table[name].sites, rows=table[name].rows)
    return found


def name_model(score: ExternalScore) -> ModelKind:
    """Return the model that an external site has scored."""
    return "Best" if score.model == "best" else "Final"


def qualify(basis: Basis, status: Status) -> Basis:
    """Return a basis with what only the status tells of its model."""
    if coverage.may_score_own_weights(status):
        return replace(basis, model="Unverified")
    if basis.model == "Final" and not status.progress.total_rounds:
        basis = replace(basis, model="Initial")
    return replace(basis, kept=status.kept) if basis.model in _SHARED_MODELS else basis


def describe(basis: Basis) -> str:
    """Return a basis in words: "pooled over 2,800 rows of 3 sites; final model"."""
    return "; ".join(filter(None, (describe_combination(basis), describe_model(basis))))


def describe_combination(basis: Basis) -> str:
    """Return how a metric combines sites and rows; "" for that of one site with an unknown number of rows."""
    rows = "" if basis.rows is None else plural(basis.rows, "row")
    sites = plural(basis.sites, "site") if basis.sites else "the sites"
    match basis.combination:
        case "Pooled":
            return f"pooled over {rows or 'the rows'} of {sites}"
        case "Mean":
            return f"mean of {sites} with {rows}" if rows else f"mean of {sites}"
        case "Site":
            return rows
    return f"of {sites}, pooled or a mean" if basis.sites else "pooled or a mean"


def describe_model(basis: Basis, *, is_external: bool = False) -> str:
    """Return the model that a metric scores."""
    when = "a round" if basis.round is None else round_text(basis.round)
    text = _MODELS.get(basis.model, "unknown model").format(round=when)
    return qualify_model(text, basis.kept, is_external=is_external)
