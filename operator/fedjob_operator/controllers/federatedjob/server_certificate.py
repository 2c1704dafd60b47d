"""The certificate of a job's server: when to issue it, and the condition CertificatesReady.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from fedjob.trust.security.spiffe import Identity, spiffe

from ...resources.observed import stamp
from ...resources.plan import Issue
from ..common import certificate
from ..common.conditions import FALSE, TRUE, State
from .context import Context
from .manifests import server as manifests
from .persisted import PersistedState

_ISSUING_SECONDS: Final = 1.0  # until the next check of a certificate that is being issued
_UNSIGNED_SECONDS: Final = 5.0  # likewise, after the CA has failed to sign it


@dataclass(frozen=True)
class CertificateStep:
    """The next step for the certificate. ready: the condition CertificatesReady. again: seconds to the next check."""

    issue: tuple[Issue, ...] = ()
    ready: State | None = None
    again: float | None = None


NOT_NEEDED: Final = CertificateStep()


def step(context: Context, memory: PersistedState) -> CertificateStep:
    """Return the next step for the certificate of a server that runs or is about to: issue, renew or keep it."""
    issue = manifests.certificate(context.make_manifest_input(memory))
    wanted = _describe_wanted(context, issue)
    present = context.seen.certificate
    violation = certificate.violation(wanted, present, context.now)
    retry_seconds = _UNSIGNED_SECONDS if context.seen.unsigned else _ISSUING_SECONDS

    if present is None or not certificate.is_usable(wanted, present, context.now):
        reason, message = context.seen.unsigned or ("Issuing", violation)
        return CertificateStep((issue,), State(FALSE, reason, message), retry_seconds)
    valid = State(TRUE, "Issued", f"valid until {stamp(present.not_after)}")  # also during a renewal
    if violation:
        return CertificateStep((replace(issue, renews=True),), valid, retry_seconds)
    return CertificateStep((), valid, certificate.seconds_left(present, wanted.key, context.now))


def _describe_wanted(context: Context, issue: Issue) -> certificate.Wanted:
    secret = issue.manifest["metadata"]
    return certificate.Wanted(
        key=f"{secret['namespace']}/{secret['name']}",
        identity=spiffe(Identity(context.settings.trust_domain, context.uid, None)),
        names=issue.dns_names,
        issuer=context.trust.issuer,
        bundle=context.trust.digest,
    )
