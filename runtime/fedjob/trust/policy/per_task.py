"""Which jobs a script can take part in if it is started once for each task.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.api import Privacy, Workflow
from fedjob.api.v1alpha1.traits import Sends

_NEEDS = {
    Sends.OWN_MODELS: "the model that a script has selected in earlier tasks",
    Sends.ACTIVATIONS: "a connection in every batch",
    Sends.STATISTICS: "fedjob.send_statistics to stay connected",
    Sends.HISTOGRAMS: "fedjob.train_trees to stay connected",
    Sends.CROSS_PRODUCTS: "fedjob.fit_regression to stay connected",
    Sends.USER_DEFINED: "its own code to run beside the script",
}


def find_obstacles(workflow: Workflow, privacy: Privacy) -> Iterator[str]:
    """Yield what a job needs that such a script lacks, each with its field."""
    traits = workflow.traits
    if need := _NEEDS.get(traits.sites_send):
        yield f"workflow.type: {workflow.type} needs {need}"
    elif traits.sites_keep_correction:
        yield f"workflow.type: {workflow.type} needs the client's correction beside the script"
    if privacy.differential is not None and privacy.differential.unit == "Record":
        yield "privacy.differential.unit: Record needs fedjob.private to stay connected; use Site"
