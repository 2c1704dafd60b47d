"""The pages of a hub about its sites: those that a person's teams may use, and what one of them has published."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from fedjob.cluster.catalogs import columns
from fedjob.cluster.catalogs.reading import describe_catalog, read_specs
from fedjob.cluster.client import Connection
from fedjob.cluster.errors import ApiFailure, ClusterError

from .paging import select_page
from .problems import Problem, not_found
from .server import Route, Visit

_NAME: Final = "[a-z0-9][a-z0-9-]{0,62}"


@dataclass
class CatalogPages:
    """explain: as that of `ConsoleServer`."""

    cluster: Connection
    explain: Callable[[Exception], Awaitable[Problem | None]]

    def list_routes(self) -> list[Route]:
        """Return the routes of both pages."""
        return [
            Route("GET", "catalog", self._show_list, "Catalog"),
            Route("GET", f"catalog/{{namespace:{_NAME}}}/{{site:{_NAME}}}", self._show_site),
        ]

    async def _show_list(self, visit: Visit) -> web.Response:
        specs = {}
        failures = {}
        for namespace in visit.person.namespaces:
            try:
                specs.update(await read_specs(self.cluster, namespace))
            except (ApiFailure, ClusterError) as e:
                failures[namespace] = await self.explain(e)
        return visit.show("catalogs", page=select_page(list(specs.items()), visit.request.query), failures=failures)

    async def _show_site(self, visit: Visit) -> web.Response:
        namespace = visit.request.match_info["namespace"]
        site = visit.request.match_info["site"]
        if not visit.person.may_see(namespace):
            raise not_found()
        spec = (await read_specs(self.cluster, namespace)).get((namespace, site))
        if spec is None:
            raise not_found()
        return visit.show("catalog", team=namespace, catalog=describe_catalog(site, spec), columns=columns)
