"""Absent sites: which sites a job's rounds run without, and why.  PURE

There are two sources: a site's SiteJob says why its script does not run, the server which rounds had no result of it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fedjob.api.v1alpha1.reasons import NODE_IS_COMING, site_remedy
from fedjob.base.text.formatting import names_text, plural
from fedjob.telemetry.records import Participation

from ...resources.observed import Raw
from ..common.conditions import FALSE, TRUE, State
from ..common.run import BEFORE_REMEDY
from .sites import SiteView

_MOST_NAMED = 8
_MESSAGE_CHARACTERS = 400
# The script runs, starts or has ended: such a site is absent only if it misses rounds.
_UNDER_WAY = frozenset({
    "FetchingBase", "Querying", NODE_IS_COMING,
    "", "Accepted", "NotStarted", "Pending", "Running", "Restarting", "OOMKilled", "Evicted", "Suspended", "Finished",
    "Succeeded", "JobEnded", "BatchJobs",
})  # fmt: skip
_LATE = "DeadlineExceeded"  # a straggler: connected, without a result when the round closed


@dataclass(frozen=True)
class Absence:
    """A site that takes no part in rounds. reason: as in status.sites."""

    site: str
    reason: str
    message: str


def absences(views: Sequence[SiteView], *, over_sampled: bool) -> list[Absence]:
    """Return the absent sites. over_sampled: rounds close at the quorum, so a slow site may miss any of them."""
    found = []
    for view in views:
        if view.out or (not view.connected and not is_under_way(view)):
            found.append(Absence(view.name, view.reason, view.message))
        elif _silent(view.rounds, over_sampled=over_sampled):
            why = f"no result in the last {plural(view.rounds.missed, 'round')}: {view.rounds.why}"
            found.append(Absence(view.name, "RoundsMissed", why))
    return found


def is_under_way(view: SiteView) -> bool:
    """Return whether a site reports no obstacle: its script runs, starts or has ended."""
    return view.reason in _UNDER_WAY


def _silent(rounds: Participation, *, over_sampled: bool) -> bool:
    """Return whether a site keeps missing rounds; a single one now and then does not count."""
    is_late = rounds.cause is not None and rounds.cause.reason == _LATE
    if over_sampled and is_late:
        return False
    return rounds.missed > 1 or (rounds.missed == 1 and rounds.answered == 0)


def degraded(absent: Sequence[Absence], views: Sequence[SiteView], *, over: bool = False) -> State:
    """Return the condition Degraded. over: the job has ended."""
    if not absent:
        return State(FALSE, "AllSites")
    states = {view.name: view.state for view in views}
    out = {states[each.site] for each in absent}
    reason = "SiteFailed" if "Failed" in out else "SiteRefused" if out == {"Refused"} else "SiteAbsent"
    return State(TRUE, reason, text(absent, over=over))


def text(absent: Sequence[Absence], *, over: bool = False) -> str:
    """Return a message with a clause per reason: the sites, the message of the first of them, and the remedy."""
    by_reason: dict[str, list[Absence]] = {}
    for each in absent:
        by_reason.setdefault(each.reason, []).append(each)
    clauses = []
    for reason, those in by_reason.items():
        said = ": ".join(filter(None, (reason, those[0].message[:_MESSAGE_CHARACTERS])))
        remedy = site_remedy(reason, ended=over)
        remedy = "" if BEFORE_REMEDY in said else remedy  # the site has added that of the cause
        named = names_text([each.site for each in those], _MOST_NAMED)
        clauses.append(f"{named}: {said}" + (f"{BEFORE_REMEDY}{remedy.rstrip('.')}" if remedy else ""))
    return "; ".join(clauses)


def newly(absent: Sequence[Absence], before: Mapping[str, Raw]) -> list[Absence]:
    """Return the absences that are new. before: the entries of status.sites by name."""
    return [each for each in absent if "absentSince" not in before.get(each.site, {})]
