"""The δ of differential privacy, measured against the number of records at a job's sites.  PURE

A mechanism that publishes each record with probability δ satisfies (0, δ)-differential privacy, so δ must be well below
1 / n for n records.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..api import FederatedJob, JobSpec
from ..api.defects import Defect, explain, is_accepted
from .empty_fields import problem_at, value_at
from .errors import Problem, Spot
from .schema import FieldPath

_DELTA = ("spec", "privacy", "differential", "delta")
_LARGEST_DEFAULT = 1e-5
_SMALLEST = 1e-12  # that the field allows


def choose_default(spec: JobSpec) -> float | None:
    """Return min(10⁻⁵, 1 / (10 n)) for the n records of the largest site; None unless the unit is Record."""
    asked = spec.privacy.differential
    if asked is None or asked.unit != "Record":
        return None
    records = max(site.examples or 1 for site in spec.training_sites)
    return max(min(_LARGEST_DEFAULT, 1 / (10 * records)), _SMALLEST)


def keep_reported(document: dict[str, Any], status: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the document of a job on a cluster with the δ that its server has reported, unless it sets one.

    The default would change when the largest site joins or leaves, and with it the noise of all others.
    """
    asked = value_at(document, _DELTA[:-1])
    reported = value_at(status, ("progress", "privacy", "delta"))
    if not isinstance(asked, dict) or "delta" in asked or reported is None:
        return document
    spec = document["spec"]
    privacy = {**spec["privacy"], "differential": {**asked, "delta": float(reported)}}
    return {**document, "spec": {**spec, "privacy": privacy}}


def keep_earlier(job: FederatedJob, earlier: FederatedJob) -> FederatedJob:
    """Return a local job with the δ of its previous attempt, unless it sets one. See `keep_reported`."""
    asked = job.spec.privacy.differential
    before = earlier.spec.privacy.differential
    if asked is None or before is None or "delta" in asked.model_fields_set:
        return job
    kept = asked.model_copy(update={"delta": before.delta})
    privacy = job.spec.privacy.model_copy(update={"differential": kept})
    return job.model_copy(update={"spec": job.spec.model_copy(update={"privacy": privacy})})


def find_large_deltas(spec: JobSpec) -> list[Defect]:
    """Return a defect for each site at which δ allows publishing a whole record, accepted or not."""
    asked = spec.privacy.differential
    if asked is None or asked.unit != "Record":
        return []
    found = []
    for site in spec.training_sites:
        if site.examples and asked.delta >= 1 / site.examples:
            cause = f"delta is {asked.delta:g}, which allows publishing one of the {site.examples:,} records"
            found.append(Defect("DeltaTooLarge", f"{cause} of {site.name}", site.name))
    return found


def find_problem(spec: JobSpec, spots: Mapping[FieldPath, Spot]) -> Problem | None:
    """Return the problem of a job whose δ is too large for a site at which it does not accept that; else None."""
    unaccepted = [defect for defect in find_large_deltas(spec) if not is_accepted(spec.accept, defect)]
    if not unaccepted:
        return None
    failure = explain(unaccepted, spec.accept)
    return problem_at(f"{failure.reason}: {failure.message}", _DELTA, spots)
