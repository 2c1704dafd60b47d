"""Scripts that the hub has stopped because they ran for too long after their job had completed.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedjob.api.limits import STATUS_WARNINGS
from fedjob.api.v1alpha1.reasons import CUT_OFF, CUT_OFF_MESSAGE, site_remedy

from ...resources.observed import Raw
from ...resources.plan import Event, Plan
from .sites import SiteView, named

_MOST_NAMED = 8  # sites in a JobWarning


def find_new(views: Sequence[SiteView], before: Mapping[str, Raw]) -> list[str]:
    """Return the sites whose scripts have just been stopped. before: entries of status.sites, by name."""
    were_running = (view for view in views if before.get(view.name, {}).get("state") == "Running")
    # cleanPodPolicy: All leaves no SiteJob.
    return [view.name for view in were_running if view.reason == CUT_OFF or view.state == "Assigning"]


def add_warning(report: Plan, sites: Sequence[str]) -> Plan:
    """Return the plan with an event for these sites, and with their names in the job's warning."""
    if not sites or report.status is None:
        return report
    remedy = site_remedy(CUT_OFF)
    event = Event(CUT_OFF, f"{named(sites)}: {CUT_OFF_MESSAGE}", True, remedy, subject=sites[0])
    progress = report.status.get("progress") or {}
    warnings = progress.get("warnings") or ()
    earlier: Raw = next((each for each in warnings if each["reason"] == CUT_OFF), {})
    others = [each for each in warnings if each["reason"] != CUT_OFF][: STATUS_WARNINGS.value - 1]
    warning = {
        "reason": CUT_OFF,
        "message": f"{CUT_OFF_MESSAGE}. {remedy}",
        "sites": sorted({*earlier.get("sites", ()), *sites})[:_MOST_NAMED],
        "siteCount": earlier.get("siteCount", 0) + len(sites),
    }
    status = {**report.status, "progress": {**progress, "warnings": [*others, warning]}}
    return replace(report, status=status, events=(*report.events, event))
