"""The pages of a site's history: its decisions, and each job as it was decided on."""

from __future__ import annotations

from dataclasses import dataclass

from aiohttp import web

from fedjob.cluster.sites.records import review_record
from fedjob.cluster.sites.site import Site
from fedjob.trust.approvals.stored import UnreadableError

from .paging import read_search, select_page
from .problems import Problem, not_found
from .server import Visit


@dataclass(frozen=True)
class HistoryPages:
    """The handlers of one site."""

    site: Site

    async def show_list(self, visit: Visit) -> web.Response:
        """Show the newest decisions, or those that match the search."""
        history = await self.site.read_history()
        search = read_search(visit.request.query)
        records = [each for each in history.records if each.matches(search)]
        return visit.show("history", page=select_page(records, visit.request.query), gaps=history.gaps, search=search)

    async def show_record(self, visit: Visit) -> web.Response:
        """Show the record with a name, or the last one of a SiteJob."""
        name = visit.request.match_info["name"]
        history = await self.site.read_history()
        record = next((each for each in history.records if name in (each.name, each.site_job)), None)
        if record is None:
            raise not_found()
        try:
            found = await review_record(self.site, record)
        except UnreadableError as e:
            raise Problem(
                409, "The console cannot read this record", "Tell the site's administrator.", str(e)
            ) from None
        return visit.show("job", job=found, record=record, error="", can_approve=False, can_deny=False)
