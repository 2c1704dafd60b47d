"""The table of algorithms: `spec.workflow.type` → what the server and the sites run."""

from collections.abc import Mapping
from functools import partial
from typing import Any

from .api import Custom
from .boosted_trees import tasks as boosting_tasks
from .boosted_trees.server import algorithm as boosted_trees
from .workflows import (
    centered_clipping,
    cross_site,
    custom,
    cyclic,
    ditto,
    fedavg,
    fedavgm,
    fedbuff,
    feddyn,
    fednova,
    fedopt,
    fedprox,
    krum,
    median,
    norm_clipping,
    rfa,
    scaffold,
    statistics,
    trimmed_mean,
)
from .workflows.algorithm import Algorithm, AnyAlgorithm, AtSites
from .workflows.decentralized import gossip, holding, peer_cross_site, peer_cyclic, split, swarm

WORKFLOWS: dict[str, AnyAlgorithm] = {
    "FedAvg": Algorithm(fedavg.State, fedavg.start, fedavg.server, fedavg.TASK_KINDS, summed=True),
    "FedBuff": Algorithm(fedbuff.State, fedbuff.start, fedbuff.server, fedbuff.TASK_KINDS),
    "CrossSiteEvaluation": Algorithm(cross_site.State, cross_site.start, cross_site.server, cross_site.TASK_KINDS),
    "Cyclic": Algorithm(fedavg.State, cyclic.start, cyclic.server, cyclic.TASK_KINDS),
    "PeerCyclic": Algorithm(
        holding.State,
        peer_cyclic.start,
        peer_cyclic.server,
        peer_cyclic.TASK_KINDS,
        at_sites=AtSites(peer_cyclic.holder, peer_cyclic.gather),
    ),
    "PeerCrossSiteEvaluation": Algorithm(
        holding.State,
        peer_cross_site.start,
        peer_cross_site.server,
        peer_cross_site.TASK_KINDS,
        at_sites=AtSites(peer_cross_site.holder, peer_cross_site.gather),
    ),
    "Swarm": Algorithm(
        holding.State, swarm.start, swarm.server, swarm.TASK_KINDS, at_sites=AtSites(swarm.holder, swarm.gather)
    ),
    "Gossip": Algorithm(
        holding.State, gossip.start, gossip.server, gossip.TASK_KINDS, at_sites=AtSites(gossip.holder, gossip.gather)
    ),
    "Split": Algorithm(
        holding.State,
        split.start,
        split.server,
        split.TASK_KINDS,
        at_sites=AtSites(split.holder, split.gather, split=True),
    ),
    "FedProx": Algorithm(
        fedprox.State, fedprox.start, fedprox.server, fedprox.TASK_KINDS, summed=True, local_rule=fedprox.local_rule
    ),
    "FedOpt": Algorithm(fedopt.State, fedopt.start, fedopt.server, fedopt.TASK_KINDS, summed=True),
    "FedAvgM": Algorithm(fedavgm.State, fedavgm.start, fedavgm.server, fedavgm.TASK_KINDS, summed=True),
    "SCAFFOLD": Algorithm(
        scaffold.State, scaffold.start, scaffold.server, scaffold.TASK_KINDS, local_rule=scaffold.local_rule
    ),
    "FedNova": Algorithm(
        fednova.State, fednova.start, fednova.server, fednova.TASK_KINDS, local_rule=fednova.local_rule
    ),
    "FedDyn": Algorithm(feddyn.State, feddyn.start, feddyn.server, feddyn.TASK_KINDS, local_rule=feddyn.local_rule),
    "Ditto": Algorithm(ditto.State, ditto.start, ditto.server, ditto.TASK_KINDS, local_rule=ditto.local_rule),
    "Median": Algorithm(median.State, median.start, median.server, median.TASK_KINDS),
    "TrimmedMean": Algorithm(trimmed_mean.State, trimmed_mean.start, trimmed_mean.server, trimmed_mean.TASK_KINDS),
    "Krum": Algorithm(krum.State, krum.start, krum.server, krum.TASK_KINDS),
    "RFA": Algorithm(rfa.State, rfa.start, rfa.server, rfa.TASK_KINDS),
    "CenteredClipping": Algorithm(
        centered_clipping.State, centered_clipping.start, centered_clipping.server, centered_clipping.TASK_KINDS
    ),
    "NormClipping": Algorithm(norm_clipping.State, norm_clipping.start, norm_clipping.server, norm_clipping.TASK_KINDS),
    "Statistics": Algorithm(statistics.State, statistics.start, statistics.server, statistics.TASK_KINDS),
    "BoostedTrees": Algorithm(
        boosted_trees.State,
        boosted_trees.start,
        boosted_trees.server,
        boosting_tasks.TASK_KINDS,
        masked=partial(boosted_trees.server, masked=True),
    ),
}


def algorithm_for(workflow: Mapping[str, Any], code: str) -> AnyAlgorithm:
    """Return the algorithm of a workflow, built in or the user's own.

    workflow: as in a job file, with its type. code: the text of a Custom workflow's file.
    Raises JobFailed if that file or its options are invalid.
    """
    if workflow["type"] == "Custom":
        own = custom.UserWorkflow(Custom.model_validate(workflow), code)
        return Algorithm(own.State, own.start, own.server, own.TASK_KINDS, client=own.client)
    return WORKFLOWS[workflow["type"]]
