"""What some jobs have sent from a site, in total and after their permission ended.  PURE"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from ..audit.chain import Entry
from ..audit.search import find_jobs, read_job_uid
from .history import Record
from .register import Register, StudyApproval
from .stored import StoredJob

_UPDATES: Final = ("Update", "MaskedUpdate")


@dataclass(frozen=True)
class AuditLogs:
    """A site's entries, the oldest first. is_whole: they include the archive and the logs of all clients."""

    entries: Sequence[Entry]
    is_whole: bool

    @property
    def has_gap(self) -> bool:
        """Whether the operator's first entries are missing, because they are archived or unreadable."""
        return not self.is_whole and not (self.entries and self.entries[0].seq == 1)


@dataclass(frozen=True)
class Stop:
    """The end of a permission. study: the ID of the approval that has ended, if any."""

    time: datetime
    study: str | None = None


@dataclass(frozen=True)
class Amount:
    """The transfers of one purpose. count: each part of a message is one."""

    purpose: str
    count: int
    size_bytes: int


@dataclass(frozen=True)
class Sent:
    """What has left the site. What jobs have sent under a later approval counts only in the total.

    total, after_stop: by the clients' logs; None if these were not read. rounds: with a model update. rounds and
    size_bytes are lower bounds unless is_exact, as a client's last report is lost with its pod.
    stopped: when the permission ended, if it has. ran_until: when the site recorded the last end of a script after
    that. may_have_run: a script was or may have been alive after it.
    """

    rounds: int
    size_bytes: int
    is_exact: bool
    total: tuple[Amount, ...] | None
    stopped: datetime | None
    after_stop: tuple[Amount, ...] | None
    ran_until: datetime | None
    may_have_run: bool


def sum_for_job(logs: AuditLogs, job: StoredJob, register: Register | None, now: datetime) -> Sent:
    """Return what a job has sent."""
    return _sum_sent(logs, {job.uid}, [job], _find_stop(job, register, now))


def sum_for_record(logs: AuditLogs, record: Record) -> Sent:
    """Return what the job in a record of the history has sent."""
    is_permission = record.decision in ("Approved", "Allowed")
    return _sum_sent(logs, {record.job_uid}, [], None if is_permission else Stop(record.time))


def sum_for_study(logs: AuditLogs, approval: StudyApproval, jobs: Sequence[StoredJob], now: datetime) -> Sent:
    """Return what all jobs of a study have sent, including deleted ones. jobs: those that the site still has."""
    uids = find_jobs(logs.entries, approval.title, approval.team) | {job.uid for job in jobs}
    end = approval.find_stop(now)
    sent = _sum_sent(logs, uids, jobs, Stop(end, approval.id) if end else None)
    return replace(sent, is_exact=sent.is_exact and not logs.has_gap)  # the archive may name further jobs


def _find_stop(job: StoredJob, register: Register | None, now: datetime) -> Stop | None:
    """Return since when a job may not run, whether or not the operator has applied that; None if it may."""
    if job.denied_at is not None:
        return Stop(job.denied_at)
    if register is not None and (job.study_ended or register.has_revoked(job, now)):
        ends = [Stop(time, each.id) for each in register.list_for(job) if (time := each.find_stop(now))]
        if ends:
            return max(ends, key=lambda each: each.time)
    accepted = job.condition("Accepted")
    if accepted.get("status") == "False" and "lastTransitionTime" in accepted:
        return Stop(job.study_ended or datetime.fromisoformat(accepted["lastTransitionTime"]))
    return None


def _sum_sent(logs: AuditLogs, uids: Collection[str], jobs: Sequence[StoredJob], stop: Stop | None) -> Sent:
    """Return what the jobs with these UIDs have sent. jobs: those of them that the site still has."""
    entries = [each for each in logs.entries if read_job_uid(each) in uids]
    until_accepted = _select_until_accepted(entries, stop) if stop else []
    late = [each for each in until_accepted if stop and each.time >= _write_time(stop.time)]
    ends = [each.time for each in late if (each.writer, each.event) == ("operator", "end")]
    is_unfinished = bool(_find_open_runs(until_accepted))

    counts = [job.counts for job in jobs if job.counts]
    rounds = sum(each.rounds for each in counts)
    size_bytes = sum(each.bytes_sent for each in counts)
    total = _sum_releases(entries) if logs.is_whole else None
    if total:
        rounds = max(_count_rounds(entries), rounds)
        size_bytes = sum(each.size_bytes for each in total)
    return Sent(
        rounds=rounds,
        size_bytes=size_bytes,
        is_exact=logs.is_whole or _has_last_reports(logs, uids, jobs),
        total=total,
        stopped=stop.time if stop else None,
        after_stop=_sum_releases(late) if stop and logs.is_whole else None,
        ran_until=datetime.fromisoformat(max(ends)) if ends else None,
        may_have_run=stop is not None and (bool(ends) or is_unfinished or not _reaches_back(logs, stop)),
    )


def _has_last_reports(logs: AuditLogs, uids: Collection[str], jobs: Sequence[StoredJob]) -> bool:
    """Return whether the counts of some jobs are final. Only a script that has finished is sure to leave its report."""
    if any(job.has_started and job.condition("Finished").get("reason") != "Succeeded" for job in jobs):
        return False
    deleted = set(uids) - {job.uid for job in jobs}
    started = {read_job_uid(each) for each in logs.entries if each.event == "start"}
    return not deleted or (not logs.has_gap and deleted.isdisjoint(started))


def _select_until_accepted(entries: Iterable[Entry], stop: Stop) -> list[Entry]:
    """Return the entries of each job until the site has accepted it again after a stop."""
    since = _write_time(stop.time)
    accepted_again = set()
    selected = []
    for entry in entries:
        is_acceptance = (entry.writer, entry.event, entry.facts.get("reason")) == ("operator", "decision", "Accepted")
        is_under_ended_approval = stop.study is not None and entry.facts.get("study") == stop.study
        if is_acceptance and entry.time >= since and not is_under_ended_approval:
            accepted_again.add(read_job_uid(entry))
        if read_job_uid(entry) not in accepted_again:
            selected.append(entry)
    return selected


def _find_open_runs(entries: Iterable[Entry]) -> set[str]:
    """Return the UIDs of the jobs whose last start has no end."""
    runs = (each for each in entries if each.writer == "operator" and each.event in ("start", "end"))
    last = {read_job_uid(each): each.event for each in runs}
    return {uid for uid, event in last.items() if event == "start"}


def _reaches_back(logs: AuditLogs, stop: Stop) -> bool:
    """Return whether the logs begin before a stop. Earlier entries may be archived, or unreadable."""
    return not logs.has_gap or (bool(logs.entries) and logs.entries[0].time <= _write_time(stop.time))


def _count_rounds(entries: Iterable[Entry]) -> int:
    updates = (each for each in entries if each.event == "release" and each.facts.get("purpose") in _UPDATES)
    return len({(read_job_uid(each), str(each.facts.get("round"))) for each in updates})


def _sum_releases(entries: Iterable[Entry]) -> tuple[Amount, ...]:
    amounts: dict[str, Amount] = {}
    for entry in entries:
        if entry.event != "release":
            continue
        purpose = str(entry.facts.get("purpose"))
        before = amounts.get(purpose, Amount(purpose, 0, 0))
        count = _read_number(entry.facts.get("count")) or 1
        size_bytes = _read_number(entry.facts.get("bytes"))
        amounts[purpose] = Amount(purpose, before.count + count, before.size_bytes + size_bytes)
    return tuple(amounts.values())


def _read_number(value: object) -> int:
    """Return a count from a client's log, into which a script can write any value."""
    return value if type(value) is int and 0 <= value < 2**63 else 0


def _write_time(time: datetime) -> str:
    """Return a time as entries have it."""
    return time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
