"""Workflows that a job can run, each with typed options. `fedjob.workflows` has their algorithms.

Errors of job files, the JSON schema, the reference and the CustomResourceDefinitions follow from this table.
"""

from typing import Annotated

from ..workflow import BY_TYPE
from .boosted_trees import BoostedTrees
from .centered_clipping import CenteredClipping
from .cross_site import CrossSiteEvaluation, PeerCrossSiteEvaluation
from .custom import Custom
from .cyclic import Cyclic, PeerCyclic
from .ditto import Ditto
from .fedavg import FedAvg
from .fedavgm import FedAvgM
from .fedbuff import FedBuff
from .feddyn import FedDyn
from .fednova import FedNova
from .fedopt import FedOpt
from .fedprox import FedProx
from .gossip import Gossip
from .krum import Krum
from .median import Median
from .norm_clipping import NormClipping
from .rfa import RFA
from .scaffold import Scaffold
from .split import Split
from .statistics import Statistics
from .swarm import Swarm
from .trimmed_mean import TrimmedMean

AnyWorkflow = Annotated[
    FedAvg
    | FedBuff
    | CrossSiteEvaluation
    | PeerCrossSiteEvaluation
    | Cyclic
    | PeerCyclic
    | Swarm
    | Gossip
    | Split
    | FedProx
    | FedOpt
    | FedAvgM
    | Scaffold
    | FedNova
    | FedDyn
    | Ditto
    | Median
    | TrimmedMean
    | Krum
    | RFA
    | CenteredClipping
    | NormClipping
    | Statistics
    | BoostedTrees
    | Custom,
    BY_TYPE,
]  # fmt: skip
