"""Metadata of all children: labels, owner, and a digest of the manifest.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from .... import names
from ....names import Kind
from ....resources.plan import Manifest, digest


@dataclass(frozen=True)
class Owner:
    """The resource that owns children; deleting it deletes them."""

    kind: Kind
    namespace: str
    name: str
    uid: str


def labels(job: str, uid: str, role: str, **more: str) -> dict[str, str]:
    """Return the labels of a child of a job. role: server or client."""
    return {
        names.MANAGED_BY: names.MANAGER,
        names.JOB_LABEL: job,
        names.UID_LABEL: uid,
        names.ROLE_LABEL: role,
        **more,
    }


def child(
    kind: Kind, name: str, owner: Owner, tags: Mapping[str, str], notes: Mapping[str, str] | None = None, **parts: Any
) -> Manifest:
    """Return an object in its owner's namespace. notes: annotations in addition to the digest."""
    reference = owner_reference(owner)
    metadata = {"name": name, "namespace": owner.namespace, "labels": dict(tags), "ownerReferences": [reference]}
    if notes:
        metadata["annotations"] = dict(notes)
    return signed({"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **parts})


def owner_reference(owner: Owner) -> Manifest:
    """Return the entry of a child's ownerReferences."""
    return {
        "apiVersion": owner.kind.api_version,
        "kind": owner.kind.name,
        "name": owner.name,
        "uid": owner.uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }


def signed(manifest: Manifest) -> Manifest:
    """Add the annotation with the manifest's digest."""
    notes = {**manifest["metadata"].get("annotations", {}), names.HASH_ANNOTATION: digest(manifest)}
    metadata = {**manifest["metadata"], "annotations": notes}
    return {**manifest, "metadata": metadata}
