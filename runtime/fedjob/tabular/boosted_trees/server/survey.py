"""A look at the rows that are new to a job of boosted trees: it finds the bins, and compares the sites.  PURE

A site's process counts its values only until it has helped to grow a tree. So the bins are found in the first round, and
again when a job resumes with other rows. Trees stay valid, as their thresholds are values and not bins. A site that
arrives while the others are at work counts alone, and is compared with what the `Survey` has kept of them.
"""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from ....api.defects import Defect
from ....api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ....base.text.formatting import names_text
from ....telemetry.records import Difference
from ....tensors.tree import Block
from ....workflows.profiles import Profile
from .. import bin_fit, cuts, growth
from ..bin_fit import Span
from ..ensemble import Ensemble
from ..tasks import COUNT, Request, Sites, are_counts
from . import differences, distortion
from .scores import ask_totals

log = logging.getLogger(__name__)
_KEPT_SITES = 8  # the largest, whose profiles are in each checkpoint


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
    """The result of a survey. differences: None if the sites were not compared. misfits: the defects of the bins.

    profiles: of each feature at the compared sites.
    """

    cuts: Block
    survey: Survey
    differences: Sequence[Difference] | None = None
    misfits: Sequence[Defect] = ()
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
    misfits = []
    for site in (site for site in new if site not in unchecked):
        intervals = _count(sites, model, o.bins, [site])
        profiles |= differences.profiles_of(intervals, [site])
        features = zip(model.features, model.cuts, survey.spans or [None] * len(intervals), intervals, strict=True)
        if names := [name for name, bins, span, own in features if not bin_fit.fits(bins, span, own)]:
            what = f"the bins of {names_text([repr(name) for name in names], 8)} were found without the rows of {site}"
            misfits.append(Defect("BinsDoNotFit", f"{what}, and cannot tell its values apart", site, tuple(names)))
    if unchecked:
        log.info("the bins were found without the rows of %s", names_text(unchecked))
    return Findings(model.cuts, survey, _compare(sites, model, profiles, o), misfits, profiles)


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
    exponents = totals.exponents()
    sums = sites.collect_histograms(blank, [growth.Path(output) for output in range(o.outputs)], exponents)
    units = np.ldexp(1.0, exponents)
    columns = differences.by_feature(model.features, profiles)
    if o.objective == "Regression":
        labels = {}
        relations = {}
        for site in totals.scored:
            own, gradient = totals.of(site), sums[site][0, 0, :, 0].sum() * units[0]
            means = float(gradient / own["weight"]), own["train_loss"] / own["weight"]
            labels[site] = differences.label_profile(sites.rows[site], model.base, *means)
            gradients, weights = np.moveaxis(sums[site] * units, -1, 0)
            deviations = np.array([labels[site].deviation])
            relations[site] = distortion.relate(sites.rows[site], weights[0], -gradients, deviations)
        in_features = distortion.judge_features(differences.in_features(columns, {}), columns, relations)
        sound = distortion.select_sound(columns, in_features)
        return distortion.judge_labels(differences.in_targets(labels), sound, relations) + in_features
    predicted = model.base if o.objective == "Binary" else 1 / o.outputs
    classes = {
        site: differences.class_rows(own * units, predicted, o.class_weights, sites.rows[site])
        for site, own in sums.items()
        if own[..., 1].any()
    }
    relations = {site: distortion.relate_classes(own) for site, own in classes.items()}
    in_features = distortion.judge_features(differences.in_features(columns, classes), columns, relations)
    sound = distortion.select_sound(columns, in_features)
    return distortion.judge_reversals(differences.in_classes(classes), sound) + in_features
