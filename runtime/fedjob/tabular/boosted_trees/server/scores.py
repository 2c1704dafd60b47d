"""The totals of a model of boosted trees on the sites' rows, and the metrics that follow from them.  PURE"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from ....api.v1alpha1.workflows.boosted_trees import Objective
from ....evaluation.classification import from_counts
from ....evaluation.table import tabulate
from ....evaluation.thresholds import Thresholds
from ....telemetry.records import Details
from ....telemetry.warnings import SCORES_INCOMPLETE
from ....tensors.tree import Block
from ....workflows import pooled_evaluation
from ....workflows.peers import Message, ServerPeers
from .. import growth
from ..ensemble import Ensemble
from ..exact_sums import DIGITS, value_of
from ..rows import NAMED_INTEGERS, TOTALS, TRAINING_INTEGERS, totals_size
from ..tasks import LOSS, Sites, are_counts


@dataclass(frozen=True)
class Totals:
    """A model's sums by site, see `Rows.totals`; with secure aggregation, their sum by "". scored: who sent metrics."""

    objective: Objective
    sums: Mapping[str, Block]
    scored: Sequence[str]

    def pooled(self) -> dict[str, float]:
        """Return the `TOTALS` of all sites."""
        return _named(sum(each[:NAMED_INTEGERS] for each in self.sums.values()))  # type: ignore[arg-type]  # not of no sites

    def of(self, site: str) -> dict[str, float]:
        """Return the `TOTALS` of one site."""
        return _named(self.sums[site])

    def exponents(self) -> tuple[int, int]:
        """Return the exponents of the units of gradients and Hessians."""
        totals = self.pooled()
        gradients = totals["residual" if self.objective == "Regression" else "weight"]
        return growth.exponent_for(gradients), growth.exponent_for(totals["weight"])


def ask_totals(sites: Sites, model: Ensemble, *, metrics: bool) -> Totals:
    """Return a model's totals. metrics: whether to include those of the sites that allow it."""
    scored = [site for site, told in sites.present.items() if metrics and told.metrics]
    if sites.masked and len(scored) < len(sites.present):  # a sum over the others could be that of one site
        scored = []
    sums: dict[str, Block] = {}
    for group, scoring in ((scored, True), ([site for site in sites.present if site not in scored], False)):
        if group:
            request = sites.request_totals(model, metrics=scoring)
            shape = [totals_size(model.objective, scores=request.has_scores)]
            is_valid = partial(_are_totals, is_masked=sites.masked)
            sums |= sites.sums(LOSS, request, model, shape, is_valid, of=group)
    if sites.masked:
        sums = {site: _clear_hidden(each) for site, each in sums.items()}
    return Totals(model.objective, sums, scored)


def _clear_hidden(sums: Block) -> Block:
    """Return a masked total without the validation rows, if a site has made these sums random by withholding its own."""
    cleared = sums.copy()
    if not are_counts(sums[TRAINING_INTEGERS:]):
        cleared[TRAINING_INTEGERS:] = 0
    return cleared


def score(peers: ServerPeers, sites: Sites, totals: Totals) -> Details:
    """Return the metrics of each site that allows them, and of all sites' rows together if all do."""
    details = Details()
    withholding = [site for site, told in sites.present.items() if not told.metrics]
    if not withholding:
        details = _score_together(peers, sites, totals)
    elif len(withholding) < len(sites.present):
        names = ", ".join(withholding)
        peers.warn(SCORES_INCOMPLETE, f"the job has no pooled metrics, as {names} must withhold metrics")
    if sites.masked:
        return details
    thresholds = Thresholds.as_in(peers.operating_point, details.scores)
    own = {site: _score_site(totals.objective, totals.sums[site], thresholds) for site in totals.scored}
    return replace(details, site_metrics=own)


def _score_together(peers: ServerPeers, sites: Sites, totals: Totals) -> Details:
    first, *others = totals.sums.values()
    sums = sum(others, first)
    metrics = _compute_metrics(totals.objective, sums)
    validating = [site for site, told in sites.present.items() if told.validates]
    if sites.masked:  # one site that withholds its rows hides those of all
        withholding = [] if _named(sums)["rows"] else validating
    else:
        withholding = [site for site in validating if not totals.of(site)["rows"]]
    counted = [site for site in validating if site not in withholding]
    if validating and not counted:
        peers.warn(SCORES_INCOMPLETE, f"the job has no validation metrics: {pooled_evaluation.WITHHELD_GROUPS}")
    if totals.objective != "Binary" or not counted:
        return Details(metrics=metrics, scored_sites=tuple(sorted(counted)) if withholding else ())

    counts = from_counts(sums[NAMED_INTEGERS:], len(validating))
    counts.withheld[0] = len(withholding)
    pooled = pooled_evaluation.Totals([counts], counted)
    details = pooled_evaluation.describe(pooled, Thresholds(peers.operating_point), "table")
    return replace(details, metrics={**details.metrics, **metrics})


def _score_site(objective: Objective, sums: Block, thresholds: Thresholds) -> dict[str, float]:
    counts = sums[NAMED_INTEGERS:]
    of_counts = tabulate([from_counts(counts)], thresholds, "metrics").metrics if counts.any() else {}
    return {**of_counts, **_compute_metrics(objective, sums)}


def _compute_metrics(objective: Objective, sums: Block) -> dict[str, float]:
    """Return the metrics that follow from the `TOTALS`."""
    totals = _named(sums)
    metrics = {"train_loss": totals["train_loss"] / totals["weight"]}
    rows = totals["rows"]
    if not rows:
        return metrics
    loss = totals["loss"] / rows
    error = totals["error"] / rows
    if objective == "Regression":
        return metrics | {"loss": loss, "rmse": math.sqrt(loss), "mae": error}
    return metrics | {"loss": loss, "accuracy": 1 - error}


def add_table(peers: ServerPeers, sites: Sites, task: Message, details: Details) -> Details:
    """Return the scores of the final model with a table, which the totals give only for two classes.

    task: the evaluation of that model. No masks cover its results. Sites of release 0.5 decline it.
    """
    has_validation = "loss" in details.metrics
    if details.scores or sites.masked or not has_validation:
        return details
    results = peers.ask_all(sites.sites, task, quorum=0).all()
    if not any(result.scores for result in results):
        return details
    totals = pooled_evaluation.add_up(results)
    table = pooled_evaluation.describe(totals, Thresholds(peers.operating_point), "curves")
    return replace(details, metrics={**table.metrics, **details.metrics}, scores=table.scores)


def _named(sums: Block) -> dict[str, float]:
    return {name: value_of(sums[at * DIGITS : (at + 1) * DIGITS]) for at, name in enumerate(TOTALS)}


def _are_totals(sums: Block, *, is_masked: bool) -> bool:
    sums = _clear_hidden(sums) if is_masked else sums
    totals = _named(sums)
    unsigned = (value for name, value in totals.items() if name != "label")
    return are_counts(sums) and totals["weight"] > 0 and min(unsigned) >= 0
