"""A site on this machine, for the commands that review and decide on jobs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pwd
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from fedjob.cluster.sites.site import Site
from fedjob.errors import FedJobError
from fedjob.jobfile import JobFileError
from fedjob.trust.approvals import history
from fedjob.trust.approvals import register as studies
from fedjob.trust.approvals.answers import Patch
from fedjob.trust.approvals.stored import Raw, StoredJob, StoredPolicy, read_policy
from fedjob.trust.audit.logs import Logs
from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError

from .. import site_policy, stopping
from ..home import NAMESPACE, Home, find_default_home
from ..store.database import Database
from .job_files import AuditSources

_MANAGER = "fedjob-cli"


def write_command(home: Home, *words: str) -> str:
    """Return a command of `fedjob-site` for a site, for the user to copy."""
    place = [] if home.path == find_default_home() else ["--home", str(home.path)]
    return shlex.join(["fedjob-site", *words, *place])


@dataclass(frozen=True)
class MachinePlace:
    """Implements `Place`."""

    home: Home

    def run[Result](self, work: Callable[[Site], Awaitable[Result]], *, decides: bool = False) -> Result:  # noqa: ARG002
        """See `Place.run`. The account of the site may do everything."""

        async def work_on(database: Database) -> Result:
            return await work(MachineSite(self.home, database))

        with contextlib.closing(self.home.open_database()) as database:
            return asyncio.run(work_on(database))

    def write_command(self, *words: str) -> str:
        """See `Place.write_command`."""
        return write_command(self.home, *words)


@dataclass(frozen=True)
class MachineSite:
    """Implements `Site`."""

    home: Home
    database: Database
    where = "on this machine"
    reads_all_logs = True

    def read_time(self) -> datetime:
        """See `Site.read_time`."""
        return datetime.now(UTC)

    async def list_jobs(self, name: str | None = None) -> AsyncIterator[StoredJob]:
        """See `Site.list_jobs`."""
        for raw in self.database.select(names.SITE_JOB.name, NAMESPACE):
            if name in (None, raw["metadata"]["name"]):
                yield StoredJob(raw)

    async def read_history(self) -> history.History:
        """See `Site.read_history`."""
        found = self.database.select(names.CONFIG_MAP.name, NAMESPACE, only_metadata=True)
        return history.read_index(raw for raw in found if raw["metadata"]["name"].startswith(history.PREFIX))

    async def read_record(self, name: str) -> Raw:
        """See `Site.read_record`."""
        return self.database.get(names.CONFIG_MAP.name, NAMESPACE, name) or {}

    async def remove_record(self, name: str) -> None:
        """See `Site.remove_record`."""
        self.database.remove(await self.read_record(name))

    async def read_studies(self) -> studies.Register:
        """See `Site.read_studies`."""
        return studies.read_register(await self.read_record(studies.NAME))

    async def write_studies(self, register: studies.Register) -> bool:
        """See `Site.write_studies`."""
        raw = await self.read_record(studies.NAME)
        return bool(raw) and self._patch(raw, register.to_patch()) is not None

    async def read_audit_logs(self) -> Logs:
        """See `Site.read_audit_logs`."""
        return await asyncio.to_thread(AuditSources(self.home).read, may_be_empty=True)

    async def get_policy(self) -> StoredPolicy:
        """See `Site.get_policy`."""
        raw = site_policy.read(self.database)
        if raw is None:
            return StoredPolicy(outage=self._find_outage())
        return replace(read_policy(raw), folders=self._list_folders(), outage=self._find_outage())

    def _find_outage(self) -> str | None:
        try:
            is_running = self.home.has_service()
        except OSError:
            return None
        return "" if is_running else f"the site's service is not running; see: {write_command(self.home, 'status')}"

    def _list_folders(self) -> dict[str, str]:
        try:
            return {claim: str(path) for claim, path in self.home.read_config().claims.items()}
        except FedJobError, JobFileError, OSError:  # a denial must work without the settings
            return {}

    async def require_site(self, policy: StoredPolicy) -> None:
        """See `Site.require_site`. Only a site has such a store."""

    async def patch(self, job: StoredJob, patch: Patch) -> StoredJob | None:
        """See `Site.patch`."""
        patched = self._patch(job.raw, patch)
        return None if patched is None else StoredJob(patched)

    def _patch(self, raw: Raw, patch: Patch) -> Raw | None:
        try:
            return self.database.patch(raw, patch, _MANAGER)
        except ApiError as e:
            if not (e.conflict or e.gone):
                raise
            return None

    async def stop_script(self, job: StoredJob) -> str:
        """See `Site.stop_script`."""
        try:
            await stopping.stop_clients(self.home, self.database, job.client_labels)
        except (ApiError, FedJobError, JobFileError, OSError) as e:
            return f"fix this error ({e}), then start the site's service or run: {write_command(self.home, 'suspend')}"
        return ""

    async def look_up_user(self) -> str:
        """Return the account's name, after that of the person who has reached it by sudo."""
        account = find_account()
        person = os.environ.get("SUDO_USER", account)
        return account if person == account else f"{person} as {account}"

    def write_listing_command(self) -> str:
        """See `Site.write_listing_command`."""
        return write_command(self.home, "approvals", "--all")


def find_account() -> str:
    """Return the name of this process's account, or its number if it has none."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())
