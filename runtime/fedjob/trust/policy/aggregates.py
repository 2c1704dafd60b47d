"""The fewest sites behind anything that a workflow gives to another site, for limits.exchange.minSites.  PURE"""

from __future__ import annotations

from fedjob.api import Privacy, Workflow
from fedjob.api.v1alpha1.privacy import least_updates
from fedjob.api.v1alpha1.workflow import FewestSites


def fewest_sites(workflow: Workflow, sites: int, privacy: Privacy) -> FewestSites:
    """Return the fewest sites in an aggregate if the server is honest."""
    if (how := workflow.traits.reveals_one_site) is not None:
        return FewestSites(1, f"workflow.type: {workflow.type} {how}")
    results = _fewest_results(workflow, sites, privacy)
    return workflow.fewest_sites_in_aggregate(results, sites)


def _fewest_results(workflow: Workflow, sites: int, privacy: Privacy) -> FewestSites:
    """Return the fewest results of a round. An assignment does not name required sites, which could only raise it."""
    quorum = least_updates(privacy, workflow, sites, 0)
    sampled = workflow.clients_per_round
    if sites <= min(quorum, sampled or sites):
        return FewestSites(sites, f"sites: the job has {sites}")
    if 0 < sampled <= quorum:
        return FewestSites(sampled, f"workflow.clientsPerRound: a round samples {sampled}")
    if not workflow.quorum:  # even a round that needs every site closes without those that skip it
        return FewestSites(quorum, f"workflow.quorum: not set, so a round can count with {quorum}")
    return FewestSites(quorum, f"workflow.quorum: a round counts with {quorum}")
