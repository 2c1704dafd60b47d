"""The audit log of a site: its entries, the result of their verification, and a download."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from aiohttp import web

from fedjob.cluster.errors import ApiFailure, ClusterError
from fedjob.cluster.sites.site import Site
from fedjob.errors import FedJobError
from fedjob.trust.approvals.sent import AuditLogs, Sent
from fedjob.trust.audit import verification
from fedjob.trust.audit.chain import Entry, is_of_job
from fedjob.trust.audit.logs import Logs
from fedjob.trust.audit.search import select_study
from fedjob.trust.audit.verification import Verified

from .paging import read_search, select_page
from .server import Visit
from .wording import describe_entry

_REUSE_PER_SECOND_OF_READING: Final = 20
_ENTRIES_PER_WRITE: Final = 256
_PATIENCE_SECONDS: Final = 2.0  # of other pages, whose forms must not wait for a long log


@dataclass(frozen=True)
class Audit(AuditLogs):
    """A verified log."""

    verified: Verified
    read_at: datetime


@dataclass
class AuditPage:
    """All visitors share one reading of the log, which is reused for longer the longer it has taken."""

    site: Site
    _reading: asyncio.Task[Audit] | None = field(default=None, init=False)
    _reusable_until: float = field(default=-math.inf, init=False)

    async def show(self, visit: Visit) -> web.Response:
        """Show the newest entries, or those of one job or study, or those whose description contains the search."""
        audit = await self._read()
        search = read_search(visit.request.query)
        records = (await self.site.read_history()).records if search else ()
        known = {each.study or each.job_uid for each in records if each.mentions(search)}
        entries = await asyncio.to_thread(_search, audit.entries, search, known)
        page = select_page(entries, visit.request.query)
        # A study's transfers can fill many pages, which would hide its approval.
        is_long = bool(search and page.following)
        studies = [each for each in entries if (each.writer, each.event) == ("operator", "study")] if is_long else []
        return visit.show("audit", audit=audit, page=page, search=search, studies=studies[: len(page.items)])

    async def download(self, visit: Visit) -> web.StreamResponse:
        """Send the entries as a file that `fedjob audit verify` accepts."""
        audit = await self._read()
        return await visit.download(f"fedjob-audit-{audit.read_at:%Y%m%dT%H%M%SZ}.jsonl", _write_lines(audit.entries))

    async def find_sent(self, add_up: Callable[[AuditLogs], Sent]) -> tuple[Audit, Sent] | None:
        """Return a reading of the log and a sum over it; None if the log cannot be read, or not at once."""
        try:
            audit = await asyncio.wait_for(self._read(), _PATIENCE_SECONDS)
        except ApiFailure, ClusterError, FedJobError, OSError:  # a timeout too
            return None
        return audit, await asyncio.to_thread(add_up, audit)

    async def _read(self) -> Audit:
        if self._reading is None or (self._reading.done() and time.monotonic() >= self._reusable_until):
            self._reading = asyncio.create_task(self._read_again())
        return await asyncio.shield(self._reading)

    async def _read_again(self) -> Audit:
        began = time.monotonic()
        read_at = self.site.read_time()
        logs = await self.site.read_audit_logs()
        audit = await asyncio.to_thread(_verify, logs, read_at, is_whole=self.site.reads_all_logs)
        self._reusable_until = began + _REUSE_PER_SECOND_OF_READING * (time.monotonic() - began)
        return audit


def _search(entries: Sequence[Entry], search: str, known: set[str]) -> list[Entry]:
    """Return the entries that match, the newest first. known: see `select_study`."""
    if not search:
        return list(reversed(entries))
    wanted = search.casefold()
    job = search.rpartition("/")[2]
    of_study = {entry.hash for entry in select_study(entries, search, known)}

    def matches(entry: Entry) -> bool:
        return entry.hash in of_study or is_of_job(entry, job) or wanted in describe_entry(entry).casefold()

    return list(filter(matches, reversed(entries)))


def _verify(logs: Logs, read_at: datetime, *, is_whole: bool) -> Audit:
    verified = verification.verify(logs, all_clients=is_whole, without_archives=not is_whole)
    return Audit(list(logs.entries()), is_whole, verified, read_at)


def _write_lines(entries: Sequence[Entry]) -> Iterator[str]:
    for start in range(0, len(entries), _ENTRIES_PER_WRITE):
        yield "".join(entry.line for entry in entries[start : start + _ENTRIES_PER_WRITE])
