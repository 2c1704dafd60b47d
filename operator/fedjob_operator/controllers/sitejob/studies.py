"""Whether the approval of a study stands for the approval of a job.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.api import SiteJobSpec
from fedjob.base.text.sanitize import one_line
from fedjob.trust.approvals.register import Register, StudyApproval, mark
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.policy.decision import Decision
from fedjob.trust.policy.verdict import Verdict

from ...resources.observed import ObservedSite
from . import script_run


@dataclass(frozen=True)
class Coverage:
    """approval: the one that has counted the job. counting: the register to store so that one has."""

    decision: Decision
    approval: StudyApproval | None = None
    counting: Register | None = None


def apply_approvals(seen: ObservedSite, spec: SiteJobSpec, decision: Decision, now: datetime) -> Coverage:
    """Return the decision on a job under the site's approved studies. Only a job that lacks nothing else qualifies."""
    if seen.studies is None or not _is_eligible(spec, decision):
        return Coverage(decision)

    who = decision.matches[-1].who
    approvals = seen.studies.select(spec, who.name or None, who.issuer or None)
    job = StoredJob(seen.site_job)
    # Neither can start a script, so they keep their verdict and use no place.
    is_over = (job.has_ended and spec.suspend) or script_run.has_finished(seen, spec.job.attempt)
    if counted := _find_count(approvals, job, now, is_over=is_over):
        return Coverage(_accept(decision, counted), counted)
    if is_over or not approvals:
        return Coverage(decision)

    for approval in approvals:
        if not approval.explain_closure(now):
            return Coverage(decision, counting=seen.studies.count(approval, job))
    message = f"the study's approval {one_line(approvals[-1].explain_closure(now), 400)}; {decision.verdict.message}"
    return Coverage(replace(decision, verdict=decision.verdict._replace(message=message)))


def _is_eligible(spec: SiteJobSpec, decision: Decision) -> bool:
    if decision.rule is None or decision.rule.study_approval == "Forbid":
        return False
    # Whatever its digest: else the hub could lift a denial by choosing another value of the study.
    was_denied = spec.approval is not None and spec.approval.decision == "Denied"
    return decision.verdict.reason == "NeedsApproval" and not was_denied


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
    return replace(decision, verdict=Verdict("True", "Accepted", message))
