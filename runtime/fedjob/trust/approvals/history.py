"""A site's own history: a record of each assignment and each study that it has decided on.  PURE

A record is an immutable ConfigMap without an owner, so it outlives the job. An annotation has its index entry, which is
all that lists and searches read. Its data is the SiteJob or the study's approval, and the policy at the time of the
decision, as gzipped JSON.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, ValidationError
from pydantic.alias_generators import to_camel

from ...api.v1alpha1.names import CHILD_PREFIX, DENIAL_REASON_ANNOTATION, GROUP
from ...base.text.formatting import version_text
from ..audit.search import contains
from .changes import measure_likeness
from .register import Register, StudyApproval, Withdrawal
from .state import ACCEPTED, NEEDS_APPROVAL, read_decision
from .stored import Raw, StoredJob, StoredPolicy, UnreadableError, read_policy

VERSION: Final = 1
PREFIX: Final = f"{CHILD_PREFIX}history."  # no child of a job has a dot in its name
LABEL: Final = f"{GROUP}/history"  # its value is the decision
INDEX_ANNOTATION: Final = f"{GROUP}/history-index"
DATA_KEY: Final = "record.json.gz"
BY_A_PERSON: Final = ("Approved", "Denied", "Withdrawn")
_REFUSALS: Final = ("Refused", "DataNotFound")
_INDEXED_CHARACTERS: Final = 500  # of the purpose
_MOST_JSON_BYTES: Final = 8 * 2**20

Decision = Literal["Approved", "Denied", "Withdrawn", "Expired", "Allowed", "Refused"]
Script = Literal["NotStarted", "Running", "Ended"]


class Record(BaseModel):
    """The index entry of a decision. job: NAMESPACE/NAME at the hub. by, reason: of a person.

    script: what the job's script was doing then; None if unknown. study: the ID of the approval if the decision is on
    a whole study. Such a record names no job and no digest.
    """

    model_config = ConfigDict(frozen=True, alias_generator=to_camel, validate_by_name=True, serialize_by_alias=True)

    format: int = VERSION
    name: str
    time: AwareDatetime
    decision: Decision
    by: str | None
    reason: str | None
    job: str
    job_uid: str
    site: str
    site_job: str
    digest: str
    title: str | None
    purpose: str | None
    ethics_reference: str | None
    workflow: str | None = None
    script: Script | None = None
    study: str | None = None

    @property
    def is_automatic(self) -> bool:
        """Whether the policy has decided on a job, without a person."""
        return self.study is None and self.decision not in BY_A_PERSON

    @property
    def outcome(self) -> str:
        """The decision, where a denial says whether the job had run."""
        if self.decision == "Denied" and self.script == "Running":
            return "Stopped"
        if self.decision == "Denied" and self.script == "Ended":
            return "Denied after it ran"
        return self.decision

    def matches(self, search: str) -> bool:
        """Return whether its study, names or digest contain a search."""
        return self.mentions(search) or self.digest == search or contains((self.job, self.by, self.study), search)

    def mentions(self, search: str) -> bool:
        """Return whether its study contains a search."""
        return contains((self.title, self.purpose, self.ethics_reference), search)


@dataclass(frozen=True)
class History:
    """records: the newest first. gaps: what is missing from them, and why."""

    records: tuple[Record, ...] = ()
    gaps: tuple[str, ...] = ()


def describe_decision(
    job: StoredJob,
    now: datetime,
    stored: Iterable[str] = (),
    withdrawal: Withdrawal | None = None,
    script: Script | None = None,
) -> Record | None:
    """Return the index entry for a judged SiteJob, None while nothing is decided. Raises UnreadableError.

    stored: the names of the present records. withdrawal: of the study under which the job was approved.
    """
    accepted, decided = job.condition("Accepted"), read_decision(job)
    decision: Decision
    by = reason = None
    if decided is not None and decided.is_current:
        decision, by, reason = decided.decision, decided.by, decided.reason
    elif accepted.get("reason") == ACCEPTED:
        decision = "Allowed"
    elif accepted.get("reason") in _REFUSALS:
        decision = "Refused"
    elif withdrawal is not None and accepted.get("reason") == NEEDS_APPROVAL:
        decision, by, reason = "Withdrawn", withdrawal.by, withdrawal.reason
        now = max(withdrawal.time, job.created)
    else:
        return None
    identity = hashlib.sha256(json.dumps([decision, by, reason]).encode()).hexdigest()
    study = job.raw["spec"].get("study") or {}
    return Record(
        name=_choose_name(job.digest, identity, stored),
        time=now.replace(microsecond=0),  # as in a condition; the name orders decisions within a second
        decision=decision,
        by=by,
        reason=reason and reason[:_INDEXED_CHARACTERS],
        job=job.job,
        job_uid=job.spec.job.uid,
        site=job.site,
        site_job=job.name,
        digest=job.digest,
        title=study.get("title"),
        purpose=study.get("purpose", "")[:_INDEXED_CHARACTERS] or None,
        ethics_reference=study.get("ethicsReference"),
        workflow=job.spec.workflow.type,
        script=script,
    )


def describe_study(approval: StudyApproval, now: datetime) -> list[Record]:
    """Return the index entries for the approval of a study and for its end, in their order."""
    records = [_describe_step(approval, "Approved", approval.time, approval.by)]
    if approval.find_stop(now) == approval.until:
        records.append(_describe_step(approval, "Expired", approval.until))
    if end := approval.withdrawal:
        records.append(_describe_step(approval, "Withdrawn", end.time, end.by, end.reason))
    return records


def _describe_step(
    approval: StudyApproval, decision: Decision, time: datetime, by: str | None = None, reason: str | None = None
) -> Record:
    study = approval.description
    return Record(
        name=f"{PREFIX}{approval.id}-{decision.lower()}",
        time=time.replace(microsecond=0),
        decision=decision,
        by=by,
        reason=reason and reason[:_INDEXED_CHARACTERS],
        job="",
        job_uid="",
        site=approval.template.get("site", ""),
        site_job="",
        digest="",
        title=approval.title,
        purpose=study.get("purpose", "")[:_INDEXED_CHARACTERS] or None,
        ethics_reference=study.get("ethicsReference"),
        study=approval.id,
    )


def add_studies(history: History, register: Register, now: datetime) -> History:
    """Return a history with the decisions in the register that the operator has not recorded yet."""
    known = {each.name for each in history.records}
    steps = (record for approval in register.approvals for record in describe_study(approval, now))
    missing = [each for each in steps if each.name not in known]
    return History(_sort([*history.records, *missing]), history.gaps)


def encode(record: Record, job: StoredJob, policy: Raw | None) -> str:
    """Return the data of a record, in base64."""
    metadata = {key: job.raw["metadata"][key] for key in ("name", "uid", "generation", "creationTimestamp")}
    metadata["annotations"] = {DENIAL_REASON_ANNOTATION: record.reason} if record.reason else {}
    kept = ("observedGeneration", "approvedDigest", "signedBy", "decidedBy")
    status = {key: job.status[key] for key in kept if key in job.status}
    status["conditions"] = [job.condition("Accepted")]
    site_job = {"metadata": metadata, "spec": job.raw["spec"], "status": status}
    return _pack({"siteJob": site_job}, policy)


def encode_study(approval: StudyApproval, policy: Raw | None) -> str:
    """Return the data of a study's record, in base64."""
    return _pack({"study": approval.model_dump(mode="json")}, policy)


def _pack(subject: Raw, policy: Raw | None) -> str:
    document = {"format": VERSION, **subject, "policy": policy and _reduce_policy(policy)}
    return base64.b64encode(gzip.compress(json.dumps(document, ensure_ascii=False).encode(), mtime=0)).decode()


def decode(record: Record, config_map: Raw) -> tuple[StoredJob, StoredPolicy]:
    """Return the job and the policy in a record. Raises UnreadableError."""
    site_job, policy = _unpack(record, config_map, "siteJob")
    job = StoredJob(site_job)
    if job.digest != record.digest:
        raise UnreadableError(f"the record {record.name} does not have the digest that was decided on")
    return job, policy


def decode_study(record: Record, config_map: Raw) -> StudyApproval:
    """Return the approval in a study's record. Raises UnreadableError."""
    approval, _ = _unpack(record, config_map, "study")
    try:
        return StudyApproval.model_validate(approval)
    except ValidationError:
        raise UnreadableError(f"the record {record.name} is damaged, or is from a later release") from None


def _unpack(record: Record, config_map: Raw, subject: str) -> tuple[Raw, StoredPolicy]:
    try:
        packed = base64.b64decode(config_map["binaryData"][DATA_KEY])
        document = json.loads(zlib.decompressobj(wbits=31).decompress(packed, _MOST_JSON_BYTES))
        policy = _read_recorded_policy(document["policy"]) if document["policy"] else StoredPolicy()
        return document[subject], policy
    except KeyError, TypeError, ValueError, zlib.error:
        raise UnreadableError(f"the record {record.name} is damaged") from None


def read_index(config_maps: Iterable[Raw]) -> History:
    """Return the history from the metadata of its ConfigMaps."""
    records, gaps = [], []
    for raw in config_maps:
        name, annotations = raw["metadata"]["name"], raw["metadata"].get("annotations") or {}
        try:
            record = Record.model_validate_json(annotations.get(INDEX_ANNOTATION, ""))
        except ValidationError:
            gaps.append(f"the record {name} is damaged, or is from a later release")
            continue
        if record.format > VERSION:
            gaps.append(f"the record {name} has {version_text(record.format, VERSION)}")
        else:
            records.append(record.model_copy(update={"name": name}))
    return History(_sort(records), tuple(gaps))


def _sort(records: Iterable[Record]) -> tuple[Record, ...]:
    return tuple(sorted(records, key=lambda each: (each.time, each.name), reverse=True))


def choose_earlier(job: StoredJob, history: History) -> Record | None:
    """Return the record to compare a job with: its version that was decided on, else the closest approved job."""
    if (decided := job.spec.approval) is not None:
        return next((each for each in history.records if each.digest == decided.digest != job.digest), None)

    def rank(record: Record) -> tuple[object, ...]:
        return *measure_likeness(job, record.job, record.title, record.workflow), record.time

    of_jobs = [each for each in history.records if each.study is None]
    latest = {each.digest: each for each in reversed(of_jobs) if each.decision in BY_A_PERSON}
    approved = (each for each in latest.values() if each.decision == "Approved" and each.site == job.site)
    return max(approved, key=rank, default=None)


def _choose_name(digest: str, identity: str, stored: Iterable[str]) -> str:
    """Return the name of an assignment's last record if that has the same decision, else that of its next record."""
    start, end = f"{PREFIX}{digest[:32]}-", f"-{identity[:6]}"
    last = max((name for name in stored if name.startswith(start)), default="")
    if last.endswith(end):
        return last
    count = last.removeprefix(start).partition("-")[0]
    number = int(count) + 1 if count.isdecimal() else 1
    return f"{start}{number:04d}{end}"


def _reduce_policy(raw: Raw) -> dict[str, Any]:
    """Return what decides on a job and on what leaves. pods.env may hold a proxy's password."""
    pods = {name: value for name, value in (raw["spec"].get("pods") or {}).items() if name != "env"}
    metadata = {"generation": raw["metadata"]["generation"]}
    return {"metadata": metadata, "spec": {**raw["spec"], "pods": pods}}


def _read_recorded_policy(raw: Raw) -> StoredPolicy:
    """Return the policy of a record as it applied then. Some records note that lastWords defaulted to Full."""
    conditions = (raw.get("status") or {}).get("conditions") or ()
    if {"type": "LastWordsDefault", "reason": "Full"} not in conditions:
        return read_policy(raw)
    limits = raw["spec"].get("limits") or {}
    exchange = {"lastWords": "Full", **(limits.get("exchange") or {})}
    return read_policy({**raw, "spec": {**raw["spec"], "limits": {**limits, "exchange": exchange}}})
