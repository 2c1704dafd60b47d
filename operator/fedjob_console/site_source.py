"""What the pages of a site read, wherever the site is stored."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Protocol

from fedjob.cluster.sites.site import Site
from fedjob.trust.approvals.stored import StoredPolicy
from fedjob.trust.audit.logs import Logs

from .inbox import Entry, Link


@dataclass(frozen=True)
class AuditLogs:
    """is_whole: they include the archive and the logs of all clients."""

    logs: Logs
    is_whole: bool


class SiteSource(Protocol):
    """A site. Its methods raise what `ConsoleServer.explain` knows."""

    @property
    def site(self) -> Site:
        """The store, as the commands for approvals use it."""

    async def list_entries(self) -> Collection[Entry]:
        """Return all SiteJobs. It is cheap while they do not change."""

    def describe_link(self, policy: StoredPolicy) -> Link:
        """Return the connection to the hub."""

    async def read_audit_logs(self) -> AuditLogs:
        """Return the audit logs that can be read without starting a pod."""
