"""Gradient-boosted trees: each round scores the model on all sites, and adds a tree for each output.

The first round also finds the base, and `survey` the cuts. The parent package has the arithmetic and the tasks.
"""

from __future__ import annotations

import difflib
import json
import logging
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice

import numpy as np

from ....api.defects import Defect
from ....api.limits import HISTOGRAM_BYTES
from ....api.v1alpha1.workflows.boosted_trees import BoostedTrees, BoostedTreesOptions
from ....errors import JobFailed
from ....model.task_kinds import EVALUATE, table
from ....telemetry.records import Comparison, Details, from_json, to_json
from ....tensors.tree import Tree
from ....workflows import site_differences
from ....workflows.encodings import bytes_in, opaque
from ....workflows.evaluation import only_evaluation
from ....workflows.peers import Evaluate, ServerPeers
from ...comparison import add_coverage, find_copies
from .. import growth, tasks
from ..ensemble import Ensemble, read_ensemble
from ..tasks import Sites, is_redivided
from .differences import by_feature
from .scores import add_table, ask_totals, score
from .survey import Findings, Survey, check_bins, find_bins

log = logging.getLogger(__name__)
TASK_KINDS = table(*tasks.TASK_KINDS.values(), EVALUATE)
_SHOWN_FEATURES = 30
_LEAST_BASE = 1e-5  # XGBoost bounds the base of a classifier


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. model: None before the first. checksums: see `Sites`.

    survey: a `Survey` as JSON, in a file that is written once; None before the first round.
    binned: its checksums. exponents: of the last trees' units. splits: see `Sites`, as last seen.
    compact: see `Sites`. A job never turns it on later, as its journal and the sites' records of masks have full sums.
    """

    round: int
    model: Tree | None = None
    checksums: Mapping[str, int] = field(default_factory=dict)
    survey: Tree | None = None
    binned: Mapping[str, int] = field(default_factory=dict)
    exponents: Sequence[int] = ()
    splits: Mapping[str, str] = field(default_factory=dict)
    compact: bool = False


def start(model: Tree | None) -> State:
    """Return the state before the first round. model: that of a job of 0 rounds. Raises JobFailed unless it has trees."""
    if model is None:
        return State(0, compact=True)
    try:
        return State(0, read_ensemble(model).tensors())
    except ValueError as e:
        remedy = "name the model.safetensors of a BoostedTrees job"
        raise JobFailed("InitialModelInvalid", f"spec.model.initial: {e}; {remedy}") from None


def server(peers: ServerPeers, s: State, w: BoostedTrees, *, masked: bool = False) -> Iterator[State]:
    """Yield a State after each round, and after the final model is scored."""
    if w.only_evaluates:
        yield from only_evaluation(peers, s, w)
        return
    model = read_ensemble(s.model) if s.model else None
    while s.round < w.rounds:
        quorum = len(peers.clients) if masked else w.quorum or 1
        sites = Sites(peers, s.round, quorum, s.checksums, masked=masked, compact=s.compact)
        model, s = sites.repeat_until_whole(partial(_boost, peers, sites, s, model, w))
        yield s
    if s.round == w.rounds and model is not None:
        sites = Sites(peers, s.round, 0, s.checksums, masked=masked, compact=s.compact)  # no absence can fail the job
        sites.repeat_until_whole(partial(_evaluate, peers, sites, s, model, len(peers.clients) if masked else 1))
        yield replace(s, round=s.round + 1)


def _boost(
    peers: ServerPeers, sites: Sites, s: State, model: Ensemble | None, w: BoostedTrees
) -> tuple[Ensemble, State]:
    """Return the model with the trees of one more round, and the state after it."""
    o = w.options
    sites.call_roll(model, final=False, exponents=s.exponents)
    features = _features(sites, model)
    _check_splits(peers, sites, s)
    findings: Findings | None
    if model is None:
        blank = _blank(sites, features, o)
        findings = find_bins(sites, blank, o)
        model = replace(blank, cuts=findings.cuts)
        totals = ask_totals(sites, model, metrics=True)
    else:
        totals = ask_totals(sites, model, metrics=True)  # which shows whose rows are new
        findings = _survey_new_rows(peers, sites, s, model, o)
        model = replace(model, cuts=findings.cuts) if findings else model
    changed = [site for site, checksum in s.checksums.items() if sites.checksums[site] != checksum]
    details = replace(score(peers, sites, totals), changed_rows=tuple(sorted(changed)))
    comparison = _publish(peers, sites, findings, features) if findings else None
    grown = _grow(sites, model, totals.exponents(), o)
    _check_growth(grown, is_last=s.round + 1 == w.rounds)
    peers.describe(replace(details, comparison=comparison))
    if findings:
        s = replace(s, survey=opaque(json.dumps(to_json(findings.survey)).encode()), binned=findings.survey.checksums)
    exponents = list(totals.exponents())
    splits = {**s.splits, **sites.splits}
    return grown, State(
        s.round + 1, grown.tensors(), sites.checksums, s.survey, s.binned, exponents, splits, sites.compact
    )


def _check_splits(peers: ServerPeers, sites: Sites, s: State) -> None:
    """Raise JobFailed if a site validates on rows from which earlier trees were grown."""
    redivided = [site for site, split in sites.splits.items() if is_redivided(s.splits.get(site, split), split)]
    what = "has divided the same rows differently than before, so it would validate trees on their training rows"
    peers.require_accepted(*(Defect("SplitChanged", f"{site} {what}", site) for site in redivided))


def _check_growth(model: Ensemble, *, is_last: bool) -> None:
    """Raise JobFailed if the model will ignore its features. Only several classes start from another base than the best."""
    if (model.sizes == 1).all() and (is_last or model.objective != "MultiClass"):
        remedy = "check the features and labels, or lower spec.workflow.options.minChildWeight or minSplitLoss"
        raise JobFailed("NoSplit", f"no split gains anything, so the model would predict a constant; {remedy}")


def _survey_new_rows(
    peers: ServerPeers, sites: Sites, s: State, model: Ensemble, o: BoostedTreesOptions
) -> Findings | None:
    """Find the bins again if they lack some rows and every site allows it; else check them against new rows."""
    if sites.masked:  # sites and rows cannot change
        return None
    unbinned = [site for site in sites.present if sites.checksums[site] != s.binned.get(site)]
    away = (s.checksums.keys() & peers.clients) - sites.present.keys()  # these may insist on the cuts that they have
    if unbinned and not away and all(told.counts for told in sites.present.values()):
        return find_bins(sites, model, o)
    if new := [site for site in unbinned if sites.checksums[site] != s.checksums.get(site)]:
        assert s.survey is not None
        survey = json.loads(bytes_in(s.survey))
        return check_bins(sites, model, from_json(Survey, {**survey, "checksums": s.binned}), new, o)
    return None


def _grow(sites: Sites, model: Ensemble, exponents: tuple[int, int], o: BoostedTreesOptions) -> Ensemble:
    histograms = partial(sites.add_histograms, model, exponents=exponents)
    return model.with_trees(growth.grow(histograms, model.cuts, exponents, o))


def _publish(peers: ServerPeers, sites: Sites, findings: Findings, features: Sequence[str]) -> Comparison | None:
    """Return the record of a survey. Raises JobFailed if it has found a defect."""
    if sites.masked:
        log.info(site_differences.MASKED)
        return Comparison(skipped=site_differences.MASKED)
    if findings.differences is None:
        peers.require_accepted(*findings.misfits)
        return None
    copies = find_copies({site: sites.checksums[site] for site in sites.present})
    comparison = site_differences.publish(peers, [*copies, *findings.differences])
    peers.require_accepted(*findings.misfits)  # second, because another unit also misses the bins
    return add_coverage(comparison, by_feature(features, findings.profiles), sites.sites)


def _evaluate(peers: ServerPeers, sites: Sites, s: State, model: Ensemble, least_sites: int) -> None:
    details = Details()
    sites.call_roll(model, final=True)
    if len(sites.present) >= least_sites:
        _features(sites, model)
        _check_splits(peers, sites, s)
        details = score(peers, sites, ask_totals(sites, model, metrics=True))
        details = add_table(peers, sites, Evaluate(round=s.round, params=model.tensors()), details)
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
    """Return a model without trees and cuts: the mean of the labels."""
    if (size := o.outputs * 2 ** (o.max_depth - 1) * len(features) * (o.bins + 1) * 16) > HISTOGRAM_BYTES.value:
        what = f"the histograms of a level may take {size} bytes, expected at most {HISTOGRAM_BYTES.value}"
        raise JobFailed("TooLarge", f"{what}; lower spec.workflow.options.maxDepth or bins, or use fewer columns")
    base = 0.5 if o.objective == "Binary" else 0.0
    model = Ensemble(o.objective, o.outputs, features, base, np.zeros((len(features), 0), np.float32))
    totals = ask_totals(sites, model, metrics=False).pooled()
    if o.objective != "MultiClass":
        base = totals["label"] / totals["weight"]
    if o.objective == "Binary":
        if not 0 < base < 1:
            raise JobFailed("OneClass", f"every label at {', '.join(sites.present)} is {base:.0f}; both must occur")
        base = min(max(base, _LEAST_BASE), 1 - _LEAST_BASE)
    return replace(model, base=float(np.float32(base)))
