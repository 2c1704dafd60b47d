"""Keys of the resources to reconcile when an object changes.  PURE

They follow from the object's labels and names alone, so a watch event needs no lookup.
"""

from __future__ import annotations

from dataclasses import dataclass

from .. import names
from ..settings import HUB, SITE
from .observed import Raw, label


@dataclass(frozen=True)
class Key:
    """A resource to reconcile: a FederatedJob for the hub's controller, a SiteJob for the site's."""

    controller: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.controller}:{self.namespace}/{self.name}"


def keys(kind: str, raw: Raw) -> tuple[Key, ...]:
    """Return the keys that an object concerns. For sites and policies, which concern many, see `store`."""
    metadata = raw["metadata"]
    namespace, name = metadata.get("namespace", ""), metadata["name"]
    if kind == names.FEDERATED_JOB.name:
        return (Key(HUB, namespace, name),)
    if kind == names.SITE_JOB.name:
        origin = (raw.get("spec") or {}).get("job") or {}
        back = (Key(HUB, origin["namespace"], origin["name"]),) if origin else ()
        return back if label(raw, names.REMOTE_LABEL) else (Key(SITE, namespace, name), *back)
    job, role = label(raw, names.JOB_LABEL), label(raw, names.ROLE_LABEL)
    if not job:
        return ()
    if role in (names.SERVER, names.AGGREGATOR, names.COPY, names.CLEANUP):
        return (Key(HUB, namespace, job),)
    site_job = names.site_job(job, label(raw, names.UID_LABEL), label(raw, names.SITE_LABEL))
    return (Key(SITE, namespace, site_job),)
