"""Workflows that a job can run, each with its options and traits. `fedjob.workflows` has their algorithms.

Errors of job files, the JSON schema, the reference and the CustomResourceDefinitions follow from this table.

A new workflow needs a module here, a place in `AnyWorkflow`, a module in `fedjob.workflows`, and a line in
`fedjob.algorithms`. A site runs it only if its policy names it, unless it is added to `policy.DEFAULT_WORKFLOWS`.
"""

import copy
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any, Final, get_args

from ..fields import Part
from ..traits import UNKNOWN_WORKFLOW, Traits
from ..workflow import BY_TYPE, DEFAULT_TYPE, Workflow
from .alone import Alone
from .boosted_trees import BoostedTrees
from .centered_clipping import CenteredClipping
from .cross_site import CrossSiteEvaluation, PeerCrossSiteEvaluation
from .custom import Custom, CustomAggregator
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
from .regression import Regression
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
    | Alone
    | Statistics
    | BoostedTrees
    | Regression
    | Custom
    | CustomAggregator,
    BY_TYPE,
]  # fmt: skip


def index_by_type(classes: Iterable[type[Workflow]]) -> dict[str, type[Workflow]]:
    """Return workflow classes by their `type`. Raises TypeError if one has no traits, or only inherits them."""
    by_type = {}
    for each in classes:
        if not isinstance(vars(each).get("traits"), Traits):
            raise TypeError(f"the workflow {each.__name__} has no traits of its own; add traits = Traits(...) to it")
        by_type[each.model_fields["type"].default] = each
    return by_type


CLASSES: Final[Mapping[str, type[Workflow]]] = index_by_type(get_args(get_args(AnyWorkflow)[0]))
"""The class of each `spec.workflow.type`, in the order of the union."""

# Messages and CEL rules list workflows in this order, and any others after them. A new workflow needs no entry.
_LISTED_FIRST: Final[tuple[type[Workflow], ...]] = (
    FedAvg, FedProx, FedAvgM, FedOpt, FedBuff, FedDyn, Ditto, Cyclic, CrossSiteEvaluation, Median, TrimmedMean, Krum,
    RFA, CenteredClipping, NormClipping, Swarm, Gossip, PeerCyclic, Split, PeerCrossSiteEvaluation,
)  # fmt: skip


def traits_of(workflow_type: str | None) -> Traits:
    """Return the traits for a `spec.workflow.type`, where the workflow is a plain dict; else use `workflow.traits`.

    None, for a workflow that omits its type, stands for the default. An unknown type gets `UNKNOWN_WORKFLOW`.
    """
    known = CLASSES.get(DEFAULT_TYPE if workflow_type is None else workflow_type)
    return UNKNOWN_WORKFLOW if known is None else known.traits


def read_rounds(workflow: Mapping[str, Any]) -> int:
    """Return the rounds of a stored `spec.workflow`. The API server lets a workflow of a single round omit them."""
    return int(workflow.get("rounds", 1))


def restore_unset_fields(workflow: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a workflow that was dumped without None, with None in each of its unset fields.

    Nothing is validated, so a field that only a later release knows is kept as it is.
    """
    return _restore_part(copy.deepcopy(dict(workflow)), CLASSES.get(workflow["type"], Workflow))


def _restore_part(given: dict[str, Any], part: type[Part]) -> dict[str, Any]:
    restored = {}
    for name, field in part.model_fields.items():
        key = field.alias or name
        if key in given:
            restored[key] = _restore_value(given[key], _find_part(field.annotation))
        elif field.default is None and field.exclude_if is None:
            restored[key] = None
    return restored | {key: value for key, value in given.items() if key not in restored}


def _restore_value(value: Any, part: type[Part] | None) -> Any:
    if part is not None and isinstance(value, dict):
        return _restore_part(value, part)
    if part is not None and isinstance(value, list):
        return [_restore_value(entry, part) for entry in value]
    return value


def _find_part(annotation: Any) -> type[Part] | None:
    """Return the class in an annotation such as `StopWhen | None` or `tuple[Feature, ...]`; None for plain values."""
    candidates = (annotation, *get_args(annotation))
    return next((each for each in candidates if isinstance(each, type) and issubclass(each, Part)), None)


def types_where(holds: Callable[[Traits], bool]) -> tuple[str, ...]:
    """Return the types of the workflows whose traits meet a condition, in the order in which messages list them."""
    ordered = dict.fromkeys((*_LISTED_FIRST, *CLASSES.values()))
    return tuple(each.model_fields["type"].default for each in ordered if holds(each.traits))
