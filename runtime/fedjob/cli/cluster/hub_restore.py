"""`fedjob hub restore`: a backup's objects and volumes, in a cluster whose operator has not started.

It creates what is missing and changes nothing that exists, so an interrupted restore can be run again.
"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Final

from pydantic import ValidationError

from ...api.v1alpha1.adoption import RESTORING_ANNOTATION
from ...api.v1alpha1.names import (
    AUTHORITY_SECRET,
    FEDERATED_JOB,
    FEDERATED_SITE,
    GROUP,
    UID_LABEL,
    VOLUME_CLAIM,
    Kind,
)
from ...base.terminal import say
from ...base.text.formatting import names_text
from ...base.text.sanitize import one_line
from ...cluster.access import needs
from ...cluster.access.access_review import explain
from ...cluster.access.rights import Right
from ...cluster.client import APPLY, FIELD_MANAGER, MERGE, Connection
from ...cluster.errors import ApiFailure, ClusterError
from ...cluster.jobs import Raw
from ...cluster.objects import find_object
from ...cluster.status.next_steps import call
from ...cluster.volumes.volume_copy import VolumeTarget
from . import backup_contents
from .backup_contents import INDEX_FILE, SECRET, Backup, SavedJob, SavedVolume
from .hub_backup import print_summary

_NAMESPACE: Final = Kind("Namespace", "", "v1", "namespaces")
_DEFINITION: Final = Kind("CustomResourceDefinition", "apiextensions.k8s.io", "v1", "customresourcedefinitions")
_OPERATOR_MANAGER: Final = f"{GROUP}/operator"  # the operator can remove only those fields of a status that it manages


def read_backup(folder: Path) -> Backup:
    """Return the backup in a folder, once all its archives are verified. Raises ValueError with one line."""
    index = folder / INDEX_FILE
    try:
        backup = Backup.model_validate_json(index.read_bytes())
        for saved in backup.jobs:
            if saved.volume is not None:
                _verify(folder / saved.volume.file, saved.volume)
    except OSError as e:
        raise ValueError(f"{e.filename}: {e.strerror}; expected a whole folder of `fedjob hub backup`") from None
    except ValidationError as e:
        wrong = e.errors()[0]
        why = one_line(f"{'.'.join(map(str, wrong['loc'])) or 'file'}: {wrong['msg']}")
        raise ValueError(f"{index}: {why}; it is damaged, or of a later release") from None
    return backup


def _verify(archive: Path, volume: SavedVolume) -> None:
    say(f"verifying {archive.name}", err=True)
    with archive.open("rb") as file:
        if hashlib.file_digest(file, "sha256").hexdigest() != volume.sha256:
            raise ValueError(f"{archive}: damaged: its SHA-256 differs from that in {INDEX_FILE}; use another copy")


async def restore(cluster: Connection, backup: Backup, folder: Path, output: str) -> int:
    """Restore a backup, with the connection's namespace as the hub's."""
    try:
        return await _restore_all(cluster, backup, folder, output)
    except ApiFailure as e:
        raise ClusterError(await explain(cluster, e, _list_needs(backup, cluster.namespace))) from e


def _list_needs(backup: Backup, hub: str) -> list[Right]:
    jobs = []
    for saved in backup.jobs:
        claim = saved.volume.claim["metadata"]["name"] if saved.volume else ""
        jobs.append((saved.job["metadata"]["namespace"], saved.job["metadata"]["name"], claim))
    return needs.hub_restore(hub, [site["metadata"]["name"] for site in backup.sites], jobs)


async def _restore_all(cluster: Connection, backup: Backup, folder: Path, output: str) -> int:
    await _check_definitions(cluster)
    await _check_namespaces(cluster, backup)
    await _check_authority(cluster, backup)

    try:
        jobs = await _restore_objects(cluster, backup, folder)
    except ApiFailure, ClusterError:
        say("the restore is incomplete; keep the operator stopped, fix the error below, and run it again", err=True)
        raise

    print_summary(backup, output, f"the hub has everything in the backup of {one_line(backup.time)}: {{}}")
    for job in jobs:
        if job["spec"].get("suspend"):
            say(f"with the operator running, continue with: {call('resume', job)}", err=True)
    return 0


async def _restore_objects(cluster: Connection, backup: Backup, folder: Path) -> list[Raw]:
    """Create what the cluster lacks, and return the jobs."""
    for site in backup.sites:
        await _restore_site(cluster, site)
    # All claims come first: the pod that fills an old job's volume may need the settings that a newer one records.
    jobs = [await _ensure(cluster, FEDERATED_JOB, backup_contents.restored_job(saved)) for saved in backup.jobs]
    claims = [await _restore_claim(cluster, saved) for saved in backup.jobs]
    for saved, job, claim in zip(backup.jobs, jobs, claims, strict=True):
        await _fill_volume(cluster, saved, job, claim, folder)
    # Last, because remote sites cannot connect without it: a hub that lacks their registration would stop their jobs.
    await _ensure(cluster, SECRET, backup_contents.restored_authority(backup.authority, cluster.namespace))
    return jobs


async def _check_definitions(cluster: Connection) -> None:
    """Raise ClusterError unless the cluster has a hub that adopts volumes. An earlier one would train again."""
    definition = await find_object(cluster, _DEFINITION, "", f"{FEDERATED_JOB.plural}.{GROUP}")
    if definition is None:
        raise ClusterError(f"{cluster.server} has no hub; install its chart with --set replicas=0 first")
    schema = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    if "adoption" not in schema["properties"]["status"]["properties"]:
        raise ClusterError("the hub's release is too old to adopt restored volumes; install that of this command")


async def _check_namespaces(cluster: Connection, backup: Backup) -> None:
    needed = {cluster.namespace, *(saved.job["metadata"]["namespace"] for saved in backup.jobs)}
    missing = [name for name in sorted(needed) if await find_object(cluster, _NAMESPACE, "", name) is None]
    if missing:
        raise ClusterError(f"the backup needs namespace {names_text(missing)}; create it, and run the command again")


async def _check_authority(cluster: Connection, backup: Backup) -> None:
    present = await find_object(cluster, SECRET, cluster.namespace, AUTHORITY_SECRET)
    if present is not None and present["data"] != backup.authority["data"]:
        kubectl = f"kubectl -n {cluster.namespace}"
        raise ClusterError(
            f"the hub in namespace {cluster.namespace} has another CA than the backup; nothing was restored. If no "
            f"site depends on that CA, scale the operator to 0 and remove it: {kubectl} delete secret {AUTHORITY_SECRET}"
        )


async def _restore_site(cluster: Connection, saved: Raw) -> None:
    site = await _ensure(cluster, FEDERATED_SITE, backup_contents.restored_site(saved, cluster.namespace))
    enrolment = backup_contents.restored_enrolment(saved, cluster.namespace)
    name = site["metadata"]["name"]
    if enrolment is None or (site.get("status") or {}).get("enrolment"):
        return
    if site["spec"].get("remote", {}).get("approvedKey") != saved["spec"].get("remote", {}).get("approvedKey"):
        say(f"{name}: registered with another key than in the backup; the site needs a new approval", err=True)
        return
    path = f"{FEDERATED_SITE.path(cluster.namespace, name)}/status"
    what = f"restore the enrolment of {name} (patch federatedsites.fedjob.dev/status)"
    await cluster.call("PATCH", path, what, query=[("fieldManager", _OPERATOR_MANAGER)], body=enrolment, content=APPLY)


async def _restore_claim(cluster: Connection, saved: SavedJob) -> Raw | None:
    """Return the claim of a job, None if the backup lacks its volume."""
    if saved.volume is None:
        return None
    return await _ensure(cluster, VOLUME_CLAIM, backup_contents.restored_claim(saved))


async def _fill_volume(cluster: Connection, saved: SavedJob, job: Raw, claim: Raw | None, folder: Path) -> None:
    """Copy the saved files of a job to its volume, unless that has them."""
    name = f"{job['metadata']['namespace']}/{job['metadata']['name']}"
    if saved.volume is None or claim is None:
        if backup_contents.has_trained(saved.job):
            say(f"{name}: the backup lacks its volume; the job waits for it", err=True)
        return
    if RESTORING_ANNOTATION not in (claim["metadata"].get("annotations") or {}):
        say(f"{name}: its volume exists, and stays as it is", err=True)
        return
    say(f"restoring the volume of {name}", err=True)
    async with VolumeTarget(cluster, _as_adopter(job, claim)) as volume:
        await volume.fill(folder / saved.volume.file, saved.volume.size)
    path = VOLUME_CLAIM.path(claim["metadata"]["namespace"], claim["metadata"]["name"])
    body = {"metadata": {"annotations": {RESTORING_ANNOTATION: None}}}
    await cluster.call(
        "PATCH", path, f"release the volume of {name} (patch persistentvolumeclaims)", body=body, content=MERGE
    )


def _as_adopter(job: Raw, claim: Raw) -> Raw:
    """Return a job as it will be once it has adopted a claim, so that a helper pod of the job mounts that claim."""
    adoption = {"jobUid": claim["metadata"]["labels"][UID_LABEL], "adoptedBy": job["metadata"]["uid"]}
    return {**job, "status": {"adoption": adoption}}


async def _ensure(cluster: Connection, kind: Kind, manifest: Raw) -> Raw:
    """Create an object unless one of its name exists. Return the one in the cluster."""
    namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]
    if (present := await find_object(cluster, kind, namespace, name)) is not None:
        return present
    what = f"restore {kind.name} {namespace}/{name} (create and patch {kind.plural})"
    # An apply, so that `fedjob submit` can later remove fields of a job.
    query = [("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]
    path = kind.path(namespace, name)
    created: Raw = (await cluster.call("PATCH", path, what, query=query, body=manifest, content=APPLY))[1]
    return created
