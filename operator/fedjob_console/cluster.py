"""A console over a Kubernetes cluster: a site in a namespace, and the errors of the API server."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from fedjob.api.v1alpha1.names import SITE_JOB
from fedjob.cluster.access import access_review
from fedjob.cluster.access.rights import Right
from fedjob.cluster.client import Connection
from fedjob.cluster.errors import ApiFailure, ClusterError
from fedjob.cluster.sites.cluster_site import ClusterSite

from . import inbox
from .catalog_pages import CatalogPages
from .hub_pages import HubPages
from .login import Login
from .mirror import Mirror
from .problems import Problem
from .server import ConsoleServer, Route
from .site_pages import SitePages


def create_console(
    cluster: Connection, login: Login, title: str, *, shows_site: bool, shows_hub: bool, needs: Sequence[Right] = ()
) -> ConsoleServer:
    """Return a console. Its site is the connection's namespace. needs: for the remedy after a denied request."""
    errors = _Errors(cluster, needs)
    routes: list[Route] = []
    if shows_site:
        routes += SitePages(_ClusterSource(cluster)).list_routes()
    if shows_hub:
        routes += HubPages(cluster, errors.explain).list_routes()
        routes += CatalogPages(cluster, errors.explain).list_routes()
    return ConsoleServer(login, title, routes, errors.explain)


class _ClusterSource:
    """Implements `SiteSource`."""

    def __init__(self, cluster: Connection) -> None:
        self.site = ClusterSite(cluster)
        self._jobs = Mirror(cluster, SITE_JOB, cluster.namespace, inbox.create_entry)

    async def list_entries(self) -> Collection[inbox.Entry]:
        return await self._jobs.read()


@dataclass(frozen=True)
class _Errors:
    cluster: Connection
    needs: Sequence[Right]

    async def explain(self, error: Exception) -> Problem | None:
        """See `ConsoleServer.explain`."""
        if isinstance(error, ApiFailure):
            detail = await access_review.explain(self.cluster, error, self.needs)
        elif isinstance(error, ClusterError):
            detail = str(error)
        else:
            return None
        if isinstance(error, ApiFailure) and error.denial:
            advice = "Nothing was changed. Send the details below to the administrator of the cluster."
            return Problem(403, "A permission is missing", advice, detail)
        advice = (
            "Try again in a minute. If you have just sent a decision, check on the job's page whether it was recorded. "
            "If this lasts, send the details below to your administrator."
        )
        return Problem(503, "The cluster does not answer as expected", advice, detail)
