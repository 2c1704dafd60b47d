"""The rosters for which a job's sites mask their updates, from `spec.privacy`.  PURE"""

from __future__ import annotations

from ...api import Privacy, Workflow
from ...api.config import Masking
from ...api.v1alpha1.privacy import collusion


def masking_of(privacy: Privacy, workflow: Workflow, sites: int) -> Masking | None:
    """Return the bounds of secure aggregation, None without it."""
    if not privacy.masks:
        return None
    found = collusion(privacy, workflow, sites)
    return Masking(threshold=found.threshold, least_sites=found.least_sites)
