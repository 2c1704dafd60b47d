"""Approvals: a person's decision on an assignment, bound to a digest of what was approved.  PURE"""

from __future__ import annotations

import hashlib
import json
from typing import Any, Final

from fedjob.api import SiteJobSpec
from fedjob.api.limits import DENIAL_REASON
from fedjob.api.v1alpha1.policy import Rule
from fedjob.api.v1alpha1.site_job import Approval
from fedjob.base.text.sanitize import one_line
from fedjob.trust.policy.verdict import Verdict

FORMER_MAX_EXAMPLES: Final = 10**9
"""The default of workflow.maxExamples in 0.2.0, whose definitions stored it in every job and assignment."""

_DIGITS = 64  # a whole SHA-256: a job's author could search for two assignments that share a shorter prefix

# Fields that the hub changes while a job runs, and that a job's author cannot change: suspension, the attempt
# number and the restarts forgiven after completed rounds. The digest covers every other field, including fields
# added later.
_UNJUDGED: dict[str, Any] = {
    "approval": True,
    "deliver_model": True,  # as submitter
    "inputs": {"__all__": {"digest", "size"}},  # unknown while a person approves the steps of a study
    "submitter": True,  # changes nothing that runs, and comes and goes with the versions of hub and site
    "suspend": True,
    "job": {"attempt"},
    "restarts": {"forgiven"},
}


def covered(spec: SiteJobSpec, *, with_defaults: bool) -> dict[str, Any]:
    """Return the part of a SiteJob's spec that a person approves."""
    return spec.model_dump(exclude_defaults=not with_defaults, exclude_none=with_defaults, exclude=_UNJUDGED)


def assignment_digest(spec: SiteJobSpec) -> str:
    """Return the SHA-256, as 64 hexadecimal digits, of the part of a SiteJob's spec that a person approves.

    Default values are omitted, so that a field added by a later version does not invalidate approvals.
    """
    plain = covered(spec, with_defaults=False)
    plain["workflow"]["type"] = spec.workflow.type  # also the default, as in earlier versions
    if spec.workflow.max_examples == FORMER_MAX_EXAMPLES:  # was a default, so digests do not have it
        del plain["workflow"]["maxExamples"]
    canonical = json.dumps(plain, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(canonical.encode()).hexdigest()


def denial(spec: SiteJobSpec) -> Verdict | None:
    """Return the verdict on an assignment that a person has denied as it stands."""
    given = spec.approval
    if given is None or given.decision != "Denied" or given.digest != assignment_digest(spec):
        return None
    return Verdict("False", "Denied", f"denied by {_by(given)}")


def word(rule: Rule, spec: SiteJobSpec, kept: str | None = None) -> Verdict:
    """Return the verdict on an assignment that `rule` matches, and for which there is no `denial`.

    kept: the full digest that a short one in spec.approval stands for.
    """
    given = spec.approval
    if rule.approval == "Automatic":
        # Whatever its digest: else the hub could lift a denial by changing any field.
        if given is not None and given.decision == "Denied":
            lift = "to lift the denial, run `fedjob approve` at the site, or remove spec.approval"
            return Verdict("False", "Denied", f"denied by {_by(given)}, for digest {given.digest}; {lift}")
        return Verdict("True", "Accepted", f"rule {rule.name}")
    wanted = assignment_digest(spec)
    if given is not None and given.decision == "Approved" and (kept or given.digest) == wanted:
        return Verdict("True", "Accepted", f"rule {rule.name}, approved by {_by(given)}")
    other = _other(kept or given.digest) if given is not None else ""
    return Verdict("Unknown", "NeedsApproval", f"rule {rule.name} requires approval{other}; {_how(wanted, spec)}")


def request_again(rule: Rule, spec: SiteJobSpec, study_ended: str) -> Verdict:
    """Return the verdict on an assignment that has no approval since that of its study has ended."""
    how = _how(assignment_digest(spec), spec, f', after: "{study_ended}"')
    return Verdict("Unknown", "NeedsApproval", f"rule {rule.name} requires approval; {how}")


def with_denial_reason(verdict: Verdict, reason: str) -> Verdict:
    """Return a verdict with the reason that a person has given, if it is a denial."""
    if verdict.reason != "Denied" or not reason:
        return verdict
    return verdict._replace(message=f"{verdict.message}; reason: {one_line(reason, DENIAL_REASON.value)}")


def _by(given: Approval) -> str:
    return given.by or "a person"


def _other(given: str) -> str:
    if len(given) != _DIGITS:
        return f", but spec.approval.digest has {len(given)} of {_DIGITS} digits"
    return f", but spec.approval is for digest {given} and the assignment has changed since"


def _how(wanted: str, spec: SiteJobSpec, further_fields: str = "") -> str:
    image = spec.trainer.image
    movable = "" if "@sha256:" in image else f" (image {image} is a tag; anyone who can push it can change what runs)"
    # Programs that approve jobs take the digest from this phrase, as examples/approver does.
    by_hand = f"set spec.approval to {{decision: Approved, digest: {wanted}{further_fields}}}, or decision: Denied"
    return f"run `fedjob approve {spec.job.namespace}/{spec.job.name}` at the site, or {by_hand}{movable}"
