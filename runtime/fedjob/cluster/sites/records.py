"""Reading a site's history of decisions and what its jobs have sent, for the commands and the console."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path

from ...base.files import atomic_write, make_folder
from ...trust.approvals import history
from ...trust.approvals.history import Record
from ...trust.approvals.register import Register, StudyApproval
from ...trust.approvals.review import Review, review
from ...trust.approvals.sent import AuditLogs
from ...trust.approvals.stored import StoredJob, UnreadableError
from ..errors import ApiFailure
from .site import Site


async def find_study(site: Site, register: Register, approval_id: str) -> StudyApproval | None:
    """Return the approval with an ID, from the history if the register has dropped it."""
    if approval := register.find(approval_id):
        return approval
    records = [each for each in (await site.read_history()).records if each.study == approval_id]
    return next(iter(await read_dropped(site, records, register)), None)


async def read_dropped(site: Site, records: Sequence[Record], register: Register) -> list[StudyApproval]:
    """Return the readable approvals in some records that the register no longer has."""
    latest = {each.study: each for each in reversed(records) if each.study and not register.find(each.study)}
    approvals = []
    for record in latest.values():
        with contextlib.suppress(UnreadableError):
            approvals.append(history.decode_study(record, await site.read_record(record.name)))
    return approvals


async def read_logs(site: Site) -> AuditLogs:
    """Return the site's audit logs, which are empty if the user may not read them."""
    try:
        return AuditLogs(list((await site.read_audit_logs()).entries()), site.reads_all_logs)
    except ApiFailure as e:
        if e.status != 403:
            raise
        return AuditLogs((), is_whole=False)


async def review_record(site: Site, record: Record) -> Review:
    """Return the description of a job as of its decision. Raises UnreadableError."""
    job, policy = history.decode(record, await site.read_record(record.name))
    return review(job, policy, record.time)


async def read_earlier(site: Site, job: StoredJob) -> list[StoredJob]:
    """Return the recorded job that a job is to be compared with, if there is one."""
    try:
        record = history.choose_earlier(job, await site.read_history())
        return [history.decode(record, await site.read_record(record.name))[0]] if record else []
    except UnreadableError:
        return []


async def archive(site: Site, index: history.History, folder: Path) -> int:
    """Move the policy's decisions on jobs that are gone to files, and return their number. Raises OSError too."""
    present = {job.name async for job in site.list_jobs()}
    old = [each for each in index.records if each.is_automatic and each.site_job not in present]
    make_folder(folder)
    for record in old:
        raw = await site.read_record(record.name)
        atomic_write(folder / f"{record.name}.json", json.dumps(raw).encode(), durable=True)
        await site.remove_record(record.name)
    return len(old)
