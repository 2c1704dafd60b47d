"""A look at the rows that are new to a job of boosted trees: it finds the bins, and compares the sites.  PURE

A site's process counts its values only until it has helped to grow a tree. So the bins are found in the first round, and
again when a job resumes with other rows. Trees stay valid, as their thresholds are values and not bins. A site that
arrives while the others are at work counts alone, and is compared with what the `Survey` has kept of them.
"""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

import numpy as np

from ....api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ....base.text.formatting import names_text
from ....telemetry.records import Difference
from ....tensors.tree import Block
from ....workflows.profiles import Profile
from .. import bin_fit, cuts, growth
from ..bin_fit import Span
from ..ensemble import Ensemble
from ..tasks import COUNT, HISTOGRAM, Request, Sites, are_counts
from . import differences
from .scores import ask_totals

log = logging.getLogger(__name__)
_KEPT_SITES = 8  # the largest, whose profiles are in each checkpoint
_REMEDY = "to find them again, resume the job with every site present"


@dataclass(frozen=True)
class Survey:
    """The rows from which the bins were found. Checkpoints of earlier releases have only the checksums.

    checksums: see `Sites`. spans: of each feature. profiles: of each feature, by site.
    """

    checksums: Mapping[str, int] = field(default_factory=dict)
    spans: tuple[Span, ...] = ()
    profiles: Mapping[str, tuple[Profile, ...]] = field(default_factory=dict)


@dataclass(frozen=True)
class Findings:
    """The result of a survey. differences: None if the sites were not compared. misfits: warnings about the bins.

    profiles: of each feature at the compared sites.
    """

    cuts: Block
    survey: Survey
    differences: Sequence[Difference] | None = None
    misfits: Sequence[str] = ()
    profiles: Mapping[str, Sequence[Profile]] = field(default_factory=dict)


def find_bins(sites: Sites, model: Ensemble, o: BoostedTreesOptions) -> Findings:
    """Return the bins of the present sites' rows, and how these sites differ."""
    names = list(sites.present)
    intervals = _count(sites, model, o.bins, names)
    found = cuts.cuts_of(intervals, o.bins)
    if sites.masked:
        return Findings(found, Survey())
    if len(model.sizes):
        log.info("found the bins again, from the rows of %s", names_text(names))
    profiles = differences.profiles_of(intervals, names)
    largest = sorted(names, key=lambda site: -sites.rows[site])[:_KEPT_SITES]
    checksums = {site: sites.checksums[site] for site in names}
    survey = Survey(checksums, tuple(map(bin_fit.span_of, intervals)), {site: profiles[site] for site in largest})
    return Findings(found, survey, _compare(sites, replace(model, cuts=found), profiles, o), profiles=profiles)


def check_bins(sites: Sites, model: Ensemble, survey: Survey, new: Sequence[str], o: BoostedTreesOptions) -> Findings:
    """Return how some sites differ from those of the survey, and in which features the model's bins do not suit them."""
    profiles = {site: own for site, own in survey.profiles.items() if site not in new}
    unchecked = [site for site in new if not sites.present[site].counts]
    misfits: dict[str, list[str]] = {}  # site -> features
    for site in (site for site in new if site not in unchecked):
        intervals = _count(sites, model, o.bins, [site])
        profiles |= differences.profiles_of(intervals, [site])
        features = zip(model.features, model.cuts, survey.spans or [None] * len(intervals), intervals, strict=True)
        if names := [repr(name) for name, bins, span, own in features if not bin_fit.fits(bins, span, own)]:
            misfits[site] = names
    warnings = []
    if misfits:
        what = f"the bins of {names_text(list(dict.fromkeys(chain(*misfits.values()))), 8)}"
        warnings.append(f"{what} were found without the rows of {names_text([*misfits], 8)}, and do not suit them")
    if unchecked:
        warnings.append(f"the bins were found without the rows of {names_text(unchecked, 8)}, and may not suit them")
    return Findings(
        model.cuts, survey, _compare(sites, model, profiles, o), [f"{each}; {_REMEDY}" for each in warnings], profiles
    )


def _count(sites: Sites, model: Ensemble, bins: int, of: Sequence[str]) -> list[cuts.Intervals]:
    def count(level: int, prefixes: Sequence[Sequence[int]]) -> Block:
        request = Request(level=level, prefixes=tuple(map(tuple, prefixes)))
        shape = sum(map(len, prefixes)), cuts.PARTS
        return np.stack(list(sites.sums(COUNT, request, model, shape, are_counts, of=of).values()))

    return cuts.find_intervals(count, len(model.features), bins)


def _compare(
    sites: Sites, model: Ensemble, profiles: Mapping[str, Sequence[Profile]], o: BoostedTreesOptions
) -> list[Difference] | None:
    """Return the differences in labels and features. The sums are those that the first tree needs anyway."""
    if len(profiles.keys() | sites.present.keys()) < 2:
        return None
    blank = Ensemble(model.objective, model.outputs, model.features, model.base, model.cuts)
    totals = ask_totals(sites, blank, metrics=True)
    request = Request(paths=tuple(map(growth.Path, range(o.outputs))), exponents=totals.exponents())
    sums = sites.sums(HISTOGRAM, request, blank, (o.outputs, len(model.features), o.bins + 1, 2), growth.is_histogram)
    units = np.ldexp(1.0, request.exponents)
    if o.objective == "Regression":
        labels = {}
        for site in totals.scored:
            own, gradient = totals.of(site), sums[site][0, 0, :, 0].sum() * units[0]
            means = float(gradient / own["weight"]), own["train_loss"] / own["weight"]
            labels[site] = differences.label_profile(sites.rows[site], model.base, *means)
        in_labels = differences.in_targets(labels)
        return in_labels + differences.in_features(model.features, profiles, {})
    predicted = model.base if o.objective == "Binary" else 1 / o.outputs
    classes = {
        site: differences.class_rows(own * units, predicted, o.class_weights, sites.rows[site])
        for site, own in sums.items()
        if own[..., 1].any()
    }
    in_labels = differences.in_classes(classes)
    return in_labels + differences.in_features(model.features, profiles, classes)
