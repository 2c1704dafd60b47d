"""Derived conditions for tools that wait: Ready, Stalled and Suspended follow from the others.  PURE

kstatus (Flux, `helm --wait`) reads Ready and Stalled; Argo CD's health check, part of the hub's chart, reads all three.
As for a Kubernetes Job, kstatus is satisfied once the job trains, while Argo CD waits for its end.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from .conditions import FALSE, TRUE, State

# Only an edit of the job helps. Other missing objects may still be created, perhaps by the same deployment.
_WRONG_JOB: Final = frozenset({"Invalid", "Unsupported", "CodeMissing", "ServerNotAllowed", "NameConflict"})
_WRONG_FOR_SITE: Final = frozenset({"Refused", "Denied"})
_NOT_STALLED: Final = State(FALSE, "NotStalled")


def of_job(states: Mapping[str, State]) -> dict[str, State]:
    """Return Suspended, Ready and Stalled of a FederatedJob. states: its other conditions."""
    ready = _job_ready(states)
    stalled = _NOT_STALLED
    if states["Failed"].status == TRUE:
        stalled = State(TRUE, "Failed", _told(states["Failed"]))
    elif ready.reason == "NotAccepted" and states["Accepted"].reason in _WRONG_JOB:
        stalled = State(TRUE, "NotAccepted", _told(states["Accepted"]))
    return {"Suspended": _suspended(states["Admitted"]), "Ready": ready, "Stalled": stalled}


def of_site_job(states: Mapping[str, State]) -> dict[str, State]:
    """Return Ready and Stalled of a SiteJob. states: its other conditions."""
    accepted, running, finished = states["Accepted"], states["Running"], states["Finished"]
    if finished.status == TRUE and finished.reason == "Succeeded":
        return {"Ready": State(TRUE, "Finished"), "Stalled": _NOT_STALLED}
    if finished.status == TRUE:
        why = State(TRUE, "Failed", _told(finished))
        return {"Ready": State(FALSE, "Failed", "see condition Finished"), "Stalled": why}
    if accepted.status != TRUE:
        stalled = accepted.reason in _WRONG_FOR_SITE
        why = State(TRUE, "NotAccepted", _told(accepted)) if stalled else _NOT_STALLED
        return {"Ready": State(FALSE, "NotAccepted", _told(accepted)), "Stalled": why}
    ready = State(TRUE, "Running") if running.status == TRUE else State(FALSE, "Starting", _told(running))
    return {"Ready": ready, "Stalled": _NOT_STALLED}


def _suspended(admitted: State) -> State:
    if admitted.reason in ("Suspended", "Suspending"):
        return State(TRUE if admitted.reason == "Suspended" else FALSE, admitted.reason, admitted.message)
    return State(FALSE, "NotSuspended")


def _job_ready(states: Mapping[str, State]) -> State:
    """Return Ready: the job is in the state that its spec asks for, so it trains, is suspended or is complete."""
    if states["Complete"].status == TRUE:
        return State(TRUE, "Complete")
    if states["Failed"].status == TRUE:
        return State(FALSE, "Failed", "see condition Failed")
    accepted, admitted, progressing = states["Accepted"], states["Admitted"], states["Progressing"]
    if progressing.status == TRUE and admitted.reason != "Suspending":
        left_out = states["Degraded"]
        return State(TRUE, "Training", _told(left_out) if left_out.status == TRUE else "")
    if accepted.status != TRUE:
        return State(FALSE, "NotAccepted", _told(accepted))
    if admitted.reason == "Suspended":
        return State(TRUE, "Suspended", admitted.message)
    if admitted.status != TRUE:
        return State(FALSE, "NotAdmitted", _told(admitted))
    turn = states.get("SitesAvailable")
    if turn is not None and turn.status == FALSE:
        return State(FALSE, "Starting", f"SitesAvailable: {_told(turn)}")
    for kind in ("ServerReady", "QuorumReached"):
        if states[kind].status != TRUE:
            return State(FALSE, "Starting", f"{kind}: {_told(states[kind])}")
    return State(FALSE, "NotProgressing", _told(progressing))


def _told(state: State) -> str:
    return f"{state.reason}: {state.message}" if state.message else state.reason
