"""Limits on the steps of a study, and on the inputs of a job."""

from typing import Final

from .limit import Limit

_SCOPE: Final = "Steps and inputs"

STEPS: Final = Limit(_SCOPE, "Jobs in one file", 8, "jobs", "An approver reads all at once", "The file is rejected")
INPUTS: Final = Limit(_SCOPE, "Inputs of a job", 8, "inputs", "Each is copied by a pod", "The job is rejected")
SMALL_INPUTS_BYTES: Final = Limit(
    _SCOPE,
    "Size of all inputs at a site that restricts base models",
    16 << 20,
    "bytes",
    "Larger inputs could carry a model that the site does not allow",
    "The site rejects the job",
)
INPUT_BYTES: Final = Limit(
    _SCOPE,
    "Size of an input",
    256 << 20,
    "bytes",
    "A site downloads it at every start, and reserves no space for it",
    "The job does not start. Pass a larger model as `model.initial` or `model.base`",
)
