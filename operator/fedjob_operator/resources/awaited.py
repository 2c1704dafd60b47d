"""What a job waits for, as its status shows it.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from fedjob.api.v1alpha1.reasons import REMOVED
from fedjob.telemetry.conditions import ROUND_OVERDUE

from . import standing
from .observed import Raw, moment

_WORKING = frozenset({"Downloading", "Training", "Uploading"})
_CONNECTED = _WORKING | {"Waiting", "Answered", "Declined", "Refused"}
_DOES_NOT_HOLD_UP = frozenset({"Accepted", "Finished", REMOVED})  # states of a site
_MAY_RUN = frozenset({"Admitted", "WaitingForDecisions"})  # reasons of the condition Admitted
_SERVER_IS_FINE = frozenset({"Ready", "NoSiteYet"})  # reasons of the condition ServerReady


@dataclass(frozen=True)
class Wait:
    """A job's wait.

    sites: the reason of each that it waits for; may be empty if it waits for room at its sites.
    since: None for a round that has passed its deadline.
    """

    sites: Mapping[str, str]
    since: datetime | None


def find_wait(job: Raw) -> Wait | None:
    """Return the wait of a job that would run rounds if its sites were ready, else None."""
    status: Raw = job.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    reasons = {kind: each["reason"] for kind, each in conditions.items()}
    if reasons.get("Admitted") not in _MAY_RUN or status.get("completionTime"):
        return None
    if reasons["Admitted"] == "Admitted" and reasons.get("ServerReady") not in _SERVER_IS_FINE:
        return None
    evaluators = {site["name"] for site in job["spec"].get("sites") or () if site.get("evaluateOnly")}
    entries = [entry for entry in status.get("sites") or () if "state" in entry]

    if outage := status.get("outage"):  # it outlasts the retries of a script, during which the site is connected
        sites = {each["name"]: _explain(each) for each in entries if each["name"] in outage["sites"]}
        return Wait(sites, moment(outage["startTime"]))
    if reasons.get("QuorumReached") == "WaitingForSites":
        since = moment(conditions["QuorumReached"].get("lastTransitionTime"))
        sites = {each["name"]: _explain(each) for each in entries if each["name"] not in evaluators and _is_away(each)}
        lacks_room = conditions.get(standing.CONDITION, {}).get("status") == "False"
        return Wait(sites, since) if sites or lacks_room else None
    reported = (status.get("progress") or {}).get("conditions") or ()
    if any(each["type"] == ROUND_OVERDUE for each in reported):
        sites = {each["name"]: ROUND_OVERDUE for each in entries if each.get("training") in _WORKING}
        return Wait(sites, None) if sites else None
    return None


def _is_away(entry: Raw) -> bool:
    """Return whether a site is not connected for a cause of its own. The hub suspends the others while the job waits."""
    if entry["state"] == "Running":
        return entry.get("training") not in _CONNECTED
    return entry["state"] not in _DOES_NOT_HOLD_UP and entry.get("reason") != "Suspended"


def _explain(entry: Raw) -> str:
    reason: str = entry.get("reason") or entry["state"]
    return "NotConnected" if reason == "Running" else reason
