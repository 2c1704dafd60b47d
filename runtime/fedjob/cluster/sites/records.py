"""Reading a site's history of decisions, for the commands and the console."""

from __future__ import annotations

import json
from pathlib import Path

from ...base.files import atomic_write, make_folder
from ...trust.approvals import history
from ...trust.approvals.history import Record
from ...trust.approvals.review import Review, review
from ...trust.approvals.stored import StoredJob, UnreadableError
from .site import Site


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
    old = [each for each in index.records if each.decision not in history.BY_A_PERSON and each.site_job not in present]
    make_folder(folder)
    for record in old:
        raw = await site.read_record(record.name)
        atomic_write(folder / f"{record.name}.json", json.dumps(raw).encode(), durable=True)
        await site.remove_record(record.name)
    return len(old)
