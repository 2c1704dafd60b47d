"""Columns whose missing values make a regression omit the patients with an event, or those without one.  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import numpy as np

from ....api.defects import Defect
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....tensors.tree import Block

_FEWEST_ROWS: Final = 10  # so that chance explains no defect
_USUAL_SHARE: Final = 0.5  # of one outcome's rows have a value
_STRAY_RATIO: Final = 0.05  # of the other outcome's share to that
_STRAY_RATIO_OF_TIMES: Final = 0.25
_ONLY_EVENTS: Final = "{!r} has values almost only for patients with an event, so the others are left out"
_NO_EVENTS: Final = "{!r} has values almost only for patients without an event, so the events are left out"


def find_missing_by_outcome(columns: Mapping[str, Block], options: RegressionOptions) -> Iterator[Defect]:
    """Yield a defect for each such column. columns: all that the model reads, with NaN where a value is missing."""
    outcome = columns[options.outcome]
    if _is_missing_instead_of_zero(outcome, options):
        yield _describe(_ONLY_EVENTS, options.outcome)

    has_event, has_none = outcome == 1, outcome == 0
    if not options.has_binary_outcome or min(has_event.sum(), has_none.sum()) < _FEWEST_ROWS:
        return
    for name, values in columns.items():
        is_time = name == options.time
        is_present = values > 0 if is_time else ~np.isnan(values)  # with a time of 0, a patient is never at risk
        rare, usual = sorted((is_present[has_event], is_present[has_none]), key=np.mean)

        # A case-control study measures a predictor in all cases and a sample of the others, which keeps odds ratios.
        is_sampled = options.family == "Logistic" and rare.sum() >= _FEWEST_ROWS
        stray_ratio = _STRAY_RATIO_OF_TIMES if is_time else _STRAY_RATIO
        if usual.mean() >= _USUAL_SHARE and rare.mean() <= stray_ratio * usual.mean() and not is_sampled:
            keeps_events = is_present[has_event].mean() == usual.mean()
            yield _describe(_ONLY_EVENTS if keeps_events else _NO_EVENTS, name)


def _is_missing_instead_of_zero(outcome: Block, options: RegressionOptions) -> bool:
    """Return whether an outcome is empty for the patients without an event, as after a LEFT JOIN."""
    missing, ones = np.isnan(outcome).sum(), (outcome == 1).sum()
    if (outcome == 0).any() or min(missing, ones) < _FEWEST_ROWS:
        return False
    if options.family == "Poisson":  # some counts start at 1, such as days in hospital, but few of those are missing
        return bool(missing >= ones / 2 and ones >= (outcome == 2).sum())
    return options.has_binary_outcome


def _describe(text: str, name: str) -> Defect:
    return Defect("MissingByOutcome", text.format(name), names=(name,))
