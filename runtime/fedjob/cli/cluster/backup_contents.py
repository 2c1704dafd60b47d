"""What a backup of a hub holds, and the objects that a restore makes of it.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from pydantic import AfterValidator, BaseModel, Field

from ...api.v1alpha1.adoption import ADOPT_ANNOTATION, RECORD_ANNOTATION, RESTORING_ANNOTATION, adoption_of
from ...api.v1alpha1.fields import Sha256Hex
from ...api.v1alpha1.names import Kind

Raw = Mapping[str, Any]

INDEX_FILE: Final = "hub.json"
SECRET: Final = Kind("Secret", "", "v1", "secrets")

_NAME: Final = r"^[a-z0-9][-a-z0-9.]{0,252}$"  # it becomes part of paths, here and at the API server


class _Metadata(BaseModel):
    name: str = Field(pattern=_NAME)
    namespace: str = Field(pattern=_NAME)


def _check_metadata(raw: dict[str, Any]) -> dict[str, Any]:
    _Metadata.model_validate(raw.get("metadata"))
    return raw


Object = Annotated[dict[str, Any], AfterValidator(_check_metadata)]


class SavedVolume(BaseModel):
    """A job's claim, with the size and SHA-256 of the archive of its files."""

    claim: Object
    size: int
    sha256: Sha256Hex

    @property
    def file(self) -> str:
        """The name of the archive in the backup's folder."""
        return archive_name(self.claim)


class SavedJob(BaseModel):
    """A FederatedJob with its status. volume: None if it has not trained, or if its volume could not be read."""

    job: Object
    volume: SavedVolume | None = None


class Backup(BaseModel):
    """The content of INDEX_FILE. version: of the command that wrote it. authority: the Secret of the CA."""

    format: Literal[1] = 1
    version: str
    time: str
    authority: Object
    sites: list[Object]
    jobs: list[SavedJob]


def archive_name(claim: Raw) -> str:
    """Return the name of the file with a claim's content."""
    return f"{claim['metadata']['namespace']}.{claim['metadata']['name']}.tar"


def has_trained(job: Raw) -> bool:
    """Return whether a job's volume may have a checkpoint."""
    status = job.get("status") or {}
    return bool(adoption_of(job)) or "runningTime" in status or _is_complete(job)


def restored_authority(secret: Raw, namespace: str) -> dict[str, Any]:
    """Return the Secret of the CA to create in the hub's namespace."""
    return _copy(secret, namespace, type=secret["type"], data=secret["data"])


def restored_site(site: Raw, namespace: str) -> dict[str, Any]:
    """Return a FederatedSite to create in the hub's namespace."""
    return _copy(site, namespace, spec=site["spec"])


def restored_enrolment(site: Raw, namespace: str) -> dict[str, Any] | None:
    """Return the status by which the hub recognizes a remote site's certificate; None for a site without one."""
    enrolment = (site.get("status") or {}).get("enrolment")
    if not enrolment:
        return None
    metadata = {"name": site["metadata"]["name"], "namespace": namespace}
    return {
        "apiVersion": site["apiVersion"],
        "kind": site["kind"],
        "metadata": metadata,
        "status": {"enrolment": enrolment},
    }


def restored_job(saved: SavedJob) -> dict[str, Any]:
    """Return a job that adopts its volume, or waits for one that the backup lacks, and that trains nothing unasked."""
    job = saved.job
    spec = {key: value for key, value in job["spec"].items() if key != "submitter"}  # only that user may write it
    annotations = (saved.volume.claim["metadata"].get("annotations") or {}) if saved.volume else {}
    if not (_is_complete(job) and annotations.get(RECORD_ANNOTATION)):
        spec["suspend"] = True
    restored = _copy(job, job["metadata"]["namespace"], spec=spec)
    if has_trained(job):
        restored["metadata"]["annotations"][ADOPT_ANNOTATION] = claim_name(job)
    return restored


def restored_claim(saved: SavedJob) -> dict[str, Any]:
    """Return a claim for a new, empty volume. It has no owner, or the garbage collector would delete it."""
    assert saved.volume is not None
    claim = saved.volume.claim
    spec = {key: claim["spec"][key] for key in ("accessModes", "resources")}
    # Unless the job asked for a class, the claim has the default one of the earlier cluster.
    if storage_class := saved.job["spec"].get("server", {}).get("storage", {}).get("storageClassName"):
        spec["storageClassName"] = storage_class
    restored = _copy(claim, claim["metadata"]["namespace"], spec=spec)
    own = {key: value for key, value in restored["metadata"]["annotations"].items() if key.startswith("fedjob.dev/")}
    restored["metadata"]["annotations"] = {**own, RESTORING_ANNOTATION: "true"}
    return restored


def claim_name(job: Raw) -> str:
    """Return the name of the claim of a job that has trained."""
    endpoint = (job["status"].get("server") or {}).get("endpoint") or ""  # the server's Service has the same name
    return str(adoption_of(job).get("claim") or endpoint.partition(".")[0])


def _is_complete(job: Raw) -> bool:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return any((each["type"], each["status"]) == ("Complete", "True") for each in conditions)


def _copy(raw: Raw, namespace: str, **parts: Any) -> dict[str, Any]:
    """Return an object without what belongs to its earlier cluster: UID, owners, finalizers and status."""
    metadata = {
        "name": raw["metadata"]["name"],
        "namespace": namespace,
        "labels": dict(raw["metadata"].get("labels") or {}),
        "annotations": dict(raw["metadata"].get("annotations") or {}),
    }
    return {"apiVersion": raw["apiVersion"], "kind": raw["kind"], "metadata": metadata, **parts}
