"""The absent sites of a job, and whether its server knows of them yet.  PURE

The server learns of a departed site in the response to its next report.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...resources.observed import Raw, moment
from ..common.conditions import TRUE, State
from . import participation
from .context import Context
from .liveness import REPORT_TIMEOUT_SECONDS
from .sites import SiteView


def find(context: Context, views: Sequence[SiteView], *, has_ended: bool = False) -> list[participation.Absence]:
    """Return the sites that the job's rounds run without."""
    has_trained = context.completed_rounds > 0 or context.reported_state == "Running"
    if not (has_trained or has_ended):
        views = [view for view in views if view.out]  # the others may still join the first round
    return participation.absences(views, over_sampled=context.spec.workflow.close == "Quorum")


def seconds_for_server_to_react(context: Context, ready: State, views: Sequence[SiteView]) -> float | None:
    """Return the seconds that a running server has left to react to departed sites, None if it has none.

    ready: the condition ServerReady.
    """
    if ready.status != TRUE or not _may_have_trained(context, views):
        return None
    known_sites = context.known_sites
    absent_for = [_seconds_absent(context, known_sites.get(view.name, {})) for view in views if view.out]
    if not absent_for:
        return None
    seconds_left = REPORT_TIMEOUT_SECONDS - min(absent_for)
    return seconds_left if seconds_left > 0 else None


def _may_have_trained(context: Context, views: Sequence[SiteView]) -> bool:
    """Return whether the server may have completed rounds that it has not reported yet."""
    if context.reported_state == "Starting":
        # A short job can run all of its rounds between two reports.
        return any(view.state == "Failed" for view in views)
    return context.reported_state == "Running"


def _seconds_absent(context: Context, entry: Raw) -> float:
    """Return for how long a site's entry in the status has shown it as absent, 0 if it does not yet."""
    since = moment(entry.get("absentSince")) or context.now
    return (context.now - since).total_seconds()
