"""Whether a job would validate an earlier job's model on the rows that trained it.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .defects import Defect, explain, is_accepted
from .v1alpha1.job import JobSpec


def explain_seen_rows(spec: JobSpec, earlier: Mapping[str, Any]) -> str:
    """Return why a job must not take an earlier job's model, with the remedy; "" if it may.

    Sites that only evaluate score all their rows, whereas the others keep a test split.
    earlier: that job's spec, as in its resource.
    """
    if earlier["workflow"].get("rounds") == 0:
        return ""
    trained = {
        (site["name"], site.get("data"), site.get("dataVersion"), _squeeze(site.get("query")))
        for site in earlier["sites"]
        if not site.get("evaluateOnly")
    }
    defects = []
    for site in spec.sites:
        validates = site.evaluate_only or spec.workflow.only_evaluates
        if validates and (site.name, site.data, site.data_version, _squeeze(site.query)) in trained:
            cause = f"trained its model on the rows of {site.name}, so these cannot validate it"
            defects.append(Defect("TrainingRowsScored", cause, site.name))
    unaccepted = [defect for defect in defects if not is_accepted(spec.accept, defect)]
    return explain(unaccepted, spec.accept).message if unaccepted else ""


def _squeeze(query: str | None) -> str:
    return " ".join((query or "").split())
