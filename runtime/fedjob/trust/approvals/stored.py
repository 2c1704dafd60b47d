"""A site's SiteJobs and SitePolicy as they are stored, and the SiteJob that a person means by a name.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from pydantic import BaseModel, ValidationError

from ...api import PolicySpec, SiteJobSpec
from ...api.v1alpha1.names import (
    ASSIGNMENT_ANNOTATION,
    COMPLETE_ANNOTATION,
    DECIDED_ANNOTATION,
    ENDED_ANNOTATION,
    LAST_COUNTS_ANNOTATION,
    REMOTE_LABEL,
    ROLE_LABEL,
    SITE_LABEL,
    UID_LABEL,
)
from ...api.v1alpha1.reasons import STOPPING
from ...api.v1alpha1.site_job import Approval
from ...base.text.sanitize import one_line
from ...jobfile.errors import dotted
from ...jobfile.schema import as_written
from ...telemetry import site_record
from ..audit.search import contains
from ..policy.approval import assignment_digest

Raw = Mapping[str, Any]


class UnreadableError(ValueError):
    """A resource has a field or a value that this version does not know."""


@dataclass(frozen=True)
class StoredJob:
    """A SiteJob. Only `spec` and `digest` need one that this version can read; they raise UnreadableError."""

    raw: Raw

    @property
    def name(self) -> str:
        """The name of the SiteJob."""
        return str(self.raw["metadata"]["name"])

    @property
    def job(self) -> str:
        """The job's namespace at the hub and its name, as NAMESPACE/NAME."""
        job = self.raw["spec"]["job"]
        return f"{job['namespace']}/{job['name']}"

    @property
    def uid(self) -> str:
        """The UID of the job at the hub."""
        return str(self.raw["spec"]["job"]["uid"])

    @property
    def site(self) -> str:
        """The name of the site."""
        return str(self.raw["spec"]["site"])

    @property
    def client_labels(self) -> dict[str, str]:
        """The labels that select the Jobs and pods of its script."""
        return {UID_LABEL: self.raw["spec"]["job"]["uid"], ROLE_LABEL: "client", SITE_LABEL: self.site}

    @property
    def created(self) -> datetime:
        """The time at which the job reached the site."""
        return datetime.fromisoformat(self.raw["metadata"]["creationTimestamp"])

    @cached_property
    def spec(self) -> SiteJobSpec:
        """The assignment."""
        return _read_spec(SiteJobSpec, self.raw)

    @cached_property
    def digest(self) -> str:
        """The digest of the assignment."""
        return assignment_digest(self.spec)

    @property
    def status(self) -> Raw:
        """The status, which may be about an earlier spec."""
        return self.raw.get("status") or {}

    @property
    def is_judged(self) -> bool:
        """Whether the status is about the present spec."""
        return bool(self.status.get("observedGeneration") == self.raw["metadata"]["generation"])

    @property
    def has_scope(self) -> bool:
        """Whether its study declares the jobs that one approval may cover."""
        return not {"scope", "steps"}.isdisjoint(self.raw["spec"].get("study") or {})

    @property
    def study_approval(self) -> str | None:
        """The ID of the study approval under which the operator has last accepted the job, if any."""
        return (self.status.get("decidedBy") or {}).get("study")

    @property
    def study_title(self) -> str | None:
        """The title of its study, if it has one."""
        return (self.raw["spec"].get("study") or {}).get("title")

    @property
    def study_ended(self) -> datetime | None:
        """The end of its study's approval, if the operator reports that the job waits since then."""
        reported = (self.status.get("decidedBy") or {}).get("studyEnded")
        return datetime.fromisoformat(reported) if reported else None

    @property
    def approval(self) -> Approval | None:
        """A person's decision on the job or its study, unless it has ended with the study. Raises UnreadableError."""
        if self.study_approval and self.is_judged:
            return Approval(decision="Approved", digest=self.digest, by=self.status["decidedBy"].get("by"))
        given = self.spec.approval
        has_lapsed = self.study_ended is not None and not self.is_approved_after(self.study_ended)
        return None if given and given.decision == "Approved" and has_lapsed else given

    def is_approved_after(self, end: datetime) -> bool:
        """Return whether its own approval names an end of its study's approval, or a later one."""
        known_end = (self.raw["spec"].get("approval") or {}).get("after")
        try:
            return known_end is not None and datetime.fromisoformat(known_end) >= end
        except ValueError:  # the schema accepts the 30th of February
            return False

    @property
    def is_remote(self) -> bool:
        """Whether this is the hub's copy for a site in another cluster, on which a decision has no effect."""
        return bool((self.raw["metadata"].get("labels") or {}).get(REMOTE_LABEL))

    @property
    def has_ended(self) -> bool:
        """Whether the job is known to be over at this site, unless it is resumed."""
        if "deletionTimestamp" in self.raw["metadata"]:
            return True
        is_withdrawn = self.annotation(ASSIGNMENT_ANNOTATION) == ""
        if is_withdrawn or self.annotation(ENDED_ANNOTATION) or self.annotation(COMPLETE_ANNOTATION):
            return True
        is_of_this_attempt = self.status.get("attempt") == self.raw["spec"]["job"]["attempt"]
        return is_of_this_attempt and self.condition("Finished").get("status") == "True"

    @property
    def is_stopping(self) -> bool:
        """Whether the site no longer accepts the job, but its script may not have ended yet."""
        return self.condition("Running").get("reason") == STOPPING

    @property
    def may_run(self) -> bool:
        """Whether its script may be alive, by the operator's last report and whatever was decided since."""
        is_at_rest = self.has_ended and self.condition("Running").get("status") != "True"
        is_accepted = self.condition("Accepted").get("status") == "True"
        return self.is_stopping or (is_accepted and not is_at_rest)

    @property
    def has_open_denial(self) -> bool:
        """Whether a person has denied it, and the operator has not judged it since."""
        return (self.raw["spec"].get("approval") or {}).get("decision") == "Denied" and not self.is_judged

    @property
    def is_undecided(self) -> bool:
        """Whether it waits for a person at this site, by the operator's last report."""
        is_open = not (self.has_ended or self.is_remote)
        return is_open and self.condition("Accepted").get("reason", "NeedsApproval") == "NeedsApproval"

    @property
    def has_started(self) -> bool:
        """Whether the operator has ever started its script."""
        return bool(self.status.get("run"))

    @property
    def counts(self) -> site_record.SiteRecord | None:
        """The highest totals that its client has reported to the operator, or to the person who stopped it."""
        reported = site_record.of_dict(self.status.get("progress"))
        rescued = site_record.of_json(self.annotation(LAST_COUNTS_ANNOTATION) or "")
        return rescued.at_least(reported) if rescued else reported

    @property
    def denied_at(self) -> datetime | None:
        """When a person has denied it; None if it is not denied, or if their tool has not noted the time."""
        if (self.raw["spec"].get("approval") or {}).get("decision") != "Denied":
            return None
        try:
            return datetime.fromisoformat(self.annotation(DECIDED_ANNOTATION) or "").astimezone(UTC)
        except ValueError, OverflowError:
            return None

    def mentions(self, search: str) -> bool:
        """Return whether its name or its study contains a search."""
        study = self.raw["spec"].get("study") or {}
        return contains((self.job, study.get("title"), study.get("purpose"), study.get("ethicsReference")), search)

    def condition(self, kind: str) -> Raw:
        """Return a condition of the status, empty if it is missing."""
        return next((each for each in self.status.get("conditions") or () if each["type"] == kind), {})

    def annotation(self, name: str) -> str | None:
        """Return an annotation, None if it is missing."""
        annotations: Mapping[str, str] = self.raw["metadata"].get("annotations") or {}
        return annotations.get(name)


@dataclass(frozen=True)
class StoredPolicy:
    """A site's policy. spec: None if the site has none, or if it is unknown. why_unknown: "" unless it is unknown.

    folders: on a machine, the path that each claim stands for. outage: for an administrator, if the site's operator
    is down and so every status may be out of date; "" if it runs, None if that is unknown.
    """

    spec: PolicySpec | None = None
    status: Raw | None = None
    why_unknown: str = ""
    folders: Mapping[str, str] = field(default_factory=dict)
    outage: str | None = None


def read_policy(raw: Raw) -> StoredPolicy:
    """Return a SitePolicy, with its status only if that is about the present spec."""
    try:
        spec = _read_spec(PolicySpec, raw)
    except UnreadableError as e:
        return StoredPolicy(why_unknown=str(e))
    status = raw.get("status") or {}
    is_current = status.get("observedGeneration") == raw["metadata"]["generation"]
    return StoredPolicy(spec, status if is_current else None)


def _read_spec[Spec: BaseModel](model: type[Spec], raw: Raw) -> Spec:
    try:
        return model.model_validate(raw["spec"], by_name=False)
    except ValidationError as e:
        first = e.errors()[0]
        problem = one_line(f"{dotted(as_written(('spec', *first['loc'])))}: {first['msg']}", 300)
        raise UnreadableError(f"{problem}; use the fedjob version of the site's operator") from None


def is_named(job: StoredJob, name: str) -> bool:
    """Return whether `name` is that of a SiteJob or of its job, with or without the job's namespace."""
    return name in (job.name, job.job, job.job.partition("/")[2])


def choose(jobs: Sequence[StoredJob], name: str, digest: str | None = None) -> list[StoredJob]:
    """Return the SiteJobs that a person can mean by a name. digest: of the one that they have seen, if they say so.

    A job that is submitted again shares its name with its predecessor, so ended jobs count only if no other has it.
    """
    # A job's author could name a job like another's SiteJob, which must stay addressable.
    if exact := [job for job in jobs if job.name == name]:
        return exact
    named = [job for job in jobs if is_named(job, name)]
    if digest is not None and (seen := [job for job in named if _has_digest(job, digest)]):
        return seen
    return [job for job in named if not job.has_ended] or named


def _has_digest(job: StoredJob, digest: str) -> bool:
    try:
        return job.digest == digest
    except UnreadableError:
        return False
