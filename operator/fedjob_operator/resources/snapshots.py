"""A site's register of snapshots: which results of queries are on its volumes, and which jobs read each.  PURE

The register is one ConfigMap without an owner, so that the site can delete a snapshot after its job is gone. It also
remembers the digests of deleted snapshots: a job that is resumed must get the same rows again, or fail.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Literal

from pydantic import AwareDatetime, BaseModel, ConfigDict, ValidationError
from pydantic.alias_generators import to_camel

from fedjob.api.limits import DELETED_SNAPSHOTS
from fedjob.api.v1alpha1.database import digest_query

from .. import names

NAME: Final = f"{names.CHILD_PREFIX}snapshots"
FOLDER: Final = "_snapshots"  # on a claim for state; no SiteJob can have this name
_DATA_KEY: Final = "snapshots.json"
_DIGITS: Final = 24

type _Raw = Mapping[str, Any]


class _Stored(BaseModel):
    model_config = ConfigDict(frozen=True, alias_generator=to_camel, validate_by_name=True, serialize_by_alias=True)


class Snapshot(_Stored):
    """The result of a query on a claim.

    key: see `identify`. job, job_uid: of the job that has asked first. readers: the UIDs of all jobs that may read it.
    query: the query's digest. digest: of the file; before it is taken, that of the deleted one which it replaces.
    rows: None until it is taken.
    """

    id: str
    key: str
    state: Literal["InUse", "Released", "Deleted"] = "InUse"
    claim: str
    created: AwareDatetime
    site: str
    job: str
    job_uid: str
    readers: tuple[str, ...]
    data: str
    query: str
    digest: str | None = None
    rows: int | None = None

    @property
    def folder(self) -> str:
        """Its folder on the claim."""
        return f"{FOLDER}/{self.id}"


class _Document(_Stored):
    format: Literal[1] = 1
    snapshots: tuple[Snapshot, ...] = ()


@dataclass(frozen=True)
class SnapshotRegister:
    """snapshots: the oldest first. revision: counts this process's writes. problem: why it cannot be used."""

    snapshots: tuple[Snapshot, ...] = ()
    revision: int = 0
    problem: str = ""

    def find_latest(self, assignment: _Raw, present: Collection[str]) -> Snapshot | None:
        """Return the last snapshot of a job, or of its study, even if it is deleted.

        present: the UIDs of the jobs with the same key at the site. A study that is submitted again has only new ones.
        """
        key = identify(assignment)
        uids = {assignment["job"]["uid"], *present}
        own = (each for each in reversed(self.snapshots) if each.key == key and not uids.isdisjoint(each.readers))
        return next(own, None)

    def reserve(self, assignment: _Raw, present: Collection[str], claim: str, now: datetime) -> SnapshotRegister:
        """Return the register with a new snapshot for a job, which must equal the job's earlier one."""
        job = assignment["job"]
        earlier = self.find_latest(assignment, present)
        key = identify(assignment)
        snapshot = Snapshot(
            id=names.digest(f"{key} {earlier.id if earlier else job['uid']}", _DIGITS),
            key=key,
            claim=claim,
            created=now,
            site=assignment["site"],
            job=job["name"],
            job_uid=job["uid"],
            readers=tuple(sorted({job["uid"], *present, *(earlier.readers if earlier else ())})),
            data=assignment["data"],
            query=digest_query(assignment["query"]),
            digest=earlier.digest if earlier else None,
        )
        deleted = [each for each in self.snapshots if each.state == "Deleted"]
        forgotten = {each.id for each in deleted[: -DELETED_SNAPSHOTS.value]}
        kept = (each for each in self.snapshots if each.id not in forgotten)
        return replace(self, snapshots=(*kept, snapshot))

    def update(self, snapshot: Snapshot, **fields: Any) -> SnapshotRegister:
        """Return the register with other values in a snapshot's record."""
        snapshots = (each.model_copy(update=fields) if each.id == snapshot.id else each for each in self.snapshots)
        return replace(self, snapshots=tuple(snapshots))

    def to_manifest(self, namespace: str) -> dict[str, Any]:
        """Return the ConfigMap."""
        return {
            "apiVersion": names.CONFIG_MAP.api_version,
            "kind": names.CONFIG_MAP.name,
            "metadata": {"name": NAME, "namespace": namespace, "labels": {names.MANAGED_BY: names.MANAGER}},
            "data": {_DATA_KEY: _Document(snapshots=self.snapshots).model_dump_json(exclude_none=True)},
        }


def read_register(config_map: _Raw | None) -> SnapshotRegister:
    """Return the register in a ConfigMap."""
    if config_map is None:
        return SnapshotRegister()
    try:
        return SnapshotRegister(
            _Document.model_validate_json((config_map.get("data") or {}).get(_DATA_KEY, "")).snapshots
        )
    except ValidationError:
        return SnapshotRegister(problem=f"the site's ConfigMap {NAME} is damaged, or is from a later release")


def identify(assignment: _Raw) -> str:
    """Return what the jobs that share a snapshot have in common; "" for the spec of a SiteJob without a query."""
    if "query" not in assignment:
        return ""
    job = assignment["job"]
    study = assignment.get("study") or {}
    # The first step names the study, as its last step and its title change when only that step is repeated.
    sharers = study["steps"][0] if "steps" in study else job["uid"]
    rows = [assignment.get("data"), assignment.get("dataVersion"), assignment["query"]]
    return names.digest(
        json.dumps([assignment["trustDomain"], job["namespace"], assignment["site"], sharers, rows]), _DIGITS
    )
