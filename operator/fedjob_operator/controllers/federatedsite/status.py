"""Status of a FederatedSite: its jobs, its last refusal, and access to its namespace.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from fedjob.api import SiteSpec
from fedjob.api.v1alpha1.site import Enrolment, SiteChart

from ...names import enrolment_host
from ...resources import link
from ...resources.observed import Raw, Site, SiteJob, moment
from ...resources.plan import Manifest
from ..common.conditions import FALSE, TRUE, State, present, settle
from ..common.work_status import changed, last_refusal, work_status
from ..federatedjob.sites import SHUT


def placed(site: Site, jobs: Iterable[SiteJob]) -> list[SiteJob]:
    """Return the SiteJobs in the site's own namespace; elsewhere, anyone may create one with the site's name."""
    return [job for job in jobs if site.place(job.origin.partition("/")[0]) == job.namespace]


@dataclass(frozen=True)
class Hub:
    """What a site in another cluster must know of the hub. gateway: host:port. bundle: the trust bundle in PEM."""

    gateway: str
    trust_domain: str
    bundle: str
    chart: SiteChart | None = None


def remote_site_status(
    raw: Raw, jobs: Iterable[SiteJob], hub: Hub, connected: State | None, now: datetime
) -> Manifest | None:
    """Return the status of a FederatedSite in another cluster, None if it is up to date.

    connected: the condition Connected, None if it stays as it is.
    """
    before: Raw = raw.get("status") or {}
    spec = SiteSpec.model_validate(raw["spec"])
    states = {"Enrolled": enrolled(spec, Enrolment.model_validate(before.get("enrolment") or {}), now)}
    known = present(raw, "Connected")
    states["Connected"] = connected or (known if known.reason else State(FALSE, "Disconnected", "not connected yet"))
    last_contact: Raw = before.get("connection") or {}
    if "version" in last_contact and (why := link.explain_unsupported_site(last_contact["version"])):
        states["Connected"] = State(FALSE, link.UNSUPPORTED, why)
    if last_contact.get("uninstalled"):
        states["Connected"] = State(FALSE, "SiteUninstalled", "the site's release or namespace was deleted")
    domain = hub.trust_domain
    reach = {"address": hub.gateway, "serverNames": [domain, enrolment_host(domain), f"*.jobs.{domain}"]}
    known_before = {key: value for key, value in last_contact.items() if key not in reach}
    connection = {**known_before, **(reach if hub.gateway else {}), "caBundle": hub.bundle}
    parts = {key: before[key] for key in ("enrolment",) if key in before}
    if hub.chart is not None:
        parts["chart"] = hub.chart.model_dump(exclude_none=True)
    conditions = settle(before.get("conditions") or (), states, raw["metadata"]["generation"], now)
    return changed(
        raw, {**parts, "connection": connection, "conditions": conditions, **work_status(before, list(jobs))}
    )


def enrolled(spec: SiteSpec, known: Enrolment, now: datetime) -> State:
    """Return the condition Enrolled."""
    end, invitation = moment(known.not_after), spec.remote.invitation
    if known.forked_key:
        return State(FALSE, "IdentityForked", "two installations use the identity of this site; invite it again")
    if invitation is not None and known.requested_key and spec.remote.approved_key != known.requested_key:
        other = f"; another key, {known.other_key}, has tried the same join code" if known.other_key else ""
        return State(FALSE, "NeedsApproval", f"approve the key {known.requested_key}{other}")
    if end is not None and not spec.approved:
        return State(FALSE, "NotApproved", "spec.approved is false")
    if end is not None and now < end:
        return State(TRUE, "Enrolled")
    if end is not None:
        return State(FALSE, "CertificateExpired", f"the site's certificate expired at {known.not_after}")
    if invitation is None:
        return State(FALSE, "NotInvited", "create a join code")
    if now >= (moment(invitation.expires_at) or now):
        return State(FALSE, "CodeExpired", f"the join code expired at {invitation.expires_at} and was not used")
    return State(FALSE, "Invited", f"the join code can be used until {invitation.expires_at}")


def site_status(raw: Raw, jobs: Iterable[SiteJob], forbidden: Mapping[str, str], now: datetime) -> Manifest | None:
    """Return the status of a FederatedSite in the hub's cluster, None if it is up to date.

    jobs: the site's SiteJobs. forbidden: the API server's message for each namespace without access.
    The condition Reachable is added when access is denied for the first time. Without access, jobs cannot be counted.
    """
    space = (raw["spec"].get("local") or {}).get("namespace") or ""
    before: Raw = raw.get("status") or {}
    known = before.get("conditions") or ()
    states = {}
    if space in forbidden:
        states = {"Reachable": State(FALSE, "Forbidden", f"{SHUT}: {forbidden[space]}")}
    elif known:
        states = {"Reachable": State(TRUE, "Reachable")}
    conditions = {"conditions": settle(known, states, raw["metadata"]["generation"], now)} if states else {}
    counted = last_refusal(before, ()) if space in forbidden else work_status(before, list(jobs))
    return changed(raw, {**conditions, **counted})
