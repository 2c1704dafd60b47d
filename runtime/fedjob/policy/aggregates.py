"""The fewest sites behind anything that a workflow gives to another site, for limits.exchange.minSites.  PURE

The list is of what is allowed: a workflow that is not named here counts as handing on one site's model.
"""

from __future__ import annotations

from fedjob.api import BoostedTrees, Krum, Privacy, Statistics, TrimmedMean, Workflow
from fedjob.api.v1alpha1.privacy import least_updates

# The next model is made of a mean of all updates of a round. In a Swarm, the leader takes the server's place.
_MEANS = ("FedAvg", "FedProx", "FedOpt", "FedAvgM", "SCAFFOLD", "FedNova", "FedDyn", "Ditto", "FedBuff", "Swarm")
_SINGLE = {
    "Median": "can return one site's values",
    "RFA": "can return one site's update",
    "NormClipping": "takes the median of buffers, which can be one site's values",
    "CenteredClipping": "takes the median of buffers, which can be one site's values",
    "Custom": "can send anything to other sites",
}


def fewest_sites(workflow: Workflow, sites: int, privacy: Privacy) -> tuple[int, str]:
    """Return the fewest sites in an aggregate if the server is honest, and the cause, starting with its field."""
    results, cause = _fewest_results(workflow, sites, privacy)
    if workflow.type in _MEANS or isinstance(workflow, BoostedTrees):
        return results, cause
    if isinstance(workflow, Statistics):
        if workflow.rounds > 1 and any(feature.low is None for feature in workflow.options.features):
            return 1, "workflow.options.features: without low and high, sites get a range that can be one site's"
        return results, cause
    if isinstance(workflow, Krum | TrimmedMean):  # Krum trims buffers
        results, trimmed = max(results, min(workflow.fewest_updates, sites)), 2 * workflow.options.attackers
        left = max(results - trimmed, 1)
        if isinstance(workflow, Krum) and workflow.options.select <= left:
            return workflow.options.select, f"workflow.options.select: Krum averages {workflow.options.select}"
        return left, f"workflow.quorum: trimming leaves {left} of {results} updates"
    return 1, f"workflow.type: {workflow.type} {_SINGLE.get(workflow.type, 'gives other sites what one site sends')}"


def _fewest_results(workflow: Workflow, sites: int, privacy: Privacy) -> tuple[int, str]:
    """Return the fewest results of a round. An assignment does not name required sites, which could only raise it."""
    quorum, sampled = least_updates(privacy, workflow, sites, 0), workflow.clients_per_round
    if sites <= min(quorum, sampled or sites):
        return sites, f"sites: the job has {sites}"
    if 0 < sampled <= quorum:
        return sampled, f"workflow.clientsPerRound: a round samples {sampled}"
    default = "" if workflow.quorum else " by default"
    return quorum, f"workflow.quorum: a round counts with {quorum}{default}"
