"""A job whose server has reported Complete, and still gives sites the final model. Nothing fails it any more.  PURE"""

from __future__ import annotations

from dataclasses import replace

from fedjob.api import JobSpec
from fedjob.api.limits import STATUS_WARNINGS, WARNING_TEXT
from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.reasons import SUCCESSES

from ...resources.observed import Raw
from ...resources.plan import Plan


def has_begun(progress: Raw, attempt: int) -> bool:
    """Return whether a server of this attempt has reported Complete."""
    return progress.get("state") == "Complete" and int(progress.get("attempt") or attempt) == attempt


def reported(progress: Raw) -> JobResult:
    """Return the result in such a report. A stop condition that was met is only in its message."""
    early = int(progress.get("completedRounds") or 0) < int(progress.get("totalRounds") or 0)
    reason = str(progress.get("reason"))
    if reason not in SUCCESSES:
        reason = "EarlyStopped" if early else "RoundsCompleted"
    return JobResult("Complete", reason, progress.get("message") or "")


def cut_short(end: Plan, cause: JobResult, spec: JobSpec) -> Plan:
    """Return the plan that completes a job, with a warning in place of the one that its server cannot give."""
    if end.status is None or spec.model.deliver is False or not spec.workflow.traits.has_global_model:
        return end
    message = f"sites with outputs.claim may lack the final model, as its delivery was cut short: {cause}"
    progress, warning = (
        end.status["progress"],
        {"reason": "ModelNotDelivered", "message": message[: WARNING_TEXT.value]},
    )
    warnings = [*progress.get("warnings", ())[: STATUS_WARNINGS.value - 1], warning]
    return replace(end, status={**end.status, "progress": {**progress, "warnings": warnings}})
