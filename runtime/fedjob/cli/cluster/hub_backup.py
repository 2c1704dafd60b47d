"""`fedjob hub backup`: the CA, the FederatedSites, and the jobs with their volumes, in a folder."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ... import __version__
from ...api.v1alpha1 import adoption
from ...api.v1alpha1.names import AUTHORITY_SECRET, FEDERATED_JOB, FEDERATED_SITE, VOLUME_CLAIM
from ...base.files import atomic_write
from ...base.terminal import emit, say
from ...base.text.formatting import bytes_text, plural
from ...base.text.sanitize import one_line
from ...cluster.access import needs
from ...cluster.access.access_review import explain
from ...cluster.client import Connection
from ...cluster.errors import EXIT_CLUSTER, ApiFailure, ClusterError
from ...cluster.jobs import Raw, condition
from ...cluster.objects import find_object, listed
from ...cluster.volumes.claim import mountable
from ...cluster.volumes.volume_copy import VolumeSource
from .backup_contents import INDEX_FILE, SECRET, Backup, SavedJob, SavedVolume, archive_name, claim_name, has_trained


async def back_up(cluster: Connection, folder: Path, output: str) -> int:
    """Save the hub of the connection's namespace in an empty folder; return the exit code. Raises OSError."""
    hub = cluster.namespace
    authority = await find_object(cluster, SECRET, hub, AUTHORITY_SECRET)
    if authority is None:
        raise ClusterError(f"namespace {hub} has no Secret {AUTHORITY_SECRET}; name the hub's namespace with -n")
    sites = await listed(cluster, FEDERATED_SITE, hub, f"list federatedsites.fedjob.dev in namespace {hub}")
    jobs = await listed(cluster, FEDERATED_JOB, "", "list federatedjobs.fedjob.dev in all namespaces")

    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(0o700)  # it holds the CA's key
    saved = [await _save_job(cluster, job, folder) for job in jobs["items"] if _belongs_to(job, hub)]
    time = datetime.fromtimestamp(cluster.now(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    backup = Backup(version=__version__, time=time, authority=authority, sites=sites["items"], jobs=saved)
    # Written last, so that an interrupted backup cannot pass for a whole one.
    atomic_write(folder / INDEX_FILE, backup.model_dump_json(indent=1).encode())
    (folder / INDEX_FILE).chmod(0o600)

    print_summary(backup, output, f"saved {{}} in {folder}; it holds the hub's CA, so store it encrypted")
    return EXIT_CLUSTER if any(_lacks_volume(each) for each in saved) else 0


def _belongs_to(job: Raw, hub: str) -> bool:
    """Return whether a job stays, and is not another hub's."""
    operator = (job.get("status") or {}).get("operatorNamespace") or hub
    return operator == hub and "deletionTimestamp" not in job["metadata"]


async def _save_job(cluster: Connection, job: dict[str, Any], folder: Path) -> SavedJob:
    """Save a job's volume. One that cannot be read is reported, and stops no other."""
    name = f"{job['metadata']['namespace']}/{job['metadata']['name']}"
    if _awaits_volume(job):
        say(f"{name}: waits because of an earlier volume, which is not saved; adopt that first", err=True)
    if not has_trained(job):
        return SavedJob(job=job)
    say(f"saving the volume of {name}", err=True)
    try:
        return SavedJob(job=job, volume=await _save_volume(cluster, job, folder))
    except ApiFailure as e:
        why = await explain(cluster, e, needs.volume_backup())
    except ClusterError as e:
        why = str(e)
    say(f"{name}: its volume is not saved: {one_line(why)}", err=True)
    return SavedJob(job=job)


async def _save_volume(cluster: Connection, job: Raw, folder: Path) -> SavedVolume:
    # The claim is read first: its record must not be newer than the files.
    found = await find_object(cluster, VOLUME_CLAIM, job["metadata"]["namespace"], claim_name(job))
    claim = dict(mountable(job, [found] if found else []))
    archive = folder / archive_name(claim)
    try:
        async with VolumeSource(cluster, job) as volume:
            size, digest = await volume.save(archive)
    except BaseException:
        archive.unlink(missing_ok=True)
        raise
    return SavedVolume(claim=claim, size=size, sha256=digest)


def _awaits_volume(job: Raw) -> bool:
    return condition(job, "Accepted").get("reason") in adoption.REASONS


def _lacks_volume(saved: SavedJob) -> bool:
    return saved.volume is None and (has_trained(saved.job) or _awaits_volume(saved.job))


def print_summary(backup: Backup, output: str, sentence: str) -> None:
    """Print what a backup holds: as JSON, or in a sentence, in place of its first {}."""
    if output == "json":
        sites = [site["metadata"]["name"] for site in backup.sites]
        summary = {"time": backup.time, "sites": sites, "jobs": [_summarize(saved) for saved in backup.jobs]}
        emit(json.dumps(summary, indent=2) + "\n")
        return
    sizes = [saved.volume.size for saved in backup.jobs if saved.volume]
    parts = plural(len(backup.sites), "site"), plural(len(backup.jobs), "job"), plural(len(sizes), "volume")
    say(sentence.replace("{}", f"the CA, {parts[0]}, {parts[1]} and {parts[2]} ({bytes_text(sum(sizes))})", 1))


def _summarize(saved: SavedJob) -> dict[str, Any]:
    return {
        "namespace": saved.job["metadata"]["namespace"],
        "name": saved.job["metadata"]["name"],
        "volumeBytes": saved.volume.size if saved.volume else None,
        "volumeMissing": _lacks_volume(saved),
    }
