"""Secure sums over different sets of sites, from which a server can solve for one site's update.  PURE

So et al.: Securing Secure Aggregation: Mitigating Multi-Round Privacy Leakage in Federated Learning, arXiv 2106.03328.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..api import JobSpec
from ..text.formatting import names_text
from ..workflows.sampling import sample

REASON = "ParticipantsChanged"
_RISK = (
    "so the server and the sites may infer a single site's update by subtracting the secure sums of different rounds"
)


class ParticipantSets:
    """Finds the first round whose sites differ from those of the first round.

    change: that round and the sites in which it differs, in words; "" while all rounds have had the same sites.
    """

    def __init__(self) -> None:
        self._first: frozenset[str] | None = None
        self.change = ""

    def add(self, number: int, sites: Iterable[str]) -> None:
        """Follow a training round. sites: whose updates its sum has."""
        present = frozenset(sites)
        if self._first is None:
            self._first = present
        if self.change or present == self._first:
            return
        differences = []
        if absent := self._first - present:
            differences.append(f"without {names_text(sorted(absent))}")
        if added := present - self._first:
            differences.append(f"with {names_text(sorted(added))}")
        self.change = f"round {number + 1} has different sites than earlier rounds ({'; '.join(differences)})"


def subtraction_warning(spec: JobSpec, sets: ParticipantSets) -> str:
    """Return the warning for a job that relies on masks alone and whose rounds have different sites; else ""."""
    if not spec.privacy.masks or spec.privacy.differential is not None:
        return ""
    if _samples_differ(spec):  # known before the first round, while the job can still be stopped
        cause = "spec.workflow.clientsPerRound samples different sites in different rounds"
        return f"{cause}, {_RISK}; use spec.privacy.differential, or train all sites in every round"
    if sets.change:
        remedy = "keep the same sites and set spec.workflow.quorum to their number"
        return f"{sets.change}, {_RISK}; use spec.privacy.differential, or {remedy}"
    return ""


def _samples_differ(spec: JobSpec) -> bool:
    workflow, sites = spec.workflow, [site.name for site in spec.sites]
    if not 0 < workflow.clients_per_round < len(sites):
        return False
    samples = (sample(sites, workflow.clients_per_round, workflow.seed, number) for number in range(workflow.rounds))
    first = next(samples)
    return any(later != first for later in samples)
