"""What the local-only baseline of a job keeps of its workflow and its protections.  PURE

A site derives the baseline of an approved study by the same rules as `--baseline`.
"""

from typing import Any, Final

from ..traits import Sends
from ..workflow import Workflow

TRAINING: Final = (Sends.UPDATE, Sends.UPDATE_AND_RATES, Sends.OWN_MODELS)
DROPPED_OF_PRIVACY: Final = ("secureAggregation", "colludingSites", "peerEncryption")
_KEPT_OF_WORKFLOW: Final[tuple[str, ...]] = (
    "rounds",
    "quorum",
    "roundTimeoutSeconds",
    "maxExamples",
    "seed",
    "stopWhen",
)


def describe_baseline(workflow: Workflow) -> dict[str, Any]:
    """Return the workflow under which each site trains alone, as in a job file."""
    given = workflow.model_dump(mode="json", by_alias=True, exclude_unset=True)
    kept = {name: given[name] for name in _KEPT_OF_WORKFLOW if name in given}
    # A script that was never asked to evaluate may not be able to.
    options = {"evaluate": workflow.model_dump()["options"]["evaluate"]}
    # The option has the server hand on models, which the sites of a peer workflow have not agreed to.
    if workflow.traits.scores_models_of_sites and not workflow.traits.models_stay_at_sites:
        options["crossSite"] = True
    return {"type": "Alone", **kept, "options": options}
