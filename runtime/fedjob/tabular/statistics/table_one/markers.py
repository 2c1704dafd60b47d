"""Categories that a site has read as missing values, such as "N/A" or "None".  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from ....api.defects import Defect
from ....api.v1alpha1.workflows.statistics import StatisticsOptions
from . import pooling
from .answer import Answer

# The markers of missing values in fedjob.read_table or pandas.read_csv that are also used as labels.
_MARKERS: Final = frozenset({"NA", "N/A", "n/a", "None", "NULL", "null", "?"})
_BEYOND_CHANCE: Final = 15  # expected rows of a category; none at all then has a probability below 1e-6


def find_lost_categories(options: StatisticsOptions, answers: Mapping[str, Answer]) -> Iterator[Defect]:
    """Yield a defect for each site that has missing values in place of such a category.

    answers: by site, or under masks the pooled one by "".
    """
    for at, feature in enumerate(options.features):
        samples = {site: pooling.select(own, at, None) for site, own in answers.items()}
        for position, category in enumerate(feature.categories or ()):
            if category not in _MARKERS:
                continue
            for site in _find_losing_sites(samples, position, options.min_count):
                what = f"{feature.name!r} has missing values but no {category!r} at {site or 'any site'}"
                remedy = f"pass not_missing=[{category!r}] to read_table, or keep_default_na=False to pandas"
                yield Defect("SitesDiffer", f"{what}; {remedy}", site, (feature.name,))


def _find_losing_sites(samples: Mapping[str, pooling.Sample], position: int, min_count: int) -> Iterator[str]:
    """Yield the sites that lack a category which no site has, or which they should have by the others' shares."""
    counts = {site: own.count_category(position) for site, own in samples.items()}
    least_share = min((count / samples[site].rows for site, (count, _) in counts.items() if count), default=None)
    for site, sample in samples.items():
        missing = sample.rows - sample.count
        if counts[site] != (0, False) or not sample.count or missing < min_count:
            continue
        if least_share is None or _BEYOND_CHANCE <= least_share * sample.rows <= 2 * missing:
            yield site
