"""Plans: what one reconcile wants done, as data.  PURE"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any

from fedjob.trust.approvals.register import Register
from fedjob.trust.policy.budgets import Quote

from .snapshots import SnapshotRegister

Manifest = dict[str, Any]
_MOST_CHARACTERS = 1024  # the API server's limit for an event's message


@dataclass(frozen=True)
class PeerKey:
    """A client's key for other sites and its card, in the Secret of this name.

    assignment: digest of the assignment that the key is for. terms: see `fedjob.trust.security.cards.Card`.
    """

    secret: str
    site: str
    job_uid: str
    assignment: str
    terms: str


@dataclass(frozen=True)
class Create:
    """Create an object whose spec is immutable.

    alone: labels of pods; the object is created only if the API server reports none of them alive.
    peer_key: written just before, and at no other time: a kubelet would hand a new key to the script that still runs.
    default_requests: for a Job's first container, unless a LimitRange has a say. They are in no digest of the Job.
    added_disk_bytes: the part of its containers' ephemeral storage that comes on top of a LimitRange's defaults.
    """

    manifest: Manifest
    require_no_live_pods: Mapping[str, str] | None = None
    peer_key: PeerKey | None = None
    default_requests: Mapping[str, str] = field(default_factory=dict)
    added_disk_bytes: int = 0

    def the_first(self) -> Create:
        """Return this without the check for live pods, for the first run.

        The status that counts this run replaced one that counted none, so no pod can exist.
        """
        return replace(self, require_no_live_pods=None)


@dataclass(frozen=True)
class Delete:
    """Delete an object if it still has this UID, and this resourceVersion if one is given.

    dependents_first: delete what it owns before it. A claim stays until its pods are gone.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    version: str = ""
    dependents_first: bool = False


@dataclass(frozen=True)
class Issue:
    """Issue a certificate into a Secret. manifest: the Secret without data.

    site: the site that the certificate is for, None for the server. dns_names: the server's names.
    renews: the present certificate is still valid, so nothing has to wait for the new one.
    """

    manifest: Manifest
    job_uid: str
    site: str | None
    dns_names: tuple[str, ...]
    lifetime: timedelta
    renews: bool = False


KMS_UNAVAILABLE = "KmsUnavailable"


@dataclass
class NotSigned(Exception):  # noqa: N818 - what happened
    """The hub does not sign a planned certificate now. reason: such as NotAssigned."""

    reason: str
    message: str


@dataclass(frozen=True)
class Event:
    """A Kubernetes event, as shown by `kubectl describe`. remedy: what to do.

    subject: what the event is about. While the API server keeps an event, one with the same reason and subject is not
    repeated. Without a subject, every occurrence is a new event.
    """

    reason: str
    message: str
    warning: bool = False
    remedy: str = ""
    subject: str = ""

    @property
    def text(self) -> str:
        """The event's message, shortened if necessary, followed by the complete remedy."""
        if not self.remedy:
            return self.message[:_MOST_CHARACTERS]
        return f"{self.message[: _MOST_CHARACTERS - len(self.remedy) - 2].rstrip(' .')}. {self.remedy}"


@dataclass(frozen=True)
class Plan:
    """The changes that one reconcile makes, in the order of the fields.

    The status is written first: a new run is counted before it starts, so after a crash in between the step is repeated
    but not counted twice. Deletions follow creations. `events`, `issue` and `apply` run concurrently.

    status: all fields that the operator owns, None for no change. again: maximum seconds until the next reconcile.
    charge: to store in the site's ledger. A plan with one starts nothing; the next finds it there.
    studies: the site's register with this job counted, which is stored likewise.
    new_status: replaces the whole status, with the fields of all managers. record: metadata to apply to the job's claim.
    must_delete: the deletions withdraw access to data, so they happen also if the status cannot be written.
    claims: of a site's job, which must exist before anything is created.
    helpers: Jobs that are created like those of `create`, but start no script. snapshots: the site's register to store.
    """

    status: Manifest | None = None
    events: tuple[Event, ...] = ()
    issue: tuple[Issue, ...] = ()
    apply: tuple[Manifest, ...] = ()
    create: tuple[Create, ...] = ()
    delete: tuple[Delete, ...] = ()
    charge: Quote | None = None
    again: float | None = None
    new_status: Manifest | None = None
    record: Manifest | None = None
    must_delete: bool = False
    studies: Register | None = None
    claims: tuple[Manifest, ...] = ()
    helpers: tuple[Create, ...] = ()
    snapshots: SnapshotRegister | None = None


NOTHING = Plan()


def with_status(raw: Mapping[str, Any], status: Manifest) -> Manifest:
    """Return a status to apply only if the object still has the resourceVersion of `raw`."""
    metadata = {part: raw["metadata"][part] for part in ("name", "namespace", "uid", "resourceVersion")}
    return {"apiVersion": raw["apiVersion"], "kind": raw["kind"], "metadata": metadata, "status": status}


def digest(manifest: Manifest) -> str:
    """Return the digest of a desired manifest, which is stored in an annotation of the object."""
    return hashlib.sha256(json.dumps(manifest, sort_keys=True).encode()).hexdigest()
