"""Categories that a site has probably read as missing values, such as "N/A" or "None".  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from ....api.v1alpha1.workflows.statistics import StatisticsOptions
from ....base.text.formatting import names_text
from . import pooling
from .answer import Answer

# The markers of missing values in fedjob.read_table or pandas.read_csv that are also used as labels.
_MARKERS: Final = frozenset({"NA", "N/A", "n/a", "None", "NULL", "null", "?"})


def describe_lost_categories(options: StatisticsOptions, answers: Mapping[str, Answer]) -> Iterator[str]:
    """Yield a warning for each such category that does not occur at some sites where values are missing."""
    for at, feature in enumerate(options.features):
        for position, category in enumerate(feature.categories or ()):
            if category not in _MARKERS:
                continue
            sites = [site for site, own in answers.items() if _seems_lost(pooling.select(own, at, None), position)]
            if sites:
                what = f"{feature.name!r} has missing values but no {category!r} at {names_text(sites)}"
                remedy = f"pass not_missing=[{category!r}] to read_table, or keep_default_na=False to pandas"
                yield f"{what}; if that category was read as missing, {remedy}"


def _seems_lost(sample: pooling.Sample, position: int) -> bool:
    count, is_bound = sample.count_category(position)
    return count == 0 and not is_bound and 0 < sample.count < sample.rows
