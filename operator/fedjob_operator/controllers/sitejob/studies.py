"""How the decisions on a study change the policy's decision on one of its jobs.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from fedjob.api import SiteJobSpec
from fedjob.base.text.sanitize import one_line
from fedjob.trust.approvals import scope
from fedjob.trust.approvals.register import Register, StudyApproval, mark
from fedjob.trust.approvals.state import ACCEPTED, NEEDS_APPROVAL
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.policy.approval import request_again, word
from fedjob.trust.policy.decision import Decision
from fedjob.trust.policy.verdict import Verdict

from ...resources.observed import ObservedSite, stamp
from . import script_run

_MOST_CLOSURE_BYTES: Final = 800  # a person's name and reason fit


@dataclass(frozen=True)
class Coverage:
    """A decision, and the part that the job's study has in it.

    approval: the one under which the job runs. approver: who has approved the job, alone or with that study.
    ended: when an approval of the study has ended, if the job waits since then. withdrawal: who has ended it, and why.
    counting: the register to store so that an approval has counted the job.
    """

    decision: Decision
    approval: StudyApproval | None = None
    approver: str | None = None
    ended: str | None = None
    withdrawal: str | None = None
    counting: Register | None = None


def apply_approvals(seen: ObservedSite, spec: SiteJobSpec, decision: Decision, now: datetime) -> Coverage:
    """Return the decision on a job under the site's decisions on its study."""
    # 1. A refusal by the policy and a denial outrank any study.
    register, rule = seen.studies, decision.rule
    if register is None or rule is None or decision.verdict.reason not in (ACCEPTED, NEEDS_APPROVAL):
        return Coverage(decision)

    # 2. A job that cannot start a script again keeps the verdict under which it ran.
    job = StoredJob(seen.site_job)
    is_over = (job.has_ended and spec.suspend) or script_run.has_finished(seen, spec.job.attempt)
    stays_accepted = decision.verdict.reason == job.condition("Accepted").get("reason") == ACCEPTED
    former = register.find(job.study_approval)
    if is_over and stays_accepted and (former or not job.study_approval):
        return Coverage(decision, former, job.status.get("decidedBy", {}).get("by"))

    # 3. An Automatic rule needs no approval, unless a person has withdrawn the study.
    if rule.approval == "Automatic":
        if not register.needs_person(job):
            return Coverage(decision)
        rule = rule.model_copy(update={"approval": "Manual"})
        decision = replace(decision, rule=rule, verdict=word(rule, spec, seen.kept_approval))

    # 4. The end of a study's approval also ends the earlier approval of a single job.
    end = register.find_end(job, now)
    ended = stamp(end) if end else None
    if ended:
        decision = replace(decision, verdict=request_again(rule, spec, ended))
    if decision.verdict.reason == ACCEPTED:
        assert spec.approval is not None
        return Coverage(decision, _find_pinning(register, job, now), spec.approval.by)

    # 5. Without an approval of its own, the job needs a place in one of its study.
    covering = _select_covering(register, spec, decision)
    if counted := _find_count(covering, job, now, is_over=is_over):
        return Coverage(_accept(decision, counted), counted, counted.by)
    if not is_over and (with_room := next((each for each in covering if not each.explain_closure(now)), None)):
        return Coverage(decision, ended=ended, counting=register.count(with_room, job))
    return _explain_wait(Coverage(decision, ended=ended), covering or register.list_for(job), now)


def _find_pinning(register: Register, job: StoredJob, now: datetime) -> StudyApproval | None:
    """Return the approval in force that has pinned the image of a job which has its own approval."""
    image = scope.pin_image(job.spec).trainer.image
    for approval in reversed(register.list_for(job)):
        is_in_force = approval.find_state(now) == "Approved"
        if is_in_force and approval.spec and scope.pin_image(approval.spec).trainer.image == image:
            return approval
    return None


def _select_covering(register: Register, spec: SiteJobSpec, decision: Decision) -> list[StudyApproval]:
    """Return the approvals that may stand for that of the job, including those that have ended."""
    assert decision.rule is not None
    # Whatever its digest: else the hub could lift a denial by choosing another value of the study.
    was_denied = spec.approval is not None and spec.approval.decision == "Denied"
    if was_denied or scope.explain_prohibition(decision.rule, spec):
        return []
    who = decision.matches[-1].who
    return register.select(spec, who.name or None, who.issuer or None)


def _find_count(
    approvals: Sequence[StudyApproval], job: StoredJob, now: datetime, *, is_over: bool
) -> StudyApproval | None:
    """Return the latest approval that has counted the job and still holds for it."""
    for approval in reversed(approvals):
        keeps_verdict = is_over and job.study_approval == approval.id
        if mark(job) in approval.jobs and (keeps_verdict or approval.find_state(now) == "Approved"):
            return approval
    return None


def _accept(decision: Decision, approval: StudyApproval) -> Decision:
    assert decision.rule is not None
    message = f"rule {decision.rule.name}, approved by {approval.by or 'a person'} with the study {approval.id}"
    return replace(decision, verdict=Verdict("True", ACCEPTED, message))


def _explain_wait(waiting: Coverage, approvals: Sequence[StudyApproval], now: datetime) -> Coverage:
    """Return a waiting job's coverage with why the last of these approvals takes no job, if it does not."""
    if not approvals or not approvals[-1].explain_closure(now):
        return waiting
    closure = f"the study's approval {one_line(approvals[-1].explain_closure(now), _MOST_CLOSURE_BYTES)}"
    verdict = waiting.decision.verdict
    decision = replace(waiting.decision, verdict=verdict._replace(message=f"{closure}; {verdict.message}"))
    return replace(waiting, decision=decision, withdrawal=closure if approvals[-1].withdrawal else None)
