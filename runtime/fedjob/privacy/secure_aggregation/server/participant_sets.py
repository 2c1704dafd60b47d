"""Secure sums with different sites or weights, from which a server can solve for one site's update.  PURE

So et al.: Securing Secure Aggregation: Mitigating Multi-Round Privacy Leakage in Federated Learning, arXiv 2106.03328.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

from ....api import JobSpec
from ....base.text.formatting import names_text
from ....workflows.sampling import sample

REASON = "ParticipantsChanged"
_SAME_WEIGHT = 1e-9  # relative; only rounding, because converged updates reveal a site at any difference
_RISK = (
    "so the server and the sites may infer a single site's update by subtracting the secure sums of different rounds"
)


class ParticipantSets:
    """Finds the first round whose sites, or their weights, differ from those of the first round.

    change: that round and how it differs, in words; "" while there is none. remedy: how to avoid such a change.
    """

    def __init__(self) -> None:
        self._first: frozenset[str] | None = None
        self._first_weights: Mapping[str, float] = {}
        self.change = self.remedy = ""

    def add(self, number: int, sites: Iterable[str], weights: Mapping[str, float]) -> None:
        """Follow a training round. sites: whose updates its sum has. weights: their shares in it, if known."""
        present = frozenset(sites)
        if self._first is None:
            self._first, self._first_weights = present, weights
        if self.change:
            return
        if present != self._first:
            difference = _describe_difference(self._first, present)
            self.change = f"round {number + 1} has different sites than earlier rounds ({difference})"
            self.remedy = "keep the same sites and set spec.workflow.quorum to their number"
        elif _weights_differ(self._first_weights, weights):
            self.change = f"round {number + 1} weights the sites differently than earlier rounds"
            self.remedy = "send the same num_examples in every round"


def _describe_difference(first: frozenset[str], present: frozenset[str]) -> str:
    differences = []
    if absent := first - present:
        differences.append(f"without {names_text(sorted(absent))}")
    if added := present - first:
        differences.append(f"with {names_text(sorted(added))}")
    return "; ".join(differences)


def _weights_differ(first: Mapping[str, float], present: Mapping[str, float]) -> bool:
    both = first.keys() & present.keys()
    return any(not math.isclose(first[site], present[site], rel_tol=_SAME_WEIGHT) for site in both)


def subtraction_warning(spec: JobSpec, sets: ParticipantSets) -> str:
    """Return the warning for a job that relies on masks alone and whose rounds differ in this way; else ""."""
    if not spec.privacy.masks or spec.privacy.differential is not None:
        return ""
    if _samples_differ(spec):  # known before the first round, while the job can still be stopped
        cause = "spec.workflow.clientsPerRound samples different sites in different rounds"
        return f"{cause}, {_RISK}; use spec.privacy.differential, or train all sites in every round"
    if sets.change:
        return f"{sets.change}, {_RISK}; use spec.privacy.differential, or {sets.remedy}"
    return ""


def _samples_differ(spec: JobSpec) -> bool:
    workflow, sites = spec.workflow, [site.name for site in spec.training_sites]
    if not 0 < workflow.clients_per_round < len(sites):
        return False
    samples = (sample(sites, workflow.clients_per_round, workflow.seed, number) for number in range(workflow.rounds))
    first = next(samples)
    return any(later != first for later in samples)
