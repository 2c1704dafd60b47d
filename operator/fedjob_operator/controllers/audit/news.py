"""The entries that a sighting adds to a log, given what the log has recorded.  PURE

A sighting that the log knows adds nothing, so a new leader may repeat all of its predecessor's. Each function updates
`recorded` before it yields an entry, so a caller may stop after any entry and repeat the sighting for the rest.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from fedjob.trust.audit import archives

from ... import names
from ...resources.observed import stamp
from .recorded import JobRecord, Recorded, key_of
from .sightings import (
    ArchiveSighting,
    DeletionSighting,
    Facts,
    JobSighting,
    LedgerSighting,
    PolicySighting,
    Sighting,
    SnapshotSighting,
    StudySighting,
)

_MARK_DIGITS = 32
# In a decision. Its digest covers the study, and its message tells of an end.
_NO_NEWS = frozenset({"policyGeneration", "title", "ethicsReference", "decided", "studyEnded"})
_UNQUOTED = frozenset({"pods.env"})  # may hold a proxy's password, and entries are logged


class News(NamedTuple):
    """An entry that is not chained yet."""

    event: str
    facts: Facts


def of(recorded: Recorded, sighting: Sighting) -> Iterator[News]:
    """Yield the entries for any sighting, and update `recorded`."""
    match sighting:
        case JobSighting():
            return of_job(recorded, sighting)
        case DeletionSighting():
            return of_deletion(recorded, sighting)
        case PolicySighting():
            return of_policy(recorded, sighting)
        case LedgerSighting():
            return of_ledger(recorded, sighting)
        case StudySighting():
            return of_studies(recorded, sighting)
        case SnapshotSighting():
            return of_snapshots(recorded, sighting)
        case ArchiveSighting():
            return of_archive(recorded, sighting)


def of_policy(recorded: Recorded, policy: PolicySighting) -> Iterator[News]:
    """Yield the entries for a policy, and update `recorded`."""
    if policy.version == recorded.policy:
        return
    before = recorded.policy.partition("/")[0]
    if before and before != policy.uid:
        recorded.policy, recorded.parts = "", {}
        yield News("policy", {"reason": "Deleted"})
    parts = {path: _mark(text) for path, text in policy.parts.items()}
    changed = sorted(path for path in {*parts, *recorded.parts} if parts.get(path) != recorded.parts.get(path))
    recorded.policy, recorded.parts = policy.version, parts
    if policy.uid:
        values = {path: policy.parts.get(path) for path in changed if path not in _UNQUOTED}
        facts = {"generation": policy.generation, "digest": policy.digest, "changed": changed, "values": values}
        yield News("policy", {"reason": "Changed" if before == policy.uid else "Created", **facts})


def of_ledger(recorded: Recorded, ledger: LedgerSighting) -> Iterator[News]:
    """Yield an entry for each new one of the ledger, and update `recorded`."""
    hashes = [entry.hash for entry in ledger.entries]
    first = hashes.index(recorded.ledger) + 1 if recorded.ledger in hashes else 0
    for entry in ledger.entries[first:]:
        recorded.ledger = entry.hash
        yield News(entry.event, {**entry.facts, "entry": entry.seq})


def of_studies(recorded: Recorded, sighting: StudySighting) -> Iterator[News]:
    """Yield an entry for each approval and each withdrawal of a study, and update `recorded`."""
    present = {each.id for each in sighting.approvals}
    recorded.studies = {study: reason for study, reason in recorded.studies.items() if study in present}
    for each in sighting.approvals:
        identity = {"study": each.id, "title": each.title, "ethicsReference": each.description.get("ethicsReference")}
        if each.id not in recorded.studies:
            recorded.studies = {**recorded.studies, each.id: "Approved"}
            terms = each.model_dump(mode="json", include={"until", "max_jobs", "digest", "submitter"})
            yield News(
                "study", {**identity, "reason": "Approved", "approver": each.by, "decided": stamp(each.time), **terms}
            )
        if (end := each.withdrawal) and recorded.studies[each.id] != "Withdrawn":
            recorded.studies = {**recorded.studies, each.id: "Withdrawn"}
            facts = {"approver": end.by, "decided": stamp(end.time), "message": end.reason}
            yield News("study", {**identity, "reason": "Withdrawn", **facts})


def of_snapshots(recorded: Recorded, sighting: SnapshotSighting) -> Iterator[News]:
    """Yield an entry when a snapshot is taken and when it is deleted, and update `recorded`."""
    for each in sighting.snapshots:
        identity = {"job": each.job, "jobUID": each.job_uid, "site": each.site}
        facts = {**identity, "data": each.data, "query": each.query, "snapshot": each.digest}
        is_recorded = each.id in recorded.snapshots
        if each.rows is not None and each.state != "Deleted" and not is_recorded:
            recorded.snapshots = (*recorded.snapshots, each.id)
            yield News("snapshot", {"reason": "Taken", **facts, "rows": each.rows, "claim": each.claim})
        elif each.state == "Deleted" and is_recorded:
            recorded.snapshots = tuple(other for other in recorded.snapshots if other != each.id)
            yield News("snapshot", {"reason": "Deleted", **facts})


def of_job(recorded: Recorded, job: JobSighting) -> Iterator[News]:
    """Yield the entries for a SiteJob, and update `recorded`. A full log gets only the ends of its runs."""
    key, runs = key_of(job.uid), job.runs
    record = recorded.jobs.get(key, JobRecord())
    if job.decision is not None and not recorded.full:
        mark = _mark({name: value for name, value in job.decision.items() if name not in _NO_NEWS})
        if record.decision != mark:
            # The run was stopped under the last decision, and has ended unseen; it is about to start again.
            if record.run and record.open_run in {runs.starts, runs.awaited} - {0}:
                ended = {**record.run, "reason": runs.otherwise}
                recorded.jobs[key] = record = record._replace(run=None)
                yield News("end", ended)
            recorded.jobs[key] = record = record._replace(decision=mark)
            yield News("decision", {**job.identity, **job.decision})
    if record.run and record.open_run not in {runs.starts, runs.active, runs.awaited, runs.stopping} - {0}:
        ended = {**record.run, **runs.ends.get(record.open_run, {"reason": runs.otherwise})}
        recorded.jobs[key] = record = record._replace(run=None)
        yield News("end", ended)
    if recorded.full:
        return
    if runs.anchor is not None and record.anchor != (mark := _mark(runs.anchor[1].hash)):
        recorded.jobs[key] = record = record._replace(anchor=mark)
        yield News("anchor", {**job.identity, "run": runs.anchor[0], "head": vars(runs.anchor[1])})
    if job.report is not None and record.report != (mark := _mark(job.report)):
        recorded.jobs[key] = record = record._replace(report=mark)
        yield News("release", {**job.identity, "purpose": "Status", "receiver": "hub", **job.report})
    if (run := runs.starts or runs.active) and not record.run:
        started = {**job.identity, "run": run}
        recorded.jobs[key] = record._replace(run=started)
        yield News("start", {**started, **job.start, "reason": None if runs.starts else "AlreadyRunning"})


def of_deletion(recorded: Recorded, deletion: DeletionSighting) -> Iterator[News]:
    """Yield the end of the run of a SiteJob that is gone, if it has one, and update `recorded`."""
    record = recorded.jobs.get(deletion.key, JobRecord())
    if record.run:
        recorded.jobs[deletion.key] = record._replace(run=None)
        yield News("end", {**record.run, "reason": "Deleted"})


def of_archive(recorded: Recorded, sighting: ArchiveSighting) -> Iterator[News]:
    """Yield the entry for an archive, and update `recorded`."""
    if recorded.archive != sighting.archive.place:
        recorded.archive = sighting.archive.place
        yield News(archives.EVENT, sighting.archive.facts)


def of_room(recorded: Recorded, *, full: bool) -> Iterator[News]:
    """Yield an entry if the log has become full, or has room again, and update `recorded`."""
    if recorded.full != full:
        recorded.full = full
        yield News("log", {"reason": "Full" if full else "Resumed"})


def _mark(value: object) -> str:
    return names.digest(json.dumps(value, sort_keys=True), _MARK_DIGITS)
