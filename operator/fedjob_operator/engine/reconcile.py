"""Reconciler: observes an object, decides on a plan and executes it.

An object that the store lacks may exist all the same. That is harmless where names are fixed: an apply or
create meets the object, and the response shows it. It is not harmless for two steps, which first check with
the API server: a new run of a server or script starts only if no pod of another run is live, and a job's
SiteJobs are deleted only if the job is really gone.

Conversely, the store may still have a resource that was deleted. Where that matters, its controller asks for a check
with `must_confirm`.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.trust.security import certificates

from .. import names
from ..kube import certificate_secret, events, limit_ranges, peer_key
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster
from ..kube.concurrency import gather_all
from ..kube.lease import LeadershipLost
from ..resources.keys import Key
from ..resources.observed import Raw, keeps, owner_uid, read_pod
from ..resources.plan import KMS_UNAVAILABLE, Create, Delete, Issue, Manifest, NotSigned, Plan, with_status
from ..settings import Settings
from ..telemetry.metrics import Metrics
from .controller import Controllers, Signer, Snapshot
from .workqueue import WorkQueue

log = logging.getLogger(__name__)

_REFUSED_SECONDS = 30.0  # people change permissions and quotas
_PANIC_SECONDS = 300.0
_ALONE_SECONDS = 5.0
_UNSIGNED_SECONDS = 5.0  # the watch may deliver a job after its assignment
_OUTDATED_SECONDS = 1.0  # in case the watch is slow


class Outdated(Exception):  # noqa: N818 - what was found
    """The object has changed since the decision."""


class NotAlone(Exception):  # noqa: N818 - what was found
    """A pod of an earlier run is live, although the store does not have it."""


@dataclass
class Reconciler:
    """The I/O of all controllers.

    controllers: by their names, which keys bear. doubt: requests a re-check of the namespaces' access.
    """

    cluster: Cluster
    store: Store
    queue: WorkQueue[Key]
    settings: Settings
    metrics: Metrics
    controllers: Controllers
    signer: Signer
    doubt: Callable[[], None]
    _advanced: set[Key] = field(default_factory=set)  # keys whose current reconcile has changed something
    _fresh: set[Key] = field(default_factory=set)  # keys whose first status we wrote, so that no certificate exists yet
    _secrets: dict[Key, tuple[str, str]] = field(default_factory=dict)  # the UID of each object, and its Secret's name

    async def reconcile(self, key: Key) -> None:
        """Reconcile a key once, and requeue it if needed."""
        began = time.monotonic()
        result = "error"
        self._advanced.discard(key)
        try:
            again = await self._pass(key)
            self.queue.done(key, again)
            result = "success" if again is None else "requeue"
        except LeadershipLost:
            raise
        except Outdated:
            self.queue.done(key, _OUTDATED_SECONDS)
            result = "requeue"
        except NotAlone as e:
            log.info("waiting for the previous pod to terminate", extra={"key": str(key), "why": str(e)})
            self.queue.done(key, _ALONE_SECONDS)
            result = "requeue"
        except NotSigned as e:
            known = self.store.unsigned.get(key) == (e.reason, e.message)
            self.store.unsigned[key] = e.reason, e.message
            self.queue.done(key, _UNSIGNED_SECONDS if known else 0.1)  # the status does not tell yet
            result = "requeue"
        except ApiError as e:
            await self._refused(key, e)
        except Exception:
            # A bug that one object triggers must neither stop the others nor flood the API server.
            log.exception("unexpected error; retrying after %.0f s", _PANIC_SECONDS, extra={"key": str(key)})
            self.metrics.panics.labels(key.controller).inc()
            self.queue.failed(key, at_least=_PANIC_SECONDS)
            result = "panic"
        finally:
            self.metrics.passes.labels(key.controller, result).inc()
            self.metrics.pass_seconds.labels(key.controller).observe(time.monotonic() - began)

    async def _pass(self, key: Key) -> float | None:
        controller = self.controllers[key.controller]
        seen = await self._observe(key)
        if seen is None:
            self.queue.forget(key)
            self.store.rejected_site_jobs.pop(key, None)
            self.store.unsigned.pop(key, None)
            self._forget_certificate(key)
            self._fresh.discard(key)
            await controller.gone(key)
            return None
        plan = self._decide(key, seen)
        if controller.must_confirm(seen, plan):
            await self._check_is_current(seen.raw)
        plan, held = await controller.before_acting(key, seen, plan)
        try:
            unchanged = await self._act(key, seen, plan) or held
        except Outdated:
            await self._look_again(seen.raw["kind"], seen.raw)
            raise
        await controller.after_acting(key, seen, plan)
        if unchanged:
            await self._complain(key, await limit_ranges.named(self.cluster, key.namespace, unchanged))
            return min(plan.again or _REFUSED_SECONDS, _REFUSED_SECONDS)
        if self.store.last_error.pop(key, None):
            return 0.1  # the status still shows the error
        if key in self.store.rejected_site_jobs:
            return min(plan.again or _REFUSED_SECONDS, _REFUSED_SECONDS)
        return plan.again

    async def _observe(self, key: Key) -> Any:
        """Return the snapshot of a key. Reads the Secret of its certificate if this process has not done so yet."""
        controller = self.controllers[key.controller]
        seen = controller.observe(key)
        return seen if seen is None else await self._with_certificate(key, await controller.complete(seen))

    async def _with_certificate(self, key: Key, seen: Any) -> Any:
        raw = seen.raw
        name = names.secret(raw["kind"], key.name, job_uid(raw))
        uid = raw["metadata"]["uid"]
        if key in self._secrets and self._secrets[key][0] != uid:  # the object was deleted and created again
            self._forget_certificate(key)
        self._secrets[key] = uid, name
        if not keeps(raw):  # also before the first reconcile, which writes the status and then issues one
            self.store.certificates.pop((key.namespace, name), None)
            return replace(seen, certificate=None)
        if seen.certificate is not None or not raw.get("status") or key in self._fresh:
            return seen
        secret = await self.cluster.get(names.SECRET, key.namespace, name)
        present = certificate_secret.read(secret) if secret is not None else None
        if present is not None:
            self.store.certificates[(key.namespace, name)] = present
        return replace(seen, certificate=present)

    def _forget_certificate(self, key: Key) -> None:
        """Forget the certificate of a deleted object. A job that adopts its volume has a Secret of the same name."""
        if key in self._secrets:
            _, name = self._secrets.pop(key)
            self.store.certificates.pop((key.namespace, name), None)

    def _decide(self, key: Key, seen: Snapshot) -> Plan:
        return self.controllers[key.controller].decide(seen, datetime.now(UTC), self.settings, self.signer.trust)

    # ------------------------------------------------------------------------------------------------ acting

    async def _act(self, key: Key, seen: Snapshot, plan: Plan) -> str:
        """Execute a plan. Return why the existing volume was not changed, if so: pods can start and stop all the same."""
        raw = seen.raw
        if plan.new_status is not None:
            await self._replace_status(raw, plan.new_status)
        await self._report(key, raw, plan)
        known = {(child.kind, child.name) for child in seen.children}
        refused: dict[str, str] = {}
        unchanged = ""

        async def apply(manifest: Manifest, *, known: bool) -> None:
            nonlocal unchanged
            if manifest["kind"] == names.SITE_JOB.name:
                await self._assign(key, raw, manifest, refused, known=known)
                return
            try:
                await self._apply(key, raw, manifest, known=known)
            except ApiError as e:
                if not (known and e.refused and manifest["kind"] == names.VOLUME_CLAIM.name):
                    raise
                unchanged = str(e)

        await gather_all(
            *(events.tell(self.cluster, self.metrics, raw, event) for event in plan.events),
            *(self._issue(key, issue) for issue in plan.issue),
            *(apply(m, known=(m["kind"], m["metadata"]["name"]) in known) for m in plan.apply),
        )
        self._note(key, refused)
        for create in (*plan.create, *plan.helpers):
            await self._create(key, raw, create)
        await self._delete_all(key, plan)
        if plan.record is not None:
            await self._write_record(key, plan.record)
        return unchanged

    async def _report(self, key: Key, raw: Raw, plan: Plan) -> None:
        """Write a plan's status. Raises Outdated; or ApiError, after the deletions that must not wait for it."""
        if plan.status is None:
            return
        try:
            is_current = await self._write_status(key, raw, plan.status)
        except ApiError:
            if plan.must_delete:
                await self._delete_all(key, plan)
            raise
        if not is_current:
            raise Outdated

    async def _delete_all(self, key: Key, plan: Plan) -> None:
        await gather_all(*(self._delete(key, target) for target in plan.delete))

    async def _replace_status(self, raw: Raw, status: Manifest) -> None:
        """Replace the status of the version that was decided for. Raises Outdated if the object has changed."""
        try:
            self._wrote(raw["kind"], await self.cluster.replace_status(with_status(raw, status)))
        except ApiError as e:
            if e.gone or e.conflict:
                raise Outdated from e
            raise

    async def _write_record(self, key: Key, manifest: Manifest) -> None:
        """Annotate a job's claim. The job runs without that, so a claim that is gone or refuses it stops nothing."""
        try:
            self._wrote(manifest["kind"], await self.cluster.apply(manifest, manager=names.RECORD_MANAGER))
        except ApiError as e:
            if e.refused:
                log.warning("cannot record the job on its claim; retrying", extra={"key": str(key), "error": str(e)})
            elif not (e.gone or e.conflict):
                raise

    async def _check_is_current(self, raw: Raw) -> None:
        """Raise Outdated if the API server has another version of an object, or none."""
        await self._look_again(raw["kind"], raw)
        metadata = raw["metadata"]
        if self.store.version(raw["kind"], metadata["namespace"], metadata["name"]) != int(metadata["resourceVersion"]):
            raise Outdated

    async def _look_again(self, kind: str, raw: Raw) -> None:
        """Refresh an object in the store from the API server, as the watch may be slow or dead."""
        metadata = raw["metadata"]
        now = await self.cluster.find(names.KINDS[kind], metadata["namespace"], metadata["name"])
        for key in self.store.gone(kind, raw) if now is None else self.store.see(kind, now):
            self.queue.add(key)

    async def _write_status(self, key: Key, raw: Raw, status: Manifest) -> bool:
        """Write the status over the version that was decided for. Return False if the object has changed.

        Otherwise, the result of a deleted job could end a new job of the same name.
        """
        try:
            written = await self.cluster.apply(with_status(raw, status), status=True)
        except ApiError as e:
            result = "conflict" if e.conflict or e.gone else "invalid" if e.status == 422 else "failed"
            self.metrics.status_writes.labels(key.controller, result).inc()
            if e.gone or e.conflict:
                return False
            raise
        self.metrics.status_writes.labels(key.controller, "written").inc()
        if not raw.get("status"):
            self._fresh.add(key)
        self._wrote(raw["kind"], written)
        self._advanced.add(key)
        return True

    def _wrote(self, kind: str, raw: Raw) -> None:
        """Store the response to a write, and queue all keys that it concerns, including this one."""
        for key in self.store.wrote(kind, raw):
            self.queue.add(key)

    async def _issue(self, key: Key, issue: Issue) -> None:
        self._fresh.discard(key)
        own_key, request = certificates.new_request()
        try:
            made, bundle = await self.signer.sign(issue, request)
        except NotSigned as e:
            if not issue.renews:
                raise
            if e.reason == KMS_UNAVAILABLE:  # the hub logs it once, not for each certificate
                self.store.unsigned[key] = e.reason, e.message
            else:
                log.info("certificate not renewed yet; retrying", extra={"key": str(key), "why": e.message})
            return
        self.store.unsigned.pop(key, None)
        manifest, present = certificate_secret.filled(issue, certificates.Credentials(own_key, made, bundle))
        await self.cluster.apply(manifest)
        metadata = manifest["metadata"]
        self.store.certificates[(metadata["namespace"], metadata["name"])] = present
        self.metrics.issued.labels("server" if issue.site is None else "site").inc()
        self._advanced.add(key)

    async def _apply(self, key: Key, raw: Raw, manifest: Manifest, *, known: bool) -> None:
        """Apply a child. An object that the store does not know is overwritten only if it is ours: see `_ours`."""
        try:
            written = await self.cluster.apply(manifest, force=known)
        except ApiError as e:
            if not e.conflict or known or not await self._ours(key, raw, manifest):
                raise
            written = await self.cluster.apply(manifest)
        self._wrote(manifest["kind"], written)
        self._advanced.add(key)

    async def _assign(self, key: Key, raw: Raw, manifest: Manifest, refused: dict[str, str], *, known: bool) -> None:
        """Apply a SiteJob. A rejection affects this site, not the job: note it in `refused`."""
        try:
            await self._apply(key, raw, manifest, known=known)
        except ApiError as e:
            if not e.refused:
                raise
            place = f"{manifest['metadata']['namespace']}/{manifest['metadata']['name']}"
            facts = {"key": str(key), "object": place, "error": str(e)}
            log.warning("SiteJob rejected; retrying within %.0f s", _REFUSED_SECONDS, extra=facts)
            refused[manifest["spec"]["site"]] = str(e)

    def _note(self, key: Key, refused: dict[str, str]) -> None:
        """Store the sites whose SiteJob was rejected. A change queues a reconcile, which reports it in the status."""
        if refused == self.store.rejected_site_jobs.get(key, {}):
            return
        self.store.rejected_site_jobs[key] = refused
        if not refused:
            del self.store.rejected_site_jobs[key]
        self.queue.add(key)

    async def _create(self, key: Key, raw: Raw, create: Create) -> None:
        if create.require_no_live_pods is not None:
            await self._check_alone(key, create.require_no_live_pods)
        if create.peer_key is not None:
            await self._provide(key, create)
        try:
            made = await self.cluster.create(await limit_ranges.with_default_requests(self.cluster, create))
        except ApiError as e:
            if not e.conflict or not await self._ours(key, raw, create.manifest):
                raise
            return  # created by an earlier reconcile
        self._wrote(create.manifest["kind"], made)
        self._advanced.add(key)
        kind, name = create.manifest["kind"], create.manifest["metadata"]["name"]
        log.info("created", extra={"key": str(key), "kind": kind, "object": name})

    async def _provide(self, key: Key, create: Create) -> None:
        """Give a run its key for other sites. Raises Outdated if the Secret is gone; the next reconcile issues it."""
        wanted, name = create.peer_key, create.manifest["metadata"]["name"]
        assert wanted is not None
        if await self.cluster.find(names.JOB, key.namespace, name) is not None:
            return  # an earlier reconcile has created it, perhaps for an earlier assignment
        secret = await self.cluster.get(names.SECRET, key.namespace, wanted.secret)
        if secret is None:
            self.store.certificates.pop((key.namespace, wanted.secret), None)
            raise Outdated
        await peer_key.provide(self.cluster, secret, wanted)

    async def _delete(self, key: Key, target: Delete) -> None:
        try:
            await self.cluster.delete(target)
        except ApiError as e:
            if e.conflict:
                raise Outdated from e
            if e.status != 403 or target.kind != names.SITE_JOB.name or target.namespace == key.namespace:
                raise
            # An uninstalled site has removed the Role, which is no error of the job. Its policy owns the SiteJob.
            log.warning("cannot delete a SiteJob", extra={"key": str(key), "object": target.name, "error": str(e)})
            self.doubt()
            return
        log.info("deleted", extra={"key": str(key), "kind": target.kind, "object": target.name})

    async def _check_alone(self, key: Key, labels: Any) -> None:
        """Check with the API server, not the store, that no pod of an earlier run is live. Raises NotAlone."""
        pods = await self.cluster.objects(names.POD, key.namespace, labels)
        alive = [pod.name for pod in map(read_pod, pods) if pod.live]
        if alive:
            for pod in pods:
                self.store.see(names.POD.name, pod)
            raise NotAlone(f"{', '.join(alive)} may still be alive")

    async def _ours(self, key: Key, raw: Raw, manifest: Manifest) -> bool:
        """Whether an existing object, whose name we need, is ours. Updates the store in either case."""
        metadata = manifest["metadata"]
        found = await self.cluster.find(names.KINDS[manifest["kind"]], metadata["namespace"], metadata["name"])
        if found is None:
            return False
        if owner_uid(manifest) and owner_uid(found) != raw["metadata"]["uid"]:
            self.store.add_foreign(key, manifest["kind"], found)
            return False
        self.store.see(manifest["kind"], found)
        return True

    # ------------------------------------------------------------------------------------------------- failing

    async def _refused(self, key: Key, error: ApiError) -> None:
        """Requeue a key after a failed request. Errors that a person must fix go to the status."""
        level = logging.ERROR if error.status == 422 else logging.WARNING
        log.log(level, "reconcile failed; retrying", extra={"key": str(key), "error": str(error)})
        least = error.retry_after
        if error.status == 403:
            self.doubt()
        if error.refused:
            least = max(least, _REFUSED_SECONDS)
            await self._complain(key, await limit_ranges.named(self.cluster, key.namespace, str(error)))
        # The back-off of a refusal does not grow, as a correction of the job waits for its end.
        self.queue.failed(key, at_least=least, advanced=error.refused or key in self._advanced)

    async def _complain(self, key: Key, why: str) -> None:
        if self.store.last_error.get(key) == why:
            return
        self.store.last_error[key] = why
        controller = self.controllers[key.controller]
        seen = controller.observe(key)
        if seen is None:
            return
        raw = seen.raw
        try:
            plan, _ = await controller.before_acting(key, seen, self._decide(key, seen))
            if plan.status is not None and await self._write_status(key, raw, plan.status):
                await gather_all(*(events.tell(self.cluster, self.metrics, raw, event) for event in plan.events))
        except ApiError as e:
            log.warning("cannot write the error to the status", extra={"key": str(key), "error": str(e)})
