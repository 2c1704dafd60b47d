"""The certificate of a site's clients for one job: when to issue it.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from fedjob.trust.security.spiffe import Identity, spiffe

from ...resources.plan import Issue
from ..common import certificate
from .context import Context
from .manifests import client as manifests

_MISSING_SECONDS: Final = 1.0  # until the next check of a certificate that was missing
_RENEWAL_SECONDS: Final = 5.0  # and of one that was renewed, or could not be as the hub was away


@dataclass(frozen=True)
class CertificateStep:
    """The next step for the certificate. again: seconds to the next check. is_missing: the site has no usable one."""

    issue: tuple[Issue, ...]
    again: float
    is_missing: bool = False


def step(context: Context) -> CertificateStep:
    """Return the next step for the certificate of a script that should run: issue, renew or keep it."""
    issue = manifests.certificate(context.client)
    wanted = _describe_wanted(context, issue)
    present = context.seen.certificate
    if present is None or not certificate.is_usable(wanted, present, context.now):
        return CertificateStep((issue,), _MISSING_SECONDS, is_missing=True)
    if certificate.violation(wanted, present, context.now):
        return CertificateStep((replace(issue, renews=True),), _RENEWAL_SECONDS)
    return CertificateStep((), certificate.seconds_left(present, wanted.key, context.now))


def _describe_wanted(context: Context, issue: Issue) -> certificate.Wanted:
    owner = context.client.owner
    return certificate.Wanted(
        key=f"{owner.namespace}/{owner.name}",
        identity=spiffe(Identity(context.spec.trust_domain, issue.job_uid, issue.site)),
        names=(),
        issuer=context.trust.issuer,
        bundle=context.trust.digest,
    )
