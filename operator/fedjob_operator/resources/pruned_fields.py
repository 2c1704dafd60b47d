"""Fields that a user has applied without a value. The API server drops them without a warning.  PURE

Only `kubectl apply` leaves a trace of them, in an annotation.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from itertools import islice

from fedjob.jobfile.empty_fields import null_paths
from fedjob.jobfile.errors import dotted
from fedjob.jobfile.schema import FieldPath

from .observed import Raw

_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_MOST_FIELDS = 8
_DROPPED = "had no value in the last `kubectl apply`, so it counts as unset; give it a value, or remove it"


def pruned_fields(raw: Raw, matters: Callable[[FieldPath], bool]) -> list[str]:
    """Return a line for each of the first fields that matter and were applied as null."""
    text = (raw["metadata"].get("annotations") or {}).get(_LAST_APPLIED, "")
    if "null" not in text:
        return []
    try:
        paths = filter(matters, null_paths(json.loads(text)))
        return [f"{dotted(path)}: {_DROPPED}" for path in islice(paths, _MOST_FIELDS)]
    except ValueError, RecursionError:  # anyone who may write the object may write the annotation
        return []
