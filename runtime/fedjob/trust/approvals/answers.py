"""Approving and denying a job: whether that is possible, and the change of the SiteJob that records it.  PURE

Each change is a JSON merge patch with the resource version that it was built from. A store rejects it if the SiteJob
has changed since; the caller then reads the SiteJob again, and asks for a new patch for the same digest.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any, Literal

from ...api.limits import DENIAL_REASON
from ...api.v1alpha1.names import DECIDED_ANNOTATION, DENIAL_REASON_ANNOTATION, REVIEWED_ANNOTATION
from ...api.v1alpha1.site_job import Approval
from ...base.text.sanitize import cut, one_line
from .changes import encode_copy
from .state import ACCEPTED, DENIED, NEEDS_APPROVAL, UNKNOWN, Decided, State
from .stored import StoredJob

Patch = dict[str, Any]
_MOST_NAME_BYTES = 253  # of spec.approval.by
_NOT_REFUSED = (ACCEPTED, NEEDS_APPROVAL, UNKNOWN)


class AnswerError(Exception):
    """A decision cannot be recorded."""


class JobChangedError(AnswerError):
    """The job's digest is not the one that the person has seen."""


class AlreadyDecidedError(AnswerError):
    """Another decision has overtaken the one that the person was offered. The message says which, and by whom."""


class JobEndedError(AnswerError):
    """The job has ended, and does not wait for an approval."""


class JobDeniedError(AnswerError):
    """The job has a denial that the person has not agreed to lift."""


class StudyEndedError(AnswerError):
    """The approval of the job's study has ended, and the person has not agreed to override that."""


class JobRefusedError(AnswerError):
    """The site refuses the job, whatever a person decides. reason, message: as in the condition Accepted."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(f"{reason}: {message}")
        self.reason = reason
        self.message = message


def needs_approval(state: State) -> bool:
    """Return whether an approval would change anything. Raises JobRefusedError and JobEndedError."""
    if state.reason == DENIED:
        # Also if the job has ended: the denial may be what it has failed of, and would stop it again when it resumes.
        if state.reason_if_undecided not in _NOT_REFUSED:
            raise JobRefusedError(state.reason_if_undecided, state.message_if_undecided)
        return True
    if state.reason not in _NOT_REFUSED:
        raise JobRefusedError(state.reason, state.message)
    if state.has_ended:
        raise JobEndedError
    decided = state.decided
    if decided is not None and decided.decision == "Approved" and decided.is_current:
        return False
    # The operator may not have applied a rule that has just become Manual.
    return state.reason != ACCEPTED or state.reason_if_undecided == NEEDS_APPROVAL


def can_approve(state: State) -> bool:
    """Return whether an approval is possible, and would change anything."""
    try:
        return needs_approval(state)
    except AnswerError:
        return False


def needs_denial(state: State) -> bool:
    """Return whether a denial would change anything. Any job can be denied, even one that has ended and may resume."""
    decided = state.decided
    return decided is None or decided.decision != "Denied" or not decided.is_current


def can_deny(state: State) -> bool:
    """Return whether to offer a denial: the job has not ended, or a resume would start it without a question."""
    return needs_denial(state) and (not state.has_ended or state.reason == ACCEPTED)


def approve(job: StoredJob, state: State, digest: str, by: str | None, *, lifts_denial: bool) -> Patch | None:
    """Return the patch that approves the assignment with this digest; None if it is approved or needs no approval.

    state: of `job`. by: the person's name. lifts_denial: the person knows of a denial or a withdrawal. Raises AnswerError.
    """
    if job.digest != digest:
        raise JobChangedError
    if not needs_approval(state):
        return None
    if state.is_denied and not lifts_denial:
        raise JobDeniedError
    if state.is_withdrawn and not lifts_denial:
        raise StudyEndedError
    return _build_patch(job, "Approved", by, reason=None)


def deny(job: StoredJob, state: State, digest: str, by: str | None, reason: str) -> Patch | None:
    """Return the patch that denies the assignment with this digest; None if it is denied already.

    state: of `job`. by: the person's name. reason: one that `check_reason` accepts. Raises JobChangedError.
    """
    if job.digest != digest:
        raise JobChangedError
    if not needs_denial(state):
        return None
    return _build_patch(job, "Denied", by, reason)


def add_time(patch: Patch, now: datetime) -> Patch:
    """Return the patch of a decision with its time, which an operator that is down could not tell."""
    annotations = {**patch["metadata"]["annotations"], DECIDED_ANNOTATION: now.isoformat(timespec="milliseconds")}
    return {**patch, "metadata": {**patch["metadata"], "annotations": annotations}}


def explain_earlier(decided: Decided) -> str:
    """Return who has decided on a job, and why."""
    reason = f"; reason: {decided.reason}" if decided.reason else ""
    return f"the job was {decided.decision.lower()} by {decided.by or 'a person'}{reason}"


def check_reason(reason: str) -> None:
    """Raise ValueError unless the hub would be told the reason for a denial as it is."""
    if not reason.strip():
        raise ValueError("is empty, expected a text for the job's author")
    if one_line(reason) != reason:
        raise ValueError("expected one line without control characters")
    size_bytes = len(reason.encode())
    if size_bytes > DENIAL_REASON.value:
        raise ValueError(f"has {size_bytes} bytes, expected at most {DENIAL_REASON.value}")


def shorten_name(by: str | None) -> str | None:
    """Return a person's name as a decision stores it."""
    return cut(by, _MOST_NAME_BYTES) if by else None


def _build_patch(job: StoredJob, decision: Literal["Approved", "Denied"], by: str | None, reason: str | None) -> Patch:
    """Return the patch for a decision. Its null values remove what an earlier decision has left."""
    study_ended = job.spec.approval.after if job.spec.approval else None  # a pause does not revive an earlier end
    if decision == "Approved":
        study_ended = (job.status.get("decidedBy") or {}).get("studyEnded", study_ended)
    approval = Approval(decision=decision, digest=job.digest, by=shorten_name(by), after=study_ended)
    annotations = {DENIAL_REASON_ANNOTATION: reason, REVIEWED_ANNOTATION: encode_copy(job.spec)}
    return {
        "metadata": {"resourceVersion": job.raw["metadata"]["resourceVersion"], "annotations": annotations},
        "spec": {"approval": approval.model_dump()},
    }
