"""What the pages of a site read, wherever the site is stored."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from fedjob.cluster.sites.site import Site

from .inbox import Entry


class SiteSource(Protocol):
    """A site. Its methods raise what `ConsoleServer.explain` knows."""

    @property
    def site(self) -> Site:
        """The store, as the commands for approvals use it."""

    async def list_entries(self) -> Collection[Entry]:
        """Return all SiteJobs. It is cheap while they do not change."""
