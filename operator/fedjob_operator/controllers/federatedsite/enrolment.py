"""Enrolment of sites in other clusters: whose key gets a certificate.  PURE

    join code + key ──► bound to the key ──► approved by its digest ──► certificate ──► renewals

The first key to use a join code is bound to it, so a lost reply is repeated, and a stolen code shows as a second
key. Each renewal has a new key, requested by the previous one. Therefore, two copies of an identity cannot both
renew: a request by an older key is a fork, and both are rejected until the site enrols again.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from fedjob.api import SiteSpec
from fedjob.api.v1alpha1.site import Enrolment

from ...resources.observed import moment, stamp

RECOVERY = timedelta(days=30)
"""How long after its expiry a certificate can still request the next one."""


INVALID = "the join code is not valid for this site; ask the hub for a new one"
_REPLACED = "the hub has approved another key for this site, which came with a new join code"
_DISPLACED = (
    "the hub has registered this site again, and another key has asked to join; ask the hub for a new join code"
)
_FORKED = "two installations use the identity of this site; uninstall one, and enrol the other with a new join code"


@dataclass(frozen=True)
class Peer:
    """The certificate with which a site identifies itself.

    key: SHA-256 of its public key. issuer: fingerprint of the CA that signed it, "" if it does not matter.
    """

    key: str
    not_before: datetime
    not_after: datetime
    issuer: str = ""


@dataclass(frozen=True)
class Decision:
    """The answer to a site. enrolment: to store first. reason: "" if the request is granted."""

    enrolment: Enrolment
    reason: str = ""
    message: str = ""

    @property
    def granted(self) -> bool:
        """Whether the site gets what it asked for."""
        return not self.reason


def invites(spec: SiteSpec, code: str) -> bool:
    """Return whether a site's present join code has this digest."""
    return spec.type == "Remote" and spec.remote.invitation is not None and spec.remote.invitation.secret_digest == code


def enrol(spec: SiteSpec, known: Enrolment, code: str, key: str, cluster: str, now: datetime) -> Decision:
    """Decide on a certificate for a key that comes with a join code.

    code: digest of the code's secret. cluster: UID of the site's namespace.
    """
    invitation = spec.remote.invitation
    if invitation is None or not invites(spec, code):
        return Decision(known, "InvalidCode", INVALID)
    if known.invitation != code:
        if now >= (moment(invitation.expires_at) or now):
            why = f"the join code expired at {invitation.expires_at}; ask the hub for a new one"
            return Decision(known, "CodeExpired", why)
        # The requested key is the only record that the present one was replaced, so that one is dropped with it.
        present = None if _replaced(spec, known, known.key) else known.key
        known = known.model_copy(update={"invitation": code, "requested_key": key, "other_key": None, "key": present})
    if known.requested_key != key:
        why = "another installation has used this join code before; ask the hub for a new one"
        return Decision(known.model_copy(update={"other_key": known.other_key or key}), "CodeUsed", why)
    if not spec.approved or spec.remote.approved_key != key:
        return Decision(known, "NeedsApproval", _approve(key))
    if known.key == key and known.cluster_uid != cluster:
        return Decision(known, "ClusterMismatch", _elsewhere(known))
    return Decision(known.model_copy(update={"cluster_uid": cluster}))


def admit(spec: SiteSpec, known: Enrolment, peer: Peer, cluster: str, created: datetime, now: datetime) -> Decision:
    """Decide on a request of a site that identifies itself by its certificate. created: when the site was registered.

    The hub may not know a certificate of its own CA, because it was restored from a backup. It adopts a newer one than
    it knows. If it knows none, the site may have been registered again to exclude the old one: then a person decides.
    """
    if spec.type != "Remote" or not spec.approved:
        return Decision(known, "NotApproved", f"the hub does not approve this site, whose key is {peer.key}")
    if known.cluster_uid not in (None, cluster):
        return Decision(known, "ClusterMismatch", _elsewhere(known))
    if known.forked_key is not None:
        return Decision(known, "IdentityForked", _FORKED)
    if now >= peer.not_after + RECOVERY:
        why = f"the site's certificate expired more than {RECOVERY.days} days ago; ask the hub for a new join code"
        return Decision(known, "CertificateExpired", why)
    replaced = _replaced(spec, known, peer.key)
    if peer.key == known.key:
        # The approval of a new key must not let in a revoked one.
        return Decision(known, "NotApproved", _REPLACED) if replaced else Decision(known)
    issued = moment(known.not_before)
    if issued is not None and peer.not_before <= issued:
        if known.key is not None:
            return Decision(known, "Superseded", "the hub has issued a newer certificate to this site")
        if spec.remote.approved_key != peer.key:  # its successor has not fetched a certificate
            return Decision(known, "NotApproved", _REPLACED)
    if issued is not None or peer.not_before >= created or spec.remote.approved_key == peer.key:
        adopted = {"cluster_uid": cluster, "requested_key": None if replaced else known.requested_key}
        return Decision(certified(known.model_copy(update=adopted), peer))
    if known.requested_key not in (None, peer.key):
        return Decision(known, "NotApproved", _DISPLACED)
    return Decision(known.model_copy(update={"requested_key": peer.key}), "NeedsApproval", _approve(peer.key))


def renew(
    spec: SiteSpec, known: Enrolment, peer: Peer, key: str, cluster: str, created: datetime, now: datetime
) -> Decision:
    """Decide on a certificate for a new key, requested by the present one. A repeated request gets the same answer."""
    found = admit(spec, known, peer, cluster, created, now)
    if found.reason != "Superseded":
        return found
    if peer.key == known.previous_key and key == known.key:
        return Decision(known)  # the reply was lost
    enrolled = moment(known.enrolled_at)
    if known.previous_key is None or (enrolled is not None and peer.not_before < enrolled):
        return found  # of an installation that another has replaced
    return Decision(known.model_copy(update={"forked_key": key}), "IdentityForked", _FORKED)


def certified(known: Enrolment, made: Peer, previous: str | None = None) -> Enrolment:
    """Return the enrolment with a new certificate. previous: the key that requested it, None for a join code."""
    found: dict[str, str | None] = {
        "key": made.key,
        "issuer": made.issuer or None,
        "not_before": stamp(made.not_before),
        "not_after": stamp(made.not_after),
        "forked_key": None,
        "previous_key": previous,
    }
    if previous is None:
        found["enrolled_at"] = found["not_before"]
    if known.requested_key == previous:
        found["requested_key"] = None  # its join code is of no use any more
    return known.model_copy(update=found)


def _replaced(spec: SiteSpec, known: Enrolment, key: str | None) -> bool:
    """Return whether the hub has approved another key in place of this one."""
    return known.requested_key not in (None, key) and known.requested_key == spec.remote.approved_key


def _approve(key: str) -> str:
    return f"waiting for the hub to approve the key {key}"


def _elsewhere(known: Enrolment) -> str:
    return (
        f"this identity belongs to the namespace with UID {known.cluster_uid}, probably in another cluster; "
        "if the site has moved, ask the hub for a new join code"
    )
