"""Which jobs a trainer behind the bridge can take part in.  PURE"""

from __future__ import annotations

from ...algorithms import WORKFLOWS
from ...api.config import SiteConfig
from ...api.v1alpha1.traits import Sends
from ...api.v1alpha1.workflows import traits_of

_CALLS = {
    Sends.ACTIVATIONS: "received.cut",
    Sends.STATISTICS: "fedjob.send_statistics",
    Sends.HISTOGRAMS: "fedjob.train_trees",
    Sends.CROSS_PRODUCTS: "fedjob.fit_regression",
}


def refusal(config: SiteConfig, processes: int) -> str:
    """Return why the bridge cannot serve a job with so many processes at a site; "" if it can."""
    if need := workflow_need(name := config.workflow["type"]):
        return (
            f"spec.workflow.type: fedjob bridge does not support {name}, which needs {need}; use a Python script at "
            "this site, or a workflow such as FedAvg or FedOpt"
        )
    if config.noise is not None and config.noise.unit == "Record":
        return (
            "spec.privacy.differential.unit: fedjob bridge does not support Record, which needs fedjob.private in "
            "each training step; use the unit Site"
        )
    if processes > 1:
        return "spec.trainer: fedjob bridge is one process; omit processesPerNode and nodes, and let its command start more"
    return ""


def workflow_need(name: str) -> str:
    """Return what a workflow needs of a script besides training and evaluation; "" if nothing."""
    traits = traits_of(name)
    if traits.sites_send in _CALLS:
        return f"calls of {_CALLS[traits.sites_send]}"
    if (algorithm := WORKFLOWS.get(name)) is None:  # Custom: each task is checked when it comes
        return ""
    if algorithm.local_rule:
        return "the client's correction in each training step"
    return "each site's own model" if traits.scores_models_of_sites else ""
