"""The condition Accepted of a SiteJob, from the decision of the site's policy.  PURE"""

from __future__ import annotations

from datetime import datetime

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.policy.decision import Decision, decide

from ..common.conditions import State


def judge(
    policy: PolicySpec | None,
    spec: SiteJobSpec,
    now: datetime,
    kept_approval: str | None = None,
    created: datetime | None = None,
) -> tuple[State, DataVolume | None]:
    """Return the condition Accepted, and the policy's entry for the job's data. See `decide` for the arguments."""
    decision = decide(policy, spec, now, kept_approval, created)
    return State(*decision.verdict), decision.data


def signed_by(decision: Decision) -> dict[str, str] | None:
    """Return status.signedBy: the person in the token, if the rule that decided has verified one."""
    if decision.rule is None or not (who := decision.matches[-1].who).issuer:
        return None
    return {"name": who.name, "issuer": who.issuer}
