"""The final status of a job: why it ended, and the last state of each site and condition.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedjob.api.result import JobResult

from ...resources.observed import Raw
from ..common.conditions import FALSE, State
from .sites import ENDS, SiteView, named, why

_OVER = State(FALSE, "Finished")
_MESSAGE_CHARACTERS = 1500
# Reasons that explain no failure: the site or server was held back by the hub, was running, or had ended.
_MUTE = frozenset({"", "Accepted", "NotStarted", "NoSiteYet", "Suspended", "Running", "Finished", "Succeeded"})


def explained(verdict: JobResult, server: State, sites: Sequence[SiteView]) -> JobResult:
    """Return a failure with the last messages of the server and the sites added, without repetition."""
    if verdict.complete:
        return verdict

    def is_news(said: State | SiteView) -> bool:
        return (said.message or said.reason) not in verdict.message

    parts = [verdict.message] if verdict.message else []
    if server.status == FALSE and server.message and server.reason not in _MUTE and is_news(server):
        parts.append(f"server: {server.reason}: {server.message}"[:_MESSAGE_CHARACTERS])
    if waiting := [site for site in sites if site.reason not in _MUTE and is_news(site)]:
        parts.append(f"sites: {named(map(why, waiting))}")
    return replace(verdict, message="; ".join(parts))


def last_word(now: State, *, complete: bool) -> State:
    """Return a condition for a job that has ended. If the job failed, a condition that explains why is kept."""
    return now if now.status == FALSE and now.message and not complete else _OVER


def ended_sites(sites: Sequence[SiteView], before: Mapping[str, Raw]) -> tuple[SiteView, ...]:
    """Return the final state of each site: how its script ended, or what it waited for when the job ended.

    before: status entries by site, from before the job's pods were stopped.
    """
    return tuple(_ended(site, before.get(site.name, {})) for site in sites)


def _ended(site: SiteView, before: Raw) -> SiteView:
    if site.state in ENDS or site.state == "Running":  # a running script may still notice the end and exit by itself
        return site
    if before.get("state") in ENDS:
        return replace(site, state=before["state"], reason=before.get("reason", ""), message=before.get("message", ""))
    if before.get("state") != "Running" and site.reason not in _MUTE:
        return replace(site, state="Stopped")
    when = "while the script was running" if before.get("state") == "Running" else "before the script started"
    return replace(site, state="Stopped", reason="JobEnded", message=f"the job ended {when}")
