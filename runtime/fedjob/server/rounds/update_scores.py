"""The defect of a script that would select the best global model by the scores of its own update."""

from __future__ import annotations

import math

from ...api.defects import Defect
from ...model.header import Header
from ...model.task_kinds import SCORES_UPDATE
from ...telemetry import scores
from ...telemetry.warnings import MODEL_NOT_LOADED


def find_defect(site: str, header: Header, metric: str) -> Defect | None:
    """Return the defect of a result, if it has one. metric: selects the best model; "" if the job keeps none."""
    if not metric or header.meta.get(SCORES_UPDATE) is not True:
        return None
    # A script that evaluates the global model only in some rounds may send a placeholder in the others.
    value = header.metrics.get(metric, 0.0)
    is_reported = math.isfinite(value) and value != 0
    is_pooled = bool(header.scores) and metric in scores.METRICS
    if not (is_reported or is_pooled):
        return None
    cause = f"the script evaluates only after training, so {metric} cannot select the best global model"
    return Defect(MODEL_NOT_LOADED, f"{site}: {cause}; evaluate the received model first", site)
