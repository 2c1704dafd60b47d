"""Where a job stands at a site: the verdict on it, the decision of a person, and who has submitted it.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal

from ...api import PolicySpec
from ...api.v1alpha1.names import DENIAL_REASON_ANNOTATION
from ..policy.decision import Decision, decide
from .stored import StoredJob, StoredPolicy

ACCEPTED: Final = "Accepted"
NEEDS_APPROVAL: Final = "NeedsApproval"
DENIED: Final = "Denied"
UNKNOWN: Final = "Unknown"


@dataclass(frozen=True)
class Decided:
    """A person's decision in spec.approval. is_current: it is for the assignment as it is now."""

    decision: Literal["Approved", "Denied"]
    digest: str
    by: str | None
    reason: str | None
    is_current: bool


@dataclass(frozen=True)
class State:
    """The verdict on a job.

    reason, message: of the condition Accepted. The reason is Unknown if neither a status nor the policy tells.
    is_confirmed: the site's operator has given this verdict on the present spec. Otherwise it is a forecast from the
    policy, which takes no account of spent budgets.
    reason_if_undecided, message_if_undecided: the forecast without any person's decision. rule: the one that matches.
    study_ended: the end of its study's approval, if the job waits since then. is_withdrawn: a person has ended it.
    may_run: see `StoredJob.may_run`. is_revoked: its study's approval has ended, which the operator has not applied.
    """

    reason: str
    message: str
    is_confirmed: bool
    reason_if_undecided: str
    message_if_undecided: str
    rule: str | None
    decided: Decided | None
    is_running: bool
    is_stopping: bool
    has_ended: bool
    study_ended: datetime | None = None
    is_withdrawn: bool = False
    may_run: bool = False
    is_revoked: bool = False

    @property
    def must_stop(self) -> bool:
        """Whether its script may be alive although it is no longer allowed."""
        is_allowed = self.reason in (ACCEPTED, UNKNOWN) and not self.is_revoked
        return self.is_stopping or (self.may_run and not is_allowed)

    @property
    def is_waiting(self) -> bool:
        """Whether the job waits for a person."""
        return self.reason in (NEEDS_APPROVAL, UNKNOWN) and not self.has_ended

    @property
    def is_denied(self) -> bool:
        """Whether a denial holds. Under a Manual rule, a job that has changed since its denial waits again."""
        return self.decided is not None and self.decided.decision == "Denied" and self.reason != NEEDS_APPROVAL


@dataclass(frozen=True)
class Activity:
    """What a job's script does at the site.

    reason: of the condition Running. outcome: that of Finished; "" while the script has not ended. message: of the
    outcome if there is one, else of the reason. rounds: in which the site's update was accepted; None if unknown.
    """

    reason: str
    outcome: str
    message: str
    rounds: int | None


@dataclass(frozen=True)
class Submitter:
    """Who asks for a job.

    is_verified: the site has checked a token by `issuer`, an entry of its policy. Otherwise the name is only the hub's
    claim, which the digest does not cover.
    """

    name: str | None
    is_verified: bool
    issuer: str | None
    has_token: bool


def decide_without_person(job: StoredJob, policy: PolicySpec | None, now: datetime) -> Decision:
    """Return the policy's decision on a job without its approval or denial, as if no budget were spent."""
    return decide(policy, job.spec.model_copy(update={"approval": None}), now, created=job.created)


def read_state(
    job: StoredJob, policy: StoredPolicy, undecided: Decision, now: datetime, *, is_revoked: bool = False
) -> State:
    """Return the verdict on a job. undecided: the result of `decide_without_person`. is_revoked: see `State`."""
    accepted = job.condition("Accepted")
    is_confirmed = job.is_judged and bool(accepted)
    if is_confirmed:
        reason, message = accepted["reason"], accepted.get("message", "")
    elif policy.why_unknown:
        reason, message = UNKNOWN, ""
    else:
        _, reason, message = decide(policy.spec, job.spec, now, _kept_approval(job), job.created).verdict
    return State(
        reason=reason,
        message=message,
        is_confirmed=is_confirmed,
        reason_if_undecided=UNKNOWN if policy.why_unknown else undecided.verdict.reason,
        message_if_undecided="" if policy.why_unknown else undecided.verdict.message,
        rule=undecided.rule.name if undecided.rule else None,
        decided=read_decision(job),
        is_running=job.condition("Running").get("status") == "True",
        is_stopping=job.is_stopping,
        has_ended=job.has_ended,
        study_ended=job.study_ended,
        is_withdrawn="withdrawal" in job.status,
        may_run=job.may_run,
        is_revoked=is_revoked,
    )


def read_activity(job: StoredJob) -> Activity:
    """Return what a job's script does, by its status."""
    running, finished = job.condition("Running"), job.condition("Finished")
    has_finished = finished.get("status") == "True"
    return Activity(
        reason=running.get("reason", ""),
        outcome=finished["reason"] if has_finished else "",
        message=(finished if has_finished else running).get("message", ""),
        rounds=job.counts.rounds if job.counts else None,
    )


def read_decision(job: StoredJob) -> Decided | None:
    """Return the decision of a person on a job, if it has one."""
    given = job.approval
    if given is None:
        return None
    reason = job.annotation(DENIAL_REASON_ANNOTATION) if given.decision == "Denied" else None
    is_current = (_kept_approval(job) or given.digest) == job.digest
    return Decided(given.decision, given.digest, given.by, reason, is_current)


def _kept_approval(job: StoredJob) -> str | None:
    """Return the full digest to which the operator has bound a short approval of fedjob 0.1."""
    given = job.spec.approval
    if given is None or given.decision != "Approved" or len(given.digest) == len(job.digest):
        return None
    return job.status.get("approvedDigest")


def identify_submitter(job: StoredJob, undecided: Decision) -> Submitter:
    """Return the person in the job's token if a rule has verified it, else the name that the hub claims."""
    has_token = job.spec.token is not None
    for match in reversed(undecided.matches):
        if match.who.issuer:
            return Submitter(match.who.name, True, match.who.issuer, has_token)
    # Without the rules, as if the policy may not be read, the operator's own check of the token still counts.
    signer = job.status.get("signedBy")
    if signer and job.is_judged and not undecided.matches:
        return Submitter(signer["name"], True, signer["issuer"], has_token)
    return Submitter(job.spec.submitter, False, None, has_token)
