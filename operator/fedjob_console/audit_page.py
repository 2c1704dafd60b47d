"""The audit log of a site: its entries, the result of their verification, and a download."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

from aiohttp import web

from fedjob.trust.audit import verification
from fedjob.trust.audit.chain import Entry, is_of_job
from fedjob.trust.audit.verification import Verified

from .paging import read_search, select_page
from .server import Visit
from .site_source import AuditLogs, SiteSource
from .wording import describe_entry

_REUSE_PER_SECOND_OF_READING: Final = 20
_ENTRIES_PER_WRITE: Final = 256


@dataclass(frozen=True)
class Audit:
    """A verified log. entries: the oldest first. is_whole: see `AuditLogs`."""

    entries: Sequence[Entry]
    verified: Verified
    is_whole: bool
    read_at: datetime


@dataclass
class AuditPage:
    """All visitors share one reading of the log, which is reused for longer the longer it has taken."""

    source: SiteSource
    _reading: asyncio.Task[Audit] | None = field(default=None, init=False)
    _reusable_until: float = field(default=-math.inf, init=False)

    async def show(self, visit: Visit) -> web.Response:
        """Show the newest entries, or those of one job, or those whose description contains the search."""
        audit = await self._read()
        search = read_search(visit.request.query)
        records = (await self.source.site.read_history()).records if search else ()
        studies = {each.job_uid for each in records if each.mentions(search)}
        entries = await asyncio.to_thread(_search, audit.entries, search, studies)
        return visit.show("audit", audit=audit, page=select_page(entries, visit.request.query), search=search)

    async def download(self, visit: Visit) -> web.StreamResponse:
        """Send the entries as a file that `fedjob audit verify` accepts."""
        audit = await self._read()
        return await visit.download(f"fedjob-audit-{audit.read_at:%Y%m%dT%H%M%SZ}.jsonl", _write_lines(audit.entries))

    async def _read(self) -> Audit:
        if self._reading is None or (self._reading.done() and time.monotonic() >= self._reusable_until):
            self._reading = asyncio.create_task(self._read_again())
        return await asyncio.shield(self._reading)

    async def _read_again(self) -> Audit:
        began = time.monotonic()
        audit = await asyncio.to_thread(_verify, await self.source.read_audit_logs())
        self._reusable_until = began + _REUSE_PER_SECOND_OF_READING * (time.monotonic() - began)
        return audit


def _search(entries: Sequence[Entry], search: str, studies: set[str]) -> list[Entry]:
    """Return the entries that match, the newest first. studies: the UIDs of jobs whose study matches."""
    if not search:
        return list(reversed(entries))
    wanted = search.casefold()
    job = search.rpartition("/")[2]

    def matches(entry: Entry) -> bool:
        is_of_study = not studies.isdisjoint((str(entry.facts.get("jobUID")), *entry.chain.split("/")[2:-1]))
        return is_of_study or is_of_job(entry, job) or wanted in describe_entry(entry).casefold()

    return list(filter(matches, reversed(entries)))


def _verify(read: AuditLogs) -> Audit:
    verified = verification.verify(read.logs, all_clients=read.is_whole, without_archives=not read.is_whole)
    return Audit(list(read.logs.entries()), verified, read.is_whole, datetime.now(UTC))


def _write_lines(entries: Sequence[Entry]) -> Iterator[str]:
    for start in range(0, len(entries), _ENTRIES_PER_WRITE):
        yield "".join(entry.line for entry in entries[start : start + _ENTRIES_PER_WRITE])
