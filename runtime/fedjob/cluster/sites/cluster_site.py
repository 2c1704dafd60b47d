"""A site on a cluster: a namespace of an API server."""

from __future__ import annotations

import contextlib
import json
import shlex
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from ...api.v1alpha1.names import (
    CONFIG_MAP,
    JOB,
    LAST_COUNTS_ANNOTATION,
    LEASE,
    OPERATOR_LEASE,
    SITE_JOB,
    SITE_POLICY,
    Kind,
)
from ...api.v1alpha1.policy import POLICY_NAME
from ...base.program import program
from ...base.text.formatting import names_text
from ...trust.approvals import history
from ...trust.approvals import register as studies
from ...trust.approvals.answers import Patch
from ...trust.approvals.stored import Raw, StoredJob, StoredPolicy, read_policy
from ...trust.audit.logs import Logs
from ..errors import ApiFailure, ClusterError, Unreachable

if TYPE_CHECKING:  # imported late, so that a missing package is reported on connecting
    from ..client import Connection

_METADATA: Final = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
_PAGE_SIZE: Final = "100"


@dataclass(frozen=True)
class ClusterSite:
    """Implements `Site`."""

    cluster: Connection
    reads_all_logs = False

    @property
    def where(self) -> str:
        """See `Site.where`."""
        return f"in namespace {self.cluster.namespace}"

    def read_time(self) -> datetime:
        """See `Site.read_time`."""
        return datetime.fromtimestamp(self.cluster.now(), UTC)

    async def list_jobs(self, name: str | None = None) -> AsyncIterator[StoredJob]:
        """See `Site.list_jobs`. All reads are lists, so that `list` is the only permission they need."""
        cluster = self.cluster
        query = [] if name is None else [("fieldSelector", f"metadata.name={name}")]
        try:
            async for raw in self._list(SITE_JOB, f"list the SiteJobs {self.where}", query):
                yield StoredJob(raw)
        except ApiFailure as e:
            if e.no_such_kind:
                raise ClusterError(f"{cluster.server} has no fedjob site; choose its cluster with --context") from e
            raise

    async def read_history(self) -> history.History:
        """See `Site.read_history`."""
        listing = self._list(
            CONFIG_MAP, f"list the history {self.where}", [("labelSelector", history.LABEL)], _METADATA
        )
        try:
            return history.read_index([raw async for raw in listing])
        except ApiFailure as e:
            if e.status != 403:
                raise
            return history.History(gaps=(f"you may not read the site's history (list configmaps {self.where})",))

    async def read_record(self, name: str) -> Raw:
        """See `Site.read_record`."""
        query = [("fieldSelector", f"metadata.name={name}")]
        found = [raw async for raw in self._list(CONFIG_MAP, f"read the record {name} {self.where}", query)]
        return found[0] if found else {}

    async def remove_record(self, name: str) -> None:
        """See `Site.remove_record`."""
        path = CONFIG_MAP.path(self.cluster.namespace, name)
        await self.cluster.call("DELETE", path, f"delete the record {name} {self.where}")

    async def read_studies(self) -> studies.Register:
        """See `Site.read_studies`."""
        try:
            return studies.read_register(await self.read_record(studies.NAME))
        except ApiFailure as e:
            if e.status != 403:
                raise
            return studies.Register(problem=f"you may not read the site's studies (list configmaps {self.where})")

    async def write_studies(self, register: studies.Register) -> bool:
        """See `Site.write_studies`."""
        what = f"record a decision on a study in the ConfigMap {studies.NAME} {self.where}"
        return await self._patch(CONFIG_MAP, studies.NAME, register.to_patch(), what) is not None

    async def _list(
        self, kind: Kind, what: str, query: list[tuple[str, str]], accept: str = "application/json"
    ) -> AsyncIterator[Raw]:
        token = ""
        while True:
            paged = [*query, ("limit", _PAGE_SIZE), ("continue", token)]
            _, page = await self.cluster.call(
                "GET", kind.path(self.cluster.namespace), what, query=paged, accept=accept
            )
            for raw in page["items"] or ():
                yield raw
            token = page["metadata"].get("continue") or ""
            if not token:
                return

    async def read_audit_logs(self) -> Logs:
        """See `Site.read_audit_logs`."""
        from .audit_logs import read_operator

        logs = Logs()
        await read_operator(logs, self.cluster)
        return logs

    async def get_policy(self) -> StoredPolicy:
        """See `Site.get_policy`."""
        namespace = self.cluster.namespace
        path = SITE_POLICY.path(namespace, POLICY_NAME)
        try:
            raw = await self.cluster.get(path, f"get the SitePolicy of namespace {namespace}")
        except ApiFailure as e:
            if e.status == 404:
                return StoredPolicy()
            if e.status == 403:
                return StoredPolicy(why_unknown="you may not read the SitePolicy (get sitepolicies.fedjob.dev)")
            raise
        return replace(read_policy(raw), outage=await self._find_outage(raw))

    async def _find_outage(self, policy: Raw) -> str | None:
        """Return `StoredPolicy.outage`, by the Lease of the site's operator."""
        from ..status import operator_health

        reported = (policy.get("status") or {}).get("operatorNamespace")
        namespace = reported or self.cluster.namespace
        outage = f"the site's operator is not running; see: kubectl -n {namespace} get pods"
        try:
            lease = await self.cluster.get(LEASE.path(namespace, OPERATOR_LEASE), "get the operator's Lease")
        except ApiFailure as e:
            return outage if e.status == 404 and reported else None
        is_held = lease["spec"].get("holderIdentity") and not operator_health.lapsed(lease, self.cluster.now())
        return "" if is_held else outage

    async def require_site(self, policy: StoredPolicy) -> None:
        """See `Site.require_site`."""
        if policy.spec is not None or policy.why_unknown:
            return
        try:
            found = await self.cluster.get(SITE_POLICY.path(""), "list SitePolicies", [("limit", _PAGE_SIZE)])
        except ApiFailure:
            found = {"items": []}  # only a hint
        namespaces = sorted(raw["metadata"]["namespace"] for raw in found["items"])
        hint = f"; there are sites in {names_text(namespaces)}" if namespaces else ""
        raise ClusterError(
            f"namespace {self.cluster.namespace} has no site, as it has no SitePolicy; name the site's namespace with "
            f"-n, and its cluster with --context{hint}"
        )

    async def patch(self, job: StoredJob, patch: Patch) -> StoredJob | None:
        """See `Site.patch`."""
        what = f"record a decision on the SiteJob {job.name} {self.where}"
        patched = await self._patch(SITE_JOB, job.name, patch, what)
        return None if patched is None else StoredJob(patched)

    async def _patch(self, kind: Kind, name: str, patch: Patch, what: str) -> Raw | None:
        from ..client import FIELD_MANAGER, MERGE

        path = kind.path(self.cluster.namespace, name)
        query = [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
        try:
            _, patched = await self.cluster.call("PATCH", path, what, query=query, body=patch, content=MERGE)
        except ApiFailure as e:
            if e.status not in (404, 409):
                raise
            return None
        except Unreachable as e:
            raise ClusterError(f"{e}; the decision may have been recorded, so repeat this command") from e
        return dict(patched)

    async def stop_script(self, job: StoredJob) -> str:
        """See `Site.stop_script`. An approver's role need not allow it."""
        from . import last_counts

        namespace = self.cluster.namespace
        selector = ",".join(f"{label}={value}" for label, value in job.client_labels.items())
        query = [("labelSelector", selector), ("propagationPolicy", "Background")]
        pods = await last_counts.list_pods(self.cluster, selector)
        try:
            await self.cluster.call("DELETE", JOB.path(namespace), f"delete the job's pods {self.where}", query=query)
        except ApiFailure, ClusterError:
            return f"start the site's operator, or run: kubectl -n {namespace} delete jobs -l {shlex.quote(selector)}"
        # The operator would find the pods gone, and with them their last reports.
        with contextlib.suppress(ApiFailure, ClusterError):
            if pods and (last := await last_counts.await_reports(self.cluster, selector, pods)):
                counts = json.dumps(last.at_least(job.counts).counts())
                patch = {"metadata": {"annotations": {LAST_COUNTS_ANNOTATION: counts}}}
                await self._patch(SITE_JOB, job.name, patch, f"note the counts of the SiteJob {job.name} {self.where}")
        return ""

    async def look_up_user(self) -> str | None:
        """See `Site.look_up_user`."""
        from ..access.identity import look_up_user

        return await look_up_user(self.cluster)

    def write_listing_command(self) -> str:
        """See `Site.write_listing_command`."""
        return f"{program()} approvals --all -n {self.cluster.namespace}"
