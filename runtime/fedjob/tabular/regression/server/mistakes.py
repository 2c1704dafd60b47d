"""The mistakes that sites find in their own columns: markers for missing values, and under masks other units.  PURE"""

from __future__ import annotations

from collections.abc import Collection
from itertools import compress

import numpy as np

from ....api.defects import Defect
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....telemetry.records import Difference
from ....workflows.difference_rules import PLACEHOLDER
from ... import own_comparison
from ...placeholders import describe_markers
from ...sums.cohort import Cohort
from ..tasks import Request
from .differences import Findings
from .sample import Sample


def ask_for_mistakes(
    cohort: Cohort, sample: Sample, findings: Findings, options: RegressionOptions
) -> tuple[list[Defect], Findings]:
    """Return the defects that the sites report, and the findings that they do not refute.

    Raises BeginAgain and JobFailed.
    """
    names = [*sample.terms, *options.further_columns.values()]
    request = Request(subject="Mistakes", moments=_list_moments(sample) if cohort.masked else ())
    rows = 1 + own_comparison.VOTES if cohort.masked else 2
    sums = cohort.add_up(request.encode(), rows * len(names), by_site=True)
    if cohort.masked:
        total = sums.total.reshape(rows, len(names))
        return own_comparison.describe_verdicts(names, total[0], total[1:]), findings

    defects = []
    suspects: set[tuple[str, str]] = set()
    for site, own in sums.by_site.items():
        markers, are_suspect = np.split(own, 2)
        defects += describe_markers(names, markers, site)
        suspects.update((site, name) for name in compress(names, are_suspect))
    differences = [each for each in findings.differences if not _is_refuted(each, suspects)]
    return defects, findings._replace(differences=differences)


def _is_refuted(difference: Difference, suspects: Collection[tuple[str, str]]) -> bool:
    """Return whether the moments merely resemble those of a mixture with a marker, which none of the sites has."""
    is_guess = difference.kind == PLACEHOLDER and not difference.distorts
    return is_guess and not any((site, difference.column) in suspects for site in difference.sites)


def _list_moments(sample: Sample) -> tuple[own_comparison.Pooled, ...]:
    rows = round(sample.survey.rows)
    shifts, covariance = sample.survey.compute_moments()
    means = sample.centres + shifts
    squares = rows * covariance.diagonal()
    return tuple((rows, *own) for own in zip(means.tolist(), squares.tolist(), strict=True))
