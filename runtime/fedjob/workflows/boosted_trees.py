"""Gradient-boosted trees: each round scores the model on all sites, and adds a tree for each output.

The first round also finds the base and the cuts. `boosting` has the arithmetic, `boosting_tasks` the messages.
"""

from __future__ import annotations

import contextlib
import difflib
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from typing import TypeVar

import numpy as np

from ..api.limits import HISTOGRAM_BYTES
from ..api.v1alpha1.workflows.boosted_trees import BoostedTrees, BoostedTreesOptions
from ..boosting import cuts, growth
from ..boosting.ensemble import Ensemble, read_ensemble
from ..boosting.exact_sums import DIGITS, value_of
from ..boosting.rows import TOTALS, totals_size
from ..errors import JobFailed
from ..telemetry import scores
from ..telemetry.records import Details
from ..tensors.tree import Block, Tree
from ..text.formatting import names_text, round_text
from .boosting_tasks import COUNT, HISTOGRAM, LOSS, BeginAgain, Request, Sites
from .peers import ServerPeers

T = TypeVar("T")
_SHOWN_FEATURES = 30
_LEAST_BASE = 1e-5  # XGBoost bounds the base of a classifier
_SPARE_STARTS = 8  # of a round, beyond one for each site that is lost


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. model: None before the first. checksums: see `Sites`."""

    round: int
    model: Tree | None = None
    checksums: Mapping[str, int] = field(default_factory=dict)


def start(_: object) -> State:
    """Return the state before the first round."""
    return State(0)


def server(peers: ServerPeers, s: State, w: BoostedTrees, *, masked: bool = False) -> Iterator[State]:
    """Yield a State after each round, and after the final model is scored."""
    model = read_ensemble(s.model) if s.model else None
    while s.round < w.rounds:
        sites = Sites(peers, s.round, len(peers.clients) if masked else w.quorum or 1, s.checksums, masked=masked)
        model = _until_whole(peers, s.round, partial(_boost, peers, sites, model, w.options))
        yield (s := State(s.round + 1, model.tensors(), sites.checksums))
    if s.round == w.rounds and model is not None:
        sites = Sites(peers, s.round, 0, s.checksums, masked=masked)  # it cannot fail the job
        _until_whole(peers, s.round, partial(_evaluate, peers, sites, model, len(peers.clients) if masked else 1))
        yield replace(s, round=s.round + 1)


def _until_whole(peers: ServerPeers, number: int, work: Callable[[], T]) -> T:
    """Return the result of a round in which all sums were over the same rows."""
    for _ in range(starts := len(peers.clients) + _SPARE_STARTS):
        with contextlib.suppress(BeginAgain):
            return work()
    raise JobFailed("DataChanged", f"{round_text(number)} began {starts} times, as sites changed their rows or keys")


def _boost(peers: ServerPeers, sites: Sites, model: Ensemble | None, o: BoostedTreesOptions) -> Ensemble:
    """Return the model with the trees of one more round."""
    sites.call_roll(model, final=False)
    features = _features(sites, model)
    model = model or _blank(sites, features, o)
    totals, details = _score(peers, sites, model)
    gradients = totals["residual" if o.objective == "Regression" else "weight"]
    exponents = growth.exponent_for(gradients), growth.exponent_for(totals["weight"])

    def histograms(paths: Sequence[growth.Path]) -> Block:
        request = Request(level=len(paths[0].branches), paths=tuple(paths), exponents=exponents)
        return sites.total(HISTOGRAM, request, model, (len(paths), len(features), o.bins + 1, 2), growth.is_histogram)

    grown = model.with_trees(growth.grow(histograms, model.cuts, exponents, o))
    peers.describe(details)
    if (grown.last_round().sizes == 1).all() and not len(model.sizes):
        why = "no split gains anything; check the labels, or lower minChildWeight or minSplitLoss"
        peers.warn("NoSplit", f"the first tree is a single leaf: {why}")
    return grown


def _evaluate(peers: ServerPeers, sites: Sites, model: Ensemble, least_sites: int) -> None:
    details = Details()
    sites.call_roll(model, final=True)
    if len(sites.present) >= least_sites:
        _features(sites, model)
        details = _score(peers, sites, model)[1]
    peers.describe(replace(details, importance=dict(islice(model.importance().items(), _SHOWN_FEATURES))))


def _features(sites: Sites, model: Ensemble | None) -> tuple[str, ...]:
    """Return the columns of the model, or else those of most sites. Raises JobFailed if a site has others."""
    names = {site: told.names for site, told in sites.present.items()}
    votes = Counter(map(frozenset, names.values()))
    first = max(names, key=lambda site: votes[frozenset(names[site])])
    features, origin = (model.features, "the model") if model else (names[first], first)
    for site, own in names.items():
        lacking, extra = sorted({*features} - {*own}), sorted({*own} - {*features})
        if lacking:
            near = difflib.get_close_matches(lacking[0].lower(), lowered := {name.lower(): name for name in extra}, 1)
            instead = f"; rename its {lowered[near[0]]!r} if that is the same" if near else ""
            raise JobFailed("ColumnsDiffer", f"{site} has no column {_listed(lacking)}, unlike {origin}{instead}")
        if extra:
            raise JobFailed("ColumnsDiffer", f"{site} has the column {_listed(extra)}, unlike {origin}; drop it")
    return features


def _listed(names: Sequence[str]) -> str:
    return repr(names[0]) + (f" (and {len(names) - 1} more)" if len(names) > 1 else "")


def _blank(sites: Sites, features: tuple[str, ...], o: BoostedTreesOptions) -> Ensemble:
    """Return a model without trees: the mean of the labels, and the cuts."""
    if (size := o.outputs * 2 ** (o.max_depth - 1) * len(features) * (o.bins + 1) * 16) > HISTOGRAM_BYTES.value:
        what = f"the histograms of a level may take {size} bytes, expected at most {HISTOGRAM_BYTES.value}"
        raise JobFailed("TooLarge", f"{what}; lower spec.workflow.options.maxDepth or bins, or use fewer columns")
    base = 0.5 if o.objective == "Binary" else 0.0
    model = Ensemble(o.objective, o.outputs, features, base, np.zeros((len(features), 0), np.float32))
    totals, _ = _totals(sites, model, metrics=False)
    if o.objective != "MultiClass":
        base = totals["label"] / totals["weight"]
    if o.objective == "Binary":
        if not 0 < base < 1:
            raise JobFailed("OneClass", f"every label at {', '.join(sites.present)} is {base:.0f}; both must occur")
        base = min(max(base, _LEAST_BASE), 1 - _LEAST_BASE)

    def count(level: int, prefixes: Sequence[Sequence[int]]) -> Block:
        request = Request(level=level, prefixes=tuple(map(tuple, prefixes)))
        return sites.total(COUNT, request, model, (sum(map(len, prefixes)), cuts.PARTS), _are_counts)[None]

    intervals = cuts.find_intervals(count, len(features), o.bins)
    return replace(model, base=float(np.float32(base)), cuts=cuts.cuts_of(intervals, o.bins))


def _totals(sites: Sites, model: Ensemble, *, metrics: bool) -> tuple[dict[str, float], Block]:
    """Return the `TOTALS` of all sites, and their counts of scores."""

    def named(found: Block) -> dict[str, float]:
        return {name: value_of(found[at * DIGITS : (at + 1) * DIGITS]) for at, name in enumerate(TOTALS)}

    def is_valid(found: Block) -> bool:
        unsigned = (value for name, value in named(found).items() if name != "label")
        return _are_counts(found) and named(found)["weight"] > 0 and min(unsigned) >= 0

    shape = [totals_size(model.objective, metrics=metrics)]
    found = sites.total(LOSS, Request(metrics=metrics), model, shape, is_valid)
    return named(found), found[len(TOTALS) * DIGITS :]


def _are_counts(found: Block) -> bool:
    return bool(((found >= 0) & (found < 1 << 40)).all())


def _score(peers: ServerPeers, sites: Sites, model: Ensemble) -> tuple[dict[str, float], Details]:
    """Return the totals of a model, and its metrics on the rows of all sites together."""
    withholding = [site for site, told in sites.present.items() if not told.metrics]
    totals, counts = _totals(sites, model, metrics=not withholding)
    if withholding:  # under masks, a sum over the others could be that of one site
        if len(withholding) < len(sites.present):
            peers.warn("MetricsWithheld", f"the job has no metrics, as {', '.join(withholding)} must withhold them")
        return totals, Details()
    metrics, rows = {"train_loss": totals["train_loss"] / totals["weight"]}, totals["rows"]
    if not rows:
        return totals, Details(metrics=metrics)
    scored = [site for site, told in sites.present.items() if told.validates]
    if lacking := sorted(sites.present.keys() - scored):
        peers.warn(
            "NoValidationRows", f"only train_loss includes {names_text(lacking)}; pass validation= at every site"
        )
    metrics["loss"], error = totals["loss"] / rows, totals["error"] / rows
    if model.objective == "Regression":
        return totals, Details(metrics=metrics | {"rmse": math.sqrt(metrics["loss"]), "mae": error})
    pooled, curves = scores.pooled(counts.reshape(scores.SHAPE), scored) if counts.size else ({}, None)
    return totals, Details(metrics=pooled | metrics | {"accuracy": 1 - error}, curves=curves)
