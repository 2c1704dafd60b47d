"""Secure sums with different sites or weights, from which a server can solve for one site's update.  PURE

So et al.: Securing Secure Aggregation: Mitigating Multi-Round Privacy Leakage in Federated Learning, arXiv 2106.03328.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from ....api import JobSpec
from ....api.defects import Defect
from ....base.text.formatting import names_text
from ....workflows.sampling import sample

REASON = "ParticipantsChanged"
_SAME_WEIGHT = 1e-9  # relative; only rounding, because converged updates reveal a site at any difference
_RISK = (
    "so the server and the sites may infer a single site's update by subtracting the secure sums of different rounds"
)


class ParticipantSets:
    """Finds the first round whose sites differ from those of the first round.

    change: that round and how it differs, in words; "" while there is none.
    """

    def __init__(self) -> None:
        self._first: frozenset[str] | None = None
        self.change = ""

    def add(self, number: int, sites: Iterable[str]) -> None:
        """Follow a training round. sites: whose updates its sum has."""
        present = frozenset(sites)
        if self._first is None:
            self._first = present
        if present != self._first and not self.change:
            difference = _describe_difference(self._first, present)
            self.change = f"round {number + 1} has different sites than earlier rounds ({difference})"


def _describe_difference(first: frozenset[str], present: frozenset[str]) -> str:
    differences = []
    if absent := first - present:
        differences.append(f"without {names_text(sorted(absent))}")
    if added := present - first:
        differences.append(f"with {names_text(sorted(added))}")
    return "; ".join(differences)


def find_changed_weighting(number: int, first: Mapping[str, float], present: Mapping[str, float]) -> list[Defect]:
    """Return a defect if a round gives the sites of the first round other shares of its sum."""
    if first.keys() != present.keys():
        return []
    changed = [site for site in present if not math.isclose(first[site], present[site], rel_tol=_SAME_WEIGHT)]
    if not changed:
        return []
    site = max(changed, key=lambda site: abs(present[site] - first[site]))
    cause = f"round {number + 1} would give {site} {present[site]:.2%} of the weight instead of {first[site]:.2%}"
    return [Defect("WeightingChanged", f"{cause}, {_RISK}")]


def subtraction_warning(spec: JobSpec, sets: ParticipantSets) -> str:
    """Return the warning for a job that relies on masks alone and whose rounds differ in this way; else ""."""
    if not spec.privacy.masks or spec.privacy.differential is not None:
        return ""
    if _samples_differ(spec):  # known before the first round, while the job can still be stopped
        cause = "spec.workflow.clientsPerRound samples different sites in different rounds"
        return f"{cause}, {_RISK}; use spec.privacy.differential, or train all sites in every round"
    if sets.change:
        remedy = "use spec.privacy.differential, or keep the same sites and set spec.workflow.quorum to their number"
        return f"{sets.change}, {_RISK}; {remedy}"
    return ""


def _samples_differ(spec: JobSpec) -> bool:
    workflow, sites = spec.workflow, [site.name for site in spec.training_sites]
    if not 0 < workflow.clients_per_round < len(sites):
        return False
    samples = (sample(sites, workflow.clients_per_round, workflow.seed, number) for number in range(workflow.rounds))
    first = next(samples)
    return any(later != first for later in samples)
