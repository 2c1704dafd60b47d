"""The pages of a site's history: its decisions, and each job as it was decided on."""

from __future__ import annotations

from dataclasses import dataclass

from aiohttp import web

from fedjob.cluster.sites.records import review_record
from fedjob.trust.approvals.history import add_studies
from fedjob.trust.approvals.sent import sum_for_record
from fedjob.trust.approvals.stored import UnreadableError

from .audit_page import AuditPage
from .paging import read_search, select_page
from .problems import Problem, not_found
from .server import Visit
from .site_source import SiteSource


@dataclass(frozen=True)
class HistoryPages:
    """The handlers of one site."""

    source: SiteSource
    audit: AuditPage

    async def show_list(self, visit: Visit) -> web.Response:
        """Show the newest decisions, or those that match the search."""
        site = self.source.site
        register = await site.read_studies()
        history = add_studies(await site.read_history(), register, site.read_time())
        search = read_search(visit.request.query)
        records = [each for each in history.records if each.matches(search)]
        jobs = [each.job for each in await self.source.list_entries() if each.job.mentions(search)]
        return visit.show(
            "history",
            page=select_page(records, visit.request.query),
            gaps=history.gaps,
            search=search,
            waiting=sum(job.is_undecided for job in jobs) if search else 0,
            stopping=len(register.list_stopping(jobs, site.read_time())),
        )

    async def show_record(self, visit: Visit) -> web.Response:
        """Show the record with a name, or the last one of a SiteJob."""
        name = visit.request.match_info["name"]
        history = await self.source.site.read_history()
        record = next((each for each in history.records if name in (each.name, each.site_job)), None)
        if record is None:
            raise not_found()
        if record.study:
            return visit.redirect(f"inbox/studies/{record.study}")
        try:
            found = await review_record(self.source.site, record)
        except UnreadableError as e:
            raise Problem(
                409, "The console cannot read this record", "Tell the site's administrator.", str(e)
            ) from None
        reading = await self.audit.find_sent(lambda logs: sum_for_record(logs, record))
        return visit.show(
            "job",
            job=found,
            record=record,
            job_uid=record.job_uid,
            has_started=True,  # the job may have run after this decision
            reading=reading,
            error="",
            overtaken="",
            can_approve=False,
            can_deny=False,
        )
