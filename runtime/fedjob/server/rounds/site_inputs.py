"""The comparison of the sites' inputs; see `model.inputs`.  PURE"""

from __future__ import annotations

from collections.abc import Sequence

from ...api.defects import Defect, is_accepted
from ...api.v1alpha1.defects import Acceptance
from ...model.inputs import Inputs, explain_difference


class SiteInputs:
    """The inputs that each site has stated last. Every result repeats them, so they need not outlive the process."""

    def __init__(self, accept: Sequence[Acceptance]) -> None:
        self._accept = accept
        self._by_site: dict[str, Inputs] = {}

    def compare(self, site: str, inputs: Inputs) -> Defect | None:
        """Record a site's inputs; return a defect if they differ from another's, unless the job accepts one of the two."""
        if self._by_site.get(site) == inputs or is_accepted(self._accept, Defect("InputsDiffer", "", site)):
            return None
        self._by_site[site] = inputs
        for other_site, other in self._by_site.items():
            if difference := explain_difference(site, inputs, other_site, other):
                return Defect("InputsDiffer", difference)  # nothing tells which of the two is wrong
        return None
