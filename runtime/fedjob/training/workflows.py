"""The workflows in which a patched trainer can take part."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..algorithms import WORKFLOWS
from ..model.task_kinds import TRAIN


def refusal(workflow: Mapping[str, Any]) -> str:
    """Return why a patched trainer cannot take part in a workflow, given as in a job file; "" if it can."""
    name = workflow["type"]
    if (algorithm := WORKFLOWS.get(name)) is None:  # the user's own
        return ""
    if name == "BoostedTrees":
        return f"the workflow {name} trains no neural network; call fedjob.train_trees"
    if TRAIN.name not in algorithm.task_kinds:
        return f"the workflow {name} trains no model; call fedjob.send_statistics"
    if algorithm.at_sites and algorithm.at_sites.split:
        return f"the workflow {name} exchanges activations in each step; write the training loop with fedjob.split"
    rule = algorithm.local_rule(workflow["options"]) if algorithm.local_rule else None
    if rule is not None and (rule.needs_rate or rule.personal or rule.next_state is not None):
        return (
            f"the workflow {name} changes local training in a way that patched trainers do not support; write the "
            "training loop, or choose a workflow such as FedProx or FedOpt"
        )
    return ""
