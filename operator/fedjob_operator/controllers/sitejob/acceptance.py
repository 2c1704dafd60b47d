"""Whether a site accepts a SiteJob: reading it and the SitePolicy, and asking that policy.  PURE"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Final

from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.errors import IdentityError
from fedjob.jobfile.errors import dotted
from fedjob.jobfile.schema import as_written
from fedjob.trust.policy.approval import with_denial_reason
from fedjob.trust.policy.decision import Decision, decide
from fedjob.trust.policy.verdict import Verdict
from fedjob.trust.security.spiffe import Identity

from ... import names
from ...resources.observed import ObservedSite, moment
from ...settings import Containers
from ..common.conditions import FALSE, State
from .policy import pruned

# By the model that rejects an object: the object's name in a message, and the remedy.
_UNREADABLE: Final = {
    SiteJobSpec.__name__: ("assignment", "run the same operator version at the hub and the site"),
    PolicySpec.__name__: ("SitePolicy", "use an operator and CustomResourceDefinitions of the same version"),
}


def read_spec(seen: ObservedSite) -> SiteJobSpec:
    """Return the assignment. Raises ValidationError."""
    return SiteJobSpec.model_validate(seen.site_job["spec"], by_name=False)


def read_policy(seen: ObservedSite) -> PolicySpec | None:
    """Return the site's policy, None if it has none. Raises ValidationError."""
    if seen.policy is None:
        return None
    return PolicySpec.model_validate(seen.policy["spec"], by_name=False)


def explain_unreadable(error: ValidationError) -> State:
    """Return the condition Accepted for an error of `read_spec` or `read_policy`."""
    subject, remedy = _UNREADABLE[error.title]
    first = error.errors()[0]
    field = dotted(as_written(("spec", *first["loc"])))
    return State(FALSE, "Refused", f"cannot evaluate the {subject}: {field}: {first['msg']}; {remedy}")


def check_inputs(seen: ObservedSite, spec: SiteJobSpec, policy: PolicySpec | None) -> State | None:
    """Return the condition Accepted if the assignment has no valid identity or the policy has lost a protection."""
    try:
        Identity(spec.trust_domain, spec.job.uid, spec.site)
    except IdentityError as error:
        return State(FALSE, "Refused", f"spec.job.uid: {error}")
    if seen.policy is None or policy is None:
        return None
    return pruned(seen.policy, policy)


def ask_policy(seen: ObservedSite, spec: SiteJobSpec, policy: PolicySpec | None, now: datetime) -> Decision:
    """Return the policy's decision. One with a quote holds only if the site's ledger has been read."""
    metadata = seen.site_job["metadata"]
    created = moment(metadata.get("creationTimestamp"))
    account = None if seen.ledger is None else seen.ledger.account(metadata["uid"])
    decision = decide(policy, spec, now, seen.kept_approval, created, account)
    reason = (metadata.get("annotations") or {}).get(names.DENIAL_REASON_ANNOTATION, "")
    return replace(decision, verdict=with_denial_reason(decision.verdict, reason))


def check_containers(decision: Decision, spec: SiteJobSpec, containers: Containers) -> Decision:
    """Refuse an assignment that the policy allows but the site cannot run, before a person approves or pays for it."""
    if decision.verdict.status == FALSE or decision.rule is None:
        return decision
    if obstacles := list(containers.find_obstacles(spec)):
        return Decision(Verdict("False", "Refused", "; ".join(obstacles)))
    return decision
