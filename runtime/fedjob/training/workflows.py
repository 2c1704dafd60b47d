"""The workflows in which a patched trainer can take part."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..algorithms import WORKFLOWS
from ..api.v1alpha1.traits import Sends
from ..api.v1alpha1.workflows import traits_of


def refusal(workflow: Mapping[str, Any]) -> str:
    """Return why a patched trainer cannot take part in a workflow, given as in a job file; "" if it can."""
    name = workflow["type"]
    if (algorithm := WORKFLOWS.get(name)) is None:  # the user's own
        return ""
    sent = traits_of(name).sites_send
    if sent is Sends.HISTOGRAMS:
        return f"the workflow {name} trains no neural network; call fedjob.train_trees"
    if sent is Sends.STATISTICS:
        return f"the workflow {name} trains no model; call fedjob.send_statistics"
    if sent is Sends.CROSS_PRODUCTS:
        return f"the workflow {name} trains no neural network; call fedjob.fit_regression"
    if sent is Sends.ACTIVATIONS:
        return f"the workflow {name} exchanges activations in each step; write the training loop with fedjob.split"
    rule = algorithm.local_rule(workflow["options"]) if algorithm.local_rule else None
    if rule is not None and (rule.needs_rate or rule.personal or rule.next_state is not None):
        return (
            f"the workflow {name} changes local training in a way that patched trainers do not support; write the "
            "training loop, or choose a workflow such as FedProx or FedOpt"
        )
    return ""
