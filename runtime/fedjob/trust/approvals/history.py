"""A site's own history: a record of each assignment that it has decided on.  PURE

A record is an immutable ConfigMap without an owner, so it outlives the job. An annotation has its index entry, which is
all that lists and searches read. Its data is the SiteJob and the policy at the time of the decision, as gzipped JSON.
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
from .changes import measure_likeness
from .register import Withdrawal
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

Decision = Literal["Approved", "Denied", "Withdrawn", "Allowed", "Refused"]


class Record(BaseModel):
    """The index entry of a decision. job: NAMESPACE/NAME at the hub. by, reason: of a person."""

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

    def matches(self, search: str) -> bool:
        """Return whether its study, names or digest contain a search."""
        return self.mentions(search) or self.digest == search or _contains((self.job, self.by), search)

    def mentions(self, search: str) -> bool:
        """Return whether its study contains a search."""
        return _contains((self.title, self.purpose, self.ethics_reference), search)


@dataclass(frozen=True)
class History:
    """records: the newest first. gaps: what is missing from them, and why."""

    records: tuple[Record, ...] = ()
    gaps: tuple[str, ...] = ()


def describe_decision(
    job: StoredJob, now: datetime, stored: Iterable[str] = (), withdrawal: Withdrawal | None = None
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
    )


def encode(record: Record, job: StoredJob, policy: Raw | None) -> str:
    """Return the data of a record, in base64."""
    metadata = {key: job.raw["metadata"][key] for key in ("name", "uid", "generation", "creationTimestamp")}
    metadata["annotations"] = {DENIAL_REASON_ANNOTATION: record.reason} if record.reason else {}
    kept = ("observedGeneration", "approvedDigest", "signedBy", "decidedBy")
    status = {key: job.status[key] for key in kept if key in job.status}
    status["conditions"] = [job.condition("Accepted")]
    site_job = {"metadata": metadata, "spec": job.raw["spec"], "status": status}
    document = {"format": VERSION, "siteJob": site_job, "policy": policy and _reduce_policy(policy)}
    return base64.b64encode(gzip.compress(json.dumps(document, ensure_ascii=False).encode(), mtime=0)).decode()


def decode(record: Record, config_map: Raw) -> tuple[StoredJob, StoredPolicy]:
    """Return the job and the policy in a record. Raises UnreadableError."""
    try:
        packed = base64.b64decode(config_map["binaryData"][DATA_KEY])
        document = json.loads(zlib.decompressobj(wbits=31).decompress(packed, _MOST_JSON_BYTES))
        job = StoredJob(document["siteJob"])
        policy = _read_recorded_policy(document["policy"]) if document["policy"] else StoredPolicy()
    except (KeyError, TypeError, ValueError, zlib.error):
        raise UnreadableError(f"the record {record.name} is damaged") from None
    if job.digest != record.digest:
        raise UnreadableError(f"the record {record.name} does not have the digest that was decided on")
    return job, policy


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
    return History(tuple(sorted(records, key=lambda each: (each.time, each.name), reverse=True)), tuple(gaps))


def choose_earlier(job: StoredJob, history: History) -> Record | None:
    """Return the record to compare a job with: its version that was decided on, else the closest approved job."""
    if (decided := job.spec.approval) is not None:
        return next((each for each in history.records if each.digest == decided.digest != job.digest), None)

    def rank(record: Record) -> tuple[object, ...]:
        return *measure_likeness(job, record.job, record.title, record.workflow), record.time

    latest = {each.digest: each for each in reversed(history.records) if each.decision in BY_A_PERSON}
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


def _contains(texts: Iterable[str | None], search: str) -> bool:
    return any(_fold(search) in _fold(text) for text in texts if text)


def _fold(text: str) -> str:
    return " ".join(text.casefold().split())
