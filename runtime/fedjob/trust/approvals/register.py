"""A site's register of approved studies, and of the jobs that it has counted for each.  PURE

The register is one ConfigMap without an owner, so it outlives the jobs. Approvers add and withdraw approvals, and the
operator counts jobs. Each writes only over the version that it has read. A lost or damaged register approves nothing.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, ValidationError
from pydantic.alias_generators import to_camel

from ...api import SiteJobSpec
from ...api.limits import STUDY_APPROVALS
from ...api.v1alpha1.database import digest_query
from ...api.v1alpha1.names import CHILD_PREFIX
from ..audit.search import contains, fold
from . import scope
from .stored import Raw, StoredJob, UnreadableError

NAME: Final = f"{CHILD_PREFIX}studies"
_DATA_KEY: Final = "studies.json"
_MARK_BYTES: Final = 64 + len('"",')
_WITHDRAWAL_BYTES: Final = 2048

State = Literal["Approved", "Expired", "Withdrawn"]


class _Stored(BaseModel):
    model_config = ConfigDict(
        frozen=True, extra="forbid", alias_generator=to_camel, validate_by_name=True, serialize_by_alias=True
    )


class Withdrawal(_Stored):
    """A person's decision to end an approval early."""

    time: AwareDatetime
    by: str | None
    reason: str


class StudyApproval(_Stored):
    """A person's approval of a study.

    template: the assignment that they have read, see `reduce`; digest: its digest. submitter: who may send jobs;
    issuer: who has verified that name, if anyone. jobs: the `mark` of each job that was counted.
    """

    id: str
    time: AwareDatetime
    by: str | None
    until: AwareDatetime
    max_jobs: int
    title: str
    digest: str
    submitter: str | None
    issuer: str | None
    template: dict[str, Any]
    jobs: tuple[str, ...] = ()
    withdrawal: Withdrawal | None = None

    @cached_property
    def spec(self) -> SiteJobSpec | None:
        """The template; None if it is from a later release."""
        try:
            return SiteJobSpec.model_validate(self.template, by_name=False)
        except ValidationError:
            return None

    @property
    def team(self) -> str:
        """The namespace of its jobs at the hub."""
        return str(self.template.get("job", {}).get("namespace", ""))

    @property
    def end(self) -> datetime:
        """When it has ended or will end, in whole seconds like the times of a SiteJob."""
        return (self.withdrawal.time if self.withdrawal else self.until).astimezone(UTC).replace(microsecond=0)

    @property
    def description(self) -> dict[str, str]:
        """The study as its author describes it, with the field names of a SiteJob."""
        return dict(self.template.get("study") or {})

    def matches(self, search: str) -> bool:
        """Return whether its study, its ID or its approver contains a search."""
        study = self.description
        return contains((self.title, study.get("purpose"), study.get("ethicsReference"), self.id, self.by), search)

    def is_of_study(self, title: str | None, team: str) -> bool:
        """Return whether it has this title and team. To a person, all such approvals and jobs are one study."""
        return title is not None and (fold(self.title), self.team) == (fold(title), team)

    def select_jobs(self, jobs: Iterable[StoredJob]) -> list[StoredJob]:
        """Return the site's own jobs of its study, however each was approved."""
        own = (job for job in jobs if not job.is_remote)
        return [job for job in own if self.is_of_study(job.study_title, job.raw["spec"]["job"]["namespace"])]

    def find_state(self, now: datetime) -> State:
        """Return whether the approval is in force."""
        if self.withdrawal is not None:
            return "Withdrawn"
        return "Approved" if now < self.until else "Expired"

    def find_stop(self, now: datetime) -> datetime | None:
        """Return the exact time of its withdrawal or its expiry, whichever came first; None while it is in force."""
        if self.withdrawal is not None:
            return min(self.withdrawal.time, self.until)
        return self.until if self.until <= now else None

    def explain_closure(self, now: datetime) -> str:
        """Return why the approval takes no further job; "" if it does."""
        if self.withdrawal is not None:
            return f"was withdrawn by {self.withdrawal.by or 'a person'}; reason: {self.withdrawal.reason}"
        if now >= self.until:
            return f"expired on {self.until:%Y-%m-%d %H:%M} UTC"
        return f"is used up (maxJobs: {self.max_jobs})" if len(self.jobs) >= self.max_jobs else ""


class _Document(_Stored):
    format: Literal[1] = 1
    approvals: tuple[StudyApproval, ...] = ()


@dataclass(frozen=True)
class Register:
    """approvals: the oldest first. version: of the ConfigMap, "" if there is none. problem: why it cannot be used."""

    approvals: tuple[StudyApproval, ...] = ()
    version: str = ""
    problem: str = ""

    def find(self, approval_id: str | None) -> StudyApproval | None:
        """Return the approval with an ID."""
        return next((each for each in self.approvals if each.id == approval_id), None)

    def select(self, spec: SiteJobSpec, submitter: str | None, issuer: str | None) -> list[StudyApproval]:
        """Return the approvals that cover a job, including those that have ended."""
        job = reduce(spec)
        of_submitter = (each for each in self.approvals if (each.submitter, each.issuer) == (submitter, issuer))
        return [each for each in of_submitter if each.spec and scope.covers(each.spec, job)]

    def find_withdrawal(self, job: StoredJob) -> Withdrawal | None:
        """Return the withdrawal since which a job waits, if there is one."""
        ends = (each.withdrawal for each in self.list_for(job) if each.end == job.study_ended)
        return next(filter(None, ends), None)

    def list_for(self, job: StoredJob) -> list[StudyApproval]:
        """Return the approvals of a job's study, whether or not they cover the job."""
        team = job.raw["spec"]["job"]["namespace"]
        return [each for each in self.approvals if each.is_of_study(job.study_title, team)]

    def find_in_force(self, job: StoredJob, now: datetime) -> str | None:
        """Return the ID of the latest approval of a job's study that has not ended."""
        return next((each.id for each in reversed(self.list_for(job)) if each.find_state(now) == "Approved"), None)

    def is_withdrawn(self, job: StoredJob) -> bool:
        """Return whether the last decision on a job's study is a withdrawal."""
        versions = self.list_for(job)
        return bool(versions and versions[-1].withdrawal)

    def needs_person(self, job: StoredJob) -> bool:
        """Return whether a job needs an approval under any rule, because a person has once withdrawn its study."""
        return job.study_ended is not None or any(each.withdrawal for each in self.list_for(job))

    def find_end(self, job: StoredJob, now: datetime) -> datetime | None:
        """Return the last end of an approval that stops a job; None if the job's own approval names that end.

        The job's status keeps an end that the register has dropped or lost, or that a new title would hide.
        """
        ended = (each for each in self.list_for(job) if each.find_state(now) != "Approved")
        ends = [each.end for each in ended if self._reaches(each, job)]
        if job.study_ended is not None:
            ends.append(job.study_ended)
        if job.study_approval and self.find(job.study_approval) is None:
            ends.append(now.replace(microsecond=0))
        return max((end for end in ends if not job.is_approved_after(end)), default=None)

    def _reaches(self, ended: StudyApproval, job: StoredJob) -> bool:
        """Return whether the end of an approval concerns a job of its study."""
        was_present = job.created <= ended.end
        if ended.withdrawal is not None:
            return was_present or self.is_withdrawn(job)
        was_renewed = any(each.time <= ended.end < each.end for each in self.list_for(job))
        return was_present and (not was_renewed or mark(job) in ended.jobs)

    def has_revoked(self, job: StoredJob, now: datetime) -> bool:
        """Return whether a job that the operator has accepted must stop because of a decision on its study."""
        if job.study_approval:
            approval = self.find(job.study_approval)
            return approval is None or approval.find_state(now) != "Approved"
        if not (job.status.get("decidedBy") or {}).get("approved"):
            return self.needs_person(job)
        try:
            return self.find_end(job, now) is not None
        except UnreadableError:  # an approval has expired, and may have counted it
            return True

    def must_stop(self, job: StoredJob, now: datetime) -> bool:
        """Return whether a job may still run because the operator has not applied a decision on its study."""
        is_accepted = job.condition("Accepted").get("status") == "True"
        return is_accepted and job.may_run and not self.problem and self.has_revoked(job, now)

    def list_stopping(self, jobs: Iterable[StoredJob], now: datetime) -> list[StoredJob]:
        """Return the site's own jobs that may still run, although a person or an end date has stopped them."""
        own = (job for job in jobs if not job.is_remote and job.may_run)
        return [job for job in own if job.is_stopping or job.has_open_denial or self.must_stop(job, now)]

    def add(self, *added: StudyApproval) -> Register | None:
        """Return the register with new approvals, dropping ended ones to make room. None if there is no room."""
        approvals = [*self.approvals, *added]
        ended = [each for each in self.approvals if each.find_state(added[0].time) != "Approved"]
        ended.sort(key=lambda each: each.withdrawal is not None)  # a withdrawal still stops jobs, so it goes last
        while sum(map(_measure, approvals)) > STUDY_APPROVALS.value:
            if not ended:
                return None
            approvals.remove(ended.pop(0))
        return replace(self, approvals=tuple(approvals))

    def count(self, approval: StudyApproval, job: StoredJob) -> Register:
        """Return the register in which a job has used one place of an approval."""
        return self._update(approval, jobs=(*approval.jobs, mark(job)))

    def list_versions(self, approval: StudyApproval) -> list[StudyApproval]:
        """Return the approvals of the same study."""
        return [each for each in self.approvals if each.is_of_study(approval.title, approval.team)]

    def withdraw(self, approval: StudyApproval, withdrawal: Withdrawal) -> Register:
        """Return the register in which all versions of a study have ended."""
        register = self
        for each in self.list_versions(approval):
            register = register._update(each, withdrawal=each.withdrawal or withdrawal)
        return register

    def to_patch(self) -> dict[str, Any]:
        """Return the change of the ConfigMap, which applies only to the version that was read."""
        metadata = {"resourceVersion": self.version} if self.version else {}
        return {"metadata": metadata, "data": {_DATA_KEY: _Document(approvals=self.approvals).model_dump_json()}}

    def _update(self, approval: StudyApproval, **fields: Any) -> Register:
        approvals = (each.model_copy(update=fields) if each.id == approval.id else each for each in self.approvals)
        return replace(self, approvals=tuple(approvals))


def read_register(config_map: Raw | None) -> Register:
    """Return the register in a ConfigMap."""
    if not config_map:
        return Register()
    version = config_map["metadata"]["resourceVersion"]
    try:
        document = _Document.model_validate_json((config_map.get("data") or {}).get(_DATA_KEY, ""))
    except ValidationError:
        return Register((), version, f"the ConfigMap {NAME} is damaged, or is from a later release")
    return Register(document.approvals, version)


def reduce(spec: SiteJobSpec) -> SiteJobSpec:
    """Return an assignment with a SHA-256 in place of each file and its query, and without its token and decision."""
    files = {name: hashlib.sha256(text.encode()).hexdigest() for name, text in spec.trainer.files.items()}
    trainer = spec.trainer.model_copy(update={"files": files})
    query = spec.query and digest_query(spec.query)
    return spec.model_copy(update={"trainer": trainer, "query": query, "token": None, "approval": None})


def mark(job: StoredJob) -> str:
    """Return what counts as one job. A job that the hub changes, or deletes and assigns again, counts again."""
    return hashlib.sha256(f"{job.raw['metadata']['uid']} {job.digest}".encode()).hexdigest()


def _measure(approval: StudyApproval) -> int:
    """Return the bytes that an approval can grow to."""
    places = (approval.max_jobs - len(approval.jobs)) * _MARK_BYTES
    return len(approval.model_dump_json().encode()) + places + _WITHDRAWAL_BYTES
