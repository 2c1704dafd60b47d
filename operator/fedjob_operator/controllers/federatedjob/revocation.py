"""Revocation: which sites of a running job its server must refuse, and why.  PURE

The job's status is the only way to the server: every replica answers a report from it (`hub_api.progress`).
"""

from __future__ import annotations

from typing import Final

from ...resources.observed import Observed, Raw

_MESSAGES: Final = {
    "SiteNotApproved": "the hub's administrator has revoked the site's approval",
    "SiteNotFound": "the site's FederatedSite was deleted",
    "SiteNotAllowed": "the site no longer allows jobs from this namespace",
    "SiteUninstalled": "the site was uninstalled in its cluster",
    "PolicyDeleted": "the site's SitePolicy was deleted",
}
REASONS: Final = frozenset(_MESSAGES)


def of_site(name: str, seen: Observed, before: Raw) -> tuple[str, str] | None:
    """Return reason and message if the job may no longer use a site. before: its entry in status.sites."""
    reason = _reason(name, seen, before)
    return (reason, _MESSAGES[reason]) if reason else None


def _reason(name: str, seen: Observed, before: Raw) -> str:
    site, namespace = seen.sites.get(name), seen.job["metadata"]["namespace"]
    if site is None:
        return "SiteNotFound"
    if not site.approved:
        return "SiteNotApproved"
    if namespace not in site.allowed:
        return "SiteNotAllowed"
    if site.uninstalled:
        return "SiteUninstalled"
    # A policy that is merely unknown proves nothing: the operator may have no access to its namespace.
    policy = seen.policies.get(site.place(namespace))
    # The watch may deliver the deletion of the SiteJob before that of the policy that owns it.
    collected = before.get("state") == "Assigning" and before.get("training", "Absent") != "Absent"
    deleted = policy == "" and (collected or before.get("state") in ("Starting", "Running"))
    stays = not policy and before.get("reason") == "PolicyDeleted"
    return "PolicyDeleted" if not site.remote and (deleted or stays) else ""


def is_revoked(entry: Raw) -> bool:
    """Return whether an entry of status.sites is that of a revoked site."""
    return entry.get("state") == "Refused" and entry.get("reason") in REASONS
