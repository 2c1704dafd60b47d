"""The archiver of one site's audit log: a task that moves the oldest segments to a claim of the site.

    read and verify the segments ──► a Job copies them ──► store the entry `archive` ──► delete them, and the Job

The Job succeeds only if the synced file has the digest of what was read. Every step can be repeated, so a new leader
starts from the first. If it finds only some of the segments, they go into a second archive as well.
"""

from __future__ import annotations

import asyncio
import logging
import time

from pydantic import ValidationError

from fedjob.trust.audit.archives import Archive

from .. import names
from ..controllers.audit import archive_job, archiving, segments
from ..controllers.audit.archiving import Batch
from ..controllers.audit.sightings import ArchiveSighting
from ..controllers.common.conditions import TRUE
from ..kube.cache import POLICY_NAME, Store
from ..kube.cluster import ApiError, Cluster
from ..kube.lease import LeadershipLost
from ..resources.observed import BatchJob, Raw
from ..resources.plan import Delete, Manifest
from ..settings import Settings
from .audit_writer import Writer

log = logging.getLogger(__name__)

_LOOK_SECONDS = 5.0
_JOB_SECONDS = 0.5  # between two looks at the Job in the store
_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 5.0, 600.0  # after a failure; a change of the policy ends a pause
_SLOW_SECONDS = 600.0


class NotArchived(Exception):  # noqa: N818 - a state
    """An attempt has failed. The message says why."""


class Archiver:
    """The archiver of a namespace's log. trouble: why the log cannot be archived, "" if nothing is known against it."""

    def __init__(self, cluster: Cluster, store: Store, settings: Settings, namespace: str, writer: Writer) -> None:
        self.trouble = ""
        self._cluster, self._store, self._settings = cluster, store, settings
        self._namespace, self._writer = namespace, writer
        self._pause_seconds = _FIRST_PAUSE_SECONDS

    async def run(self) -> None:
        """Archive the log whenever it is long enough, until cancelled. Raises only LeadershipLost."""
        while True:
            policy = self._find_policy() if archiving.is_due(self._writer.numbers) else None
            try:
                has_archived = await self._archive_oldest(policy)
            except LeadershipLost:
                raise
            except (ApiError, NotArchived) as e:
                await self._pause(policy, str(e))
            except Exception as e:  # a bug that one log triggers must not stop the others
                log.exception("unexpected error in the audit log", extra={"namespace": self._namespace})
                await self._pause(policy, f"{type(e).__name__}; see the operator's log")
            else:
                self.trouble, self._pause_seconds = "", _FIRST_PAUSE_SECONDS
                await asyncio.sleep(0 if has_archived else _LOOK_SECONDS)

    async def _archive_oldest(self, policy: Raw | None) -> bool:
        """Move the oldest segments to an archive if that is due and possible. Return whether it was."""
        numbers = archiving.choose(self._writer.numbers, await self._writer.find_oldest_needed()) if policy else []
        if policy is None or not numbers:
            await self._delete_job()
            return False
        batch, originals = await self._read(numbers)
        if not originals:
            return False
        archive = batch.archive_on(archiving.choose_claim(policy))
        if archive.claim == archiving.DEFAULT_CLAIM:
            await self._provide_default_claim()
        if not await self._copy(policy, await self._describe_job(policy, archive, batch.numbers)):
            return False
        self._writer.add(ArchiveSighting(archive))
        await self._writer.flush()
        for original in originals:  # the oldest first, so that the rest has no gap
            await self._cluster.delete(original)
            self._writer.forget_segment(segments.number_of(original.name))
        await self._delete_job()
        if archive.damaged:
            facts = {"namespace": self._namespace, "segments": archive.damaged}
            log.warning("archived damaged segments of the audit log as they are", extra=facts)
        return True

    async def _read(self, numbers: list[int]) -> tuple[Batch, list[Delete]]:
        """Return the segments that still exist, and deletions that apply only to the versions that were read."""
        batch, originals = Batch(), []
        for number in numbers:
            name = segments.name_of(number)
            raw = await self._cluster.find(names.CONFIG_MAP, self._namespace, name)
            if raw is None:
                self._writer.forget_segment(number)
                continue
            batch.add(number, segments.text_of(raw))
            uid, version = raw["metadata"]["uid"], raw["metadata"]["resourceVersion"]
            originals.append(Delete(names.CONFIG_MAP.name, self._namespace, name, uid, version))
        return batch, originals

    async def _provide_default_claim(self) -> None:
        # A quota would refuse the creation before the API server notices that the claim exists.
        if await self._cluster.find(names.VOLUME_CLAIM, self._namespace, archiving.DEFAULT_CLAIM) is None:
            await self._cluster.create(archiving.describe_default_claim(self._namespace))

    async def _describe_job(self, policy: Raw, archive: Archive, numbers: list[int]) -> Manifest:
        limit_ranges = await self._cluster.objects(names.LIMIT_RANGE, self._namespace)
        try:
            return archive_job.manifest(
                policy, archive, numbers, limit_ranges, self._settings, self._find_newest_site_job()
            )
        except ValidationError:
            raise NotArchived("the SitePolicy has fields that this operator does not know") from None

    async def _copy(self, policy: Raw, manifest: Manifest) -> bool:
        """Run the Job. Return True once it has succeeded, False if the policy has changed. Raises NotArchived."""
        digest, began = manifest["metadata"]["annotations"][names.HASH_ANNOTATION], time.monotonic()
        job = self._find_job()
        if job is not None and (job.digest != digest or job.finished):  # an old success says nothing of the claim
            await self._delete_job()
        is_created = False
        while not self._has_changed(policy):
            job = self._find_job()
            if job is None and is_created:
                raise NotArchived(f"Job {archive_job.NAME} was deleted")
            if job is None:
                self._store.wrote(names.JOB.name, await self._cluster.create(manifest))
                is_created = True
            elif job.digest == digest and self._has_succeeded(job, is_slow=time.monotonic() - began > _SLOW_SECONDS):
                return True
            await asyncio.sleep(_JOB_SECONDS)
        return False

    def _has_succeeded(self, job: BatchJob, *, is_slow: bool) -> bool:
        """Return whether the Job has succeeded, and note what is in its way. Raises NotArchived if it has failed."""
        why = archiving.explain(job, self._store.batch_job(self._namespace, job.name)[1])
        if job.finished == "Failed":
            raise NotArchived(why)
        if is_slow and not job.finished:
            raise NotArchived(why or f"Job {job.name} has not finished within {_SLOW_SECONDS:.0f} s")
        if why:
            self._report(why)
        return job.finished == "Complete"

    async def _delete_job(self) -> None:
        job = self._find_job()
        if job is not None and self._namespace not in self._store.forbidden:
            await self._cluster.delete(Delete(names.JOB.name, self._namespace, job.name, job.uid))
            metadata = {"namespace": self._namespace, "name": job.name, "uid": job.uid}
            self._store.gone(names.JOB.name, {"metadata": metadata})

    async def _pause(self, policy: Raw | None, why: str) -> None:
        self._report(why)
        end = time.monotonic() + self._pause_seconds
        self._pause_seconds = min(2 * self._pause_seconds, _LONGEST_PAUSE_SECONDS)
        while time.monotonic() < end and not (policy is not None and self._has_changed(policy)):
            await asyncio.sleep(1.0)

    def _report(self, why: str) -> None:
        if why != self.trouble:
            log.warning("cannot archive the audit log; retrying", extra={"namespace": self._namespace, "error": why})
        self.trouble = why

    def _find_job(self) -> BatchJob | None:
        return self._store.batch_job(self._namespace, archive_job.NAME)[0]

    def _find_newest_site_job(self) -> Raw | None:
        """Return the newest SiteJob that the site has accepted."""
        here = [job for job in self._store.site_jobs() if job.namespace == self._namespace and not job.remote]
        accepted = [job for job in here if job.accepted[0] == TRUE]
        if not accepted:
            return None
        newest = max(accepted, key=lambda job: (job.created, job.name))
        return self._store.raw(names.SITE_JOB.name, self._namespace, newest.name)

    def _find_policy(self) -> Raw | None:
        if self._namespace in self._store.forbidden:
            return None
        return self._store.raw(names.SITE_POLICY.name, self._namespace, POLICY_NAME)

    def _has_changed(self, policy: Raw) -> bool:
        now = self._find_policy()
        return now is None or any(now["metadata"][part] != policy["metadata"][part] for part in ("uid", "generation"))
