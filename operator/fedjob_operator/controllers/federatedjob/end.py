"""The final status of a job: why it ended, and the last state of each site and condition.  PURE"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.reasons import site_remedy
from fedjob.errors import JobFailed

from ...resources.observed import Raw
from ..common.conditions import FALSE, State
from ..common.run import BEFORE_REMEDY, CURABLE, DEATHS, IS_STARTING
from .server_run import NO_SERVER
from .sites import ENDS, SiteView, named, why

_OVER = State(FALSE, "Finished")
_MESSAGE_CHARACTERS = 1500
_SITE_CHARACTERS = 300
_STARTING = re.compile(rf"(pod \S+) {IS_STARTING}")
_TOLD_OF_FAILURE = f"exit code {JobFailed.exit_code}: {JobFailed.__name__}"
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
    if waiting := [site for site in sites if _may_explain_failure(site) and is_news(site)]:
        parts.append(f"sites: {named(why(site, _SITE_CHARACTERS) for site in waiting)}")
    message = _in_the_past("; ".join(parts))
    causes = sorted(CURABLE & {server.reason, *(site.reason for site in sites)})
    remedies = [text for cause in causes if (text := site_remedy(cause).rstrip(".")) not in message]
    return replace(verdict, message=BEFORE_REMEDY.join((message, *remedies)))


def _may_explain_failure(site: SiteView) -> bool:
    """Return whether a site has reported trouble, other than that its script ended because the job had failed."""
    return (site.reason not in _MUTE or _has_restarted(site)) and _TOLD_OF_FAILURE not in site.message


def _has_restarted(site: SiteView) -> bool:
    """Return whether a site's script runs after a failure: only then does the reason Running have a message."""
    return site.state == "Running" and site.reason == "Running" and bool(site.message)


def _in_the_past(message: str) -> str:
    """Return a message of a running job for one that has ended, where nothing is about to start."""
    return _STARTING.sub(r"\1 had not started", message).replace(NO_SERVER.message, "too few sites could take part")


def last_word(now: State, *, complete: bool) -> State:
    """Return a condition for a job that has ended. If the job failed, a condition that explains why is kept."""
    explains = now.status == FALSE and now.message and not complete
    return replace(now, message=_in_the_past(now.message)) if explains else _OVER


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
    if (before.get("state") != "Running" or site.reason in DEATHS) and site.reason not in _MUTE:
        return replace(site, state="Stopped", message=_in_the_past(site.message))
    when = "while the script was running" if before.get("state") == "Running" else "before the script started"
    last_failure = before.get("message") if before.get("reason") == "Running" else ""
    earlier = f"; {last_failure}" if last_failure else ""
    return replace(site, state="Stopped", reason="JobEnded", message=f"the job ended {when}{earlier}")
