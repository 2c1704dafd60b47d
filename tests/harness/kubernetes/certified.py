"""Certificates as the operator issues them."""

from __future__ import annotations

from datetime import datetime

from fedjob.trust.security import certificates
from fedjob_operator.ca import pki
from fedjob_operator.kube.certificate_secret import filled
from fedjob_operator.resources.observed import Certificate
from fedjob_operator.resources.plan import Issue, Manifest


def certified(issue: Issue, authority: pki.Authority, now: datetime) -> tuple[Manifest, Certificate]:
    """Issue a planned certificate: return its Secret and its description."""
    key, request = certificates.new_request()
    made = authority.sign(request, issue.job_uid, issue.site, issue.dns_names, now, issue.lifetime)
    return filled(issue, certificates.Credentials(key, made, authority.bundle))
