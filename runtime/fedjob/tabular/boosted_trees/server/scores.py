"""The totals of a model of boosted trees on the sites' rows, and the metrics that follow from them.  PURE"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ....api.v1alpha1.workflows.boosted_trees import Objective
from ....telemetry import scores
from ....telemetry.records import Details
from ....tensors.tree import Block
from ....workflows.peers import ServerPeers
from .. import growth
from ..ensemble import Ensemble
from ..exact_sums import DIGITS, value_of
from ..rows import TOTALS, totals_size
from ..tasks import LOSS, Request, Sites, are_counts

_NAMED = len(TOTALS) * DIGITS  # integers before the counts of scores


@dataclass(frozen=True)
class Totals:
    """A model's sums by site, see `Rows.totals`; with secure aggregation, their sum by "". scored: who sent metrics."""

    objective: Objective
    sums: Mapping[str, Block]
    scored: Sequence[str]

    def pooled(self) -> dict[str, float]:
        """Return the `TOTALS` of all sites."""
        return _named(sum(each[:_NAMED] for each in self.sums.values()))  # type: ignore[arg-type]  # not of no sites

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
            shape = [totals_size(model.objective, metrics=scoring)]
            sums |= sites.sums(LOSS, Request(metrics=scoring), model, shape, _are_totals, of=group)
    return Totals(model.objective, sums, scored)


def score(peers: ServerPeers, sites: Sites, totals: Totals) -> Details:
    """Return the metrics of each site that allows them, and of all sites' rows together if all do."""
    own = (
        {} if sites.masked else {site: _metrics(totals.objective, totals.sums[site]).metrics for site in totals.scored}
    )
    if withholding := [site for site, told in sites.present.items() if not told.metrics]:
        if len(withholding) < len(sites.present):
            names = ", ".join(withholding)
            peers.warn("ScoresIncomplete", f"the job has no pooled metrics, as {names} must withhold metrics")
        return Details(site_metrics=own)
    validating = [site for site, told in sites.present.items() if told.validates]
    first, *others = totals.sums.values()
    return replace(_metrics(totals.objective, sum(others, first), validating), site_metrics=own)


def _metrics(objective: Objective, sums: Block, sites: Sequence[str] = ()) -> Details:
    """Return the metrics and curves of some sums. sites: whose validation rows they are."""
    totals, counts = _named(sums), sums[_NAMED:]
    metrics, rows = {"train_loss": totals["train_loss"] / totals["weight"]}, totals["rows"]
    if not rows:
        return Details(metrics=metrics)
    metrics["loss"], error = totals["loss"] / rows, totals["error"] / rows
    if objective == "Regression":
        return Details(metrics=metrics | {"rmse": math.sqrt(metrics["loss"]), "mae": error})
    pooled, curves = scores.pooled(counts.reshape(scores.SHAPE), sites) if counts.size else ({}, None)
    return Details(metrics=pooled | metrics | {"accuracy": 1 - error}, curves=curves)


def _named(sums: Block) -> dict[str, float]:
    return {name: value_of(sums[at * DIGITS : (at + 1) * DIGITS]) for at, name in enumerate(TOTALS)}


def _are_totals(sums: Block) -> bool:
    totals = _named(sums)
    unsigned = (value for name, value in totals.items() if name != "label")
    return are_counts(sums) and totals["weight"] > 0 and min(unsigned) >= 0
