"""The failure of a job whose initial model is not the model of its script.  PURE

Only the sites see the difference, and they do not know the file. So their errors are recognized by their words.
"""

from __future__ import annotations

import re
from dataclasses import replace

from .result import JobResult
from .v1alpha1.job import JobSpec

_ABOUT_TENSORS = re.compile(
    "WrongShape|the received model|the global model|state_dict|key\\(s\\)|size mismatch|KeyError"
)
_WRAPPED = re.compile(r"""['" ](module|_orig_mod)\.""")  # by DistributedDataParallel and torch.compile


def with_initial_model(end: JobResult, spec: JobSpec, completed_rounds: int) -> JobResult:
    """Return a job's result, which names the initial model if the first round has failed for its tensors."""
    initial = spec.model.initial
    if end.complete or completed_rounds or initial is None or initial.object or "spec.model.initial" in end.message:
        return end
    if not _ABOUT_TENSORS.search(end.message):
        return end
    source = initial.path.rstrip("/").rpartition("/")[2] if initial.path else f"the model of job {initial.from_job}"
    fix = f"the tensors of {source} (spec.model.initial) must have the names, shapes and dtypes of the script's model"
    if wrapped := _WRAPPED.search(end.message):
        fix += f"; the prefix '{wrapped[1]}.' comes from saving a wrapped model"
    return replace(end, message=f"{end.message}; {fix}; another initial model needs a new job")
