"""The comparison of the sites' inputs; see `model.inputs`.  PURE"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from ...api.defects import Defect, is_accepted
from ...api.v1alpha1.defects import Acceptance
from ...model.inputs import Inputs, explain_difference


class SiteInputs:
    """The inputs that each site has stated last. stored: those of an earlier server. save: stores them."""

    def __init__(
        self, accept: Sequence[Acceptance], stored: Mapping[str, Inputs], save: Callable[[Mapping[str, Inputs]], None]
    ) -> None:
        self._accept = accept
        self._by_site = dict(stored)
        self._save = save

    def compare(self, site: str, inputs: Inputs) -> Defect | None:
        """Record a site's inputs; return a defect if they differ from another's, unless the job accepts one of the two."""
        if self._by_site.get(site) == inputs or is_accepted(self._accept, Defect("InputsDiffer", "", site)):
            return None
        is_new = not any(inputs.without_names() == other.without_names() for other in self._by_site.values())
        self._by_site[site] = inputs
        if is_new:  # one of many equal sites is enough
            self._save(self._by_site)
        return self._find_defect(site)

    def compare_stored(self) -> Defect | None:
        """Return the defect that an earlier server has found, if it was killed before it could fail the job."""
        return next(filter(None, map(self._find_defect, self._by_site)), None)

    def _find_defect(self, site: str) -> Defect | None:
        for other_site, other in self._by_site.items():
            if difference := explain_difference(site, self._by_site[site], other_site, other):
                return Defect("InputsDiffer", difference)  # nothing tells which of the two is wrong
        return None
