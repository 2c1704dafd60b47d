"""Approvals: a person's decision on an assignment, bound to a digest of what was approved.  PURE"""

from __future__ import annotations

import hashlib
import json
from typing import Any

from fedjob.api import SiteJobSpec

from ...resources.deprecated import FORMER_MAX_EXAMPLES
from ..common.conditions import FALSE, TRUE, UNKNOWN, State

_DIGITS = 64  # a whole SHA-256: a job's author could search for two assignments that share a shorter prefix

# Fields that the hub changes while a job runs, and that a job's author cannot change: suspension, the attempt
# number and the restarts forgiven after completed rounds. The digest covers every other field, including fields
# added later.
_UNJUDGED: dict[str, Any] = {
    "approval": True,
    "authorities": True,  # has no effect
    "suspend": True,
    "job": {"attempt"},
    "restarts": {"forgiven"},
}


def assignment_digest(spec: SiteJobSpec) -> str:
    """Return the SHA-256, as 64 hexadecimal digits, of the part of a SiteJob's spec that a person approves.

    Default values are omitted, so that a field added by a later version does not invalidate approvals.
    """
    plain = spec.model_dump(exclude_defaults=True, exclude=_UNJUDGED)
    plain["workflow"]["type"] = spec.workflow.type  # also the default, as in earlier versions
    if spec.workflow.max_examples == FORMER_MAX_EXAMPLES:  # was a default, so digests do not have it
        del plain["workflow"]["maxExamples"]
    canonical = json.dumps(plain, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(canonical.encode()).hexdigest()


def word(rule: str, spec: SiteJobSpec, kept: str | None = None) -> State:
    """Return the condition Accepted of an assignment for which `rule` requires approval.

    kept: the full digest that a short one in spec.approval stands for.
    """
    wanted, given = assignment_digest(spec), spec.approval
    if given is None or (kept or given.digest) != wanted:
        other = _other(kept or given.digest) if given is not None else ""
        return State(UNKNOWN, "NeedsApproval", f"rule {rule} requires approval{other}; {_how(wanted, spec)}")
    by = given.by or "a person"
    if given.decision == "Approved":
        return State(TRUE, "Accepted", f"rule {rule}, approved by {by}")
    return State(FALSE, "Denied", f"denied by {by}")


def _other(given: str) -> str:
    if len(given) != _DIGITS:
        return f", but spec.approval.digest has {len(given)} of {_DIGITS} digits"
    return f", but spec.approval is for digest {given} and the assignment has changed since"


def _how(wanted: str, spec: SiteJobSpec) -> str:
    image = spec.trainer.image
    movable = "" if "@sha256:" in image else f" (image {image} is a tag; anyone who can push it can change what runs)"
    return f"set spec.approval to {{decision: Approved, digest: {wanted}}}, or decision: Denied{movable}"
