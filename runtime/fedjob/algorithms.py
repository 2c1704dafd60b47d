"""The table of algorithms: `spec.workflow.type` → what the server and the sites run.

Every workflow in `api.v1alpha1.workflows` has a line here, except those whose algorithm is the user's file.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

from .api.v1alpha1.workflows import CLASSES
from .api.v1alpha1.workflows.custom import FileWorkflow
from .base.releases import OLDEST_SUPPORTED
from .base.sibling_files import Read, find_siblings
from .tabular.boosted_trees.server import algorithm as boosted_trees
from .tabular.legacy import upgrade_statistics, upgrade_trees
from .tabular.regression.server import algorithm as regression
from .tabular.statistics import server as statistics
from .tabular.statistics.masked import server as masked_statistics
from .tabular.statistics.site_tables import render_pooled_results, select_site_tables
from .tabular.statistics.state import State as StatisticsState
from .tabular.sums import tasks as sum_tasks
from .workflows import (
    alone,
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
    trimmed_mean,
)
from .workflows.algorithm import Algorithm, AnyAlgorithm, AtSites, from_module
from .workflows.decentralized import gossip, peer_cross_site, peer_cyclic, split, swarm
from .workflows.legacy import upgrade_custom

_DISCLOSURE_CHECKS_SINCE = (0, 6)  # an older server could publish one patient's values

WORKFLOWS: dict[str, AnyAlgorithm] = {
    # Averaging
    "FedAvg": from_module(fedavg),
    "FedAvgM": from_module(fedavgm),
    "FedOpt": from_module(fedopt),
    "FedBuff": from_module(fedbuff),
    # Averaging, with a change to local training
    "FedProx": from_module(fedprox, local_rule=fedprox.local_rule),
    "SCAFFOLD": from_module(scaffold, local_rule=scaffold.local_rule),
    "FedNova": from_module(fednova, local_rule=fednova.local_rule),
    "FedDyn": from_module(feddyn, local_rule=feddyn.local_rule),
    "Ditto": from_module(ditto, local_rule=ditto.local_rule),
    # Robust aggregation
    "Median": from_module(median),
    "TrimmedMean": from_module(trimmed_mean),
    "Krum": from_module(krum),
    "RFA": from_module(rfa),
    "CenteredClipping": from_module(centered_clipping),
    "NormClipping": from_module(norm_clipping),
    # Models that the server hands from site to site
    "Cyclic": from_module(cyclic),
    "CrossSiteEvaluation": from_module(cross_site),
    # Models that stay at the sites
    "Swarm": from_module(swarm, at_sites=AtSites(swarm.holder, swarm.gather)),
    "Gossip": from_module(gossip, at_sites=AtSites(gossip.holder, gossip.gather)),
    "Split": from_module(split, at_sites=AtSites(split.holder, split.gather)),
    "PeerCyclic": from_module(peer_cyclic, at_sites=AtSites(peer_cyclic.holder, peer_cyclic.gather)),
    "PeerCrossSiteEvaluation": from_module(
        peer_cross_site, at_sites=AtSites(peer_cross_site.holder, peer_cross_site.gather)
    ),
    # A model for each site
    "Alone": from_module(alone),
    # No neural network
    "Statistics": Algorithm(
        StatisticsState,
        statistics.start,
        statistics.server,
        statistics.TASK_KINDS,
        masked=masked_statistics.server,
        site_tables=select_site_tables,
        pooled_results=render_pooled_results,
        upgrade=upgrade_statistics,
        oldest_server=_DISCLOSURE_CHECKS_SINCE,
    ),
    "BoostedTrees": Algorithm(
        boosted_trees.State,
        boosted_trees.start,
        boosted_trees.server,
        boosted_trees.TASK_KINDS,
        masked=partial(boosted_trees.server, masked=True),
        upgrade=upgrade_trees,
    ),
    "Regression": Algorithm(
        regression.State,
        regression.start,
        regression.server,
        sum_tasks.TASK_KINDS,
        masked=partial(regression.server, masked=True),
        site_tables=regression.select_site_tables,
        pooled_results=regression.render_pooled_results,
        oldest_server=_DISCLOSURE_CHECKS_SINCE,
    ),
}


# The sites of a custom aggregator never load its file. They answer the tasks of a built-in rule.
_AT_SITES = {"CustomAggregator": "Median"}


def name_at_sites(workflow_type: str) -> str:
    """Return the type whose algorithm the sites of a workflow run."""
    return _AT_SITES.get(workflow_type, workflow_type)


def find_oldest_server(workflow_type: str) -> tuple[int, int]:
    """Return the oldest release whose server the sites of a workflow answer."""
    algorithm = WORKFLOWS.get(name_at_sites(workflow_type))
    return algorithm.oldest_server if algorithm else OLDEST_SUPPORTED


def algorithm_for(workflow: Mapping[str, Any], code: str, read: Read = lambda _: None) -> AnyAlgorithm:
    """Return the algorithm of a workflow, built in or the user's own.

    workflow: as in a job file, with its type. code: the text of its file. read: returns the job's other files.
    Raises JobFailed if those files or the options are invalid.
    """
    name = workflow["type"]
    kind = CLASSES.get(name)
    if kind is not None and issubclass(kind, FileWorkflow):
        parsed = kind.model_validate(workflow)
        own = custom.UserWorkflow(parsed, code, find_siblings(parsed.file, code, read))
        return Algorithm(own.State, own.start, own.server, own.TASK_KINDS, client=own.client, upgrade=upgrade_custom)
    if name not in WORKFLOWS:
        raise KeyError(f"the workflow {name} has no algorithm in fedjob.algorithms.WORKFLOWS")
    return WORKFLOWS[name]
