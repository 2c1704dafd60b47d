"""The condition Tracking, and when a server starts without the sidecar of its trackers.  PURE

Nothing here changes another condition: a job runs and ends whatever happens to its trackers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, Literal

from fedjob.api import FederatedJob
from fedjob.api.quantity import number

from ...destinations import Tracking
from ...resources.observed import Observed, Raw, Sidecar
from ..common.conditions import FALSE, TRUE, UNKNOWN, State, present
from .manifests.tracker import candidates, chosen

CONDITION: Final = "Tracking"
_REFUSED: Final = "SidecarRefused"
_PENDING: Final = State(UNKNOWN, "Pending")
_REPORTED: Final[dict[str, Literal["True", "False", "Unknown"]]] = {
    "Pending": UNKNOWN, "Sending": TRUE, "Delivered": TRUE, "ConfigMissing": FALSE, "TrackerFailed": FALSE,
    "SidecarFailed": FALSE, "Incomplete": FALSE,
}  # fmt: skip
_EXCEEDED: Final = re.compile(r"exceeded quota: \S+ requested: (\S+), used: (\S+), limited: (\S+)")
_OF_THE_SERVER: Final = re.compile("must specify|violates PodSecurity|insufficient quota")
_JOB_REFUSED: Final = re.compile(r"POST jobs.*(denied|initContainers)", re.DOTALL)
_MESSAGE_CHARACTERS: Final = 600


def refusal(seen: Observed, run: int, tracking: Tracking) -> State | None:
    """Return why this run of the server starts without the sidecar, None if it may have one.

    The condition remembers it for the run. The next run, and an edit of the job, try again.
    """
    previous = present(seen.job, CONDITION)
    if previous.reason == _REFUSED and _is_status_current(seen, run):
        return previous
    cause = _find_refusal_cause(seen, run, tracking)
    return State(FALSE, _REFUSED, cause[:_MESSAGE_CHARACTERS]) if cause else None


def _is_status_current(seen: Observed, run: int) -> bool:
    """Return whether the job's status was written for this run of the server, and for the present spec."""
    status: Raw = seen.job.get("status") or {}
    if (status.get("server") or {}).get("run") != run:
        return False
    return bool(status["observedGeneration"] == seen.job["metadata"]["generation"])


def _find_refusal_cause(seen: Observed, run: int, tracking: Tracking) -> str:
    """Return how the sidecar keeps this run's Job or pod from starting, "" if it does not."""
    job = seen.run(run)
    if job is None:
        return seen.last_error if _JOB_REFUSED.match(seen.last_error) else ""
    if not job.tracked or job.finished or job.leaving:
        return ""
    if sidecar := _find_blocking_sidecar(seen, run):
        return sidecar.failure
    return _if_of_the_sidecar(job.refused, tracking)


def _find_blocking_sidecar(seen: Observed, run: int) -> Sidecar | None:
    """Return the sidecar that a live pod of this run waits for in vain."""
    for pod in seen.pods:
        is_current = pod.run == run and pod.live and not pod.leaving
        if is_current and pod.tracker and pod.tracker.blocks:
            return pod.tracker
    return None


def _if_of_the_sidecar(words: str, tracking: Tracking) -> str:
    """Return the refusal of a pod, or "" if the server alone would be refused as well."""
    found = _EXCEEDED.search(words)
    if found is None:
        return "" if _OF_THE_SERVER.search(words) else words
    try:
        asked, used, most = (dict(each.split("=") for each in part.split(",")) for part in found.groups())
        for key in asked:
            kind, _, name = key.rpartition(".")
            own = tracking.resources.get("limits" if kind == "limits" else "requests", {}).get(name, 0)
            if number(used[key]) + number(asked[key]) - number(str(own)) > number(most[key]):
                return ""
    except KeyError, ValueError:
        pass
    return words


def condition(seen: Observed, job: FederatedJob, tracking: Tracking, run: int) -> State:
    """Return the condition of a job that has not ended. run: of its server, 0 while it has none."""
    return _first_problem([*_unplaced(job, tracking), *([_live(seen, run)] if chosen(job, tracking) else ())], job)


def at_the_end(seen: Observed, job: FederatedJob, tracking: Tracking, run: int) -> State:
    """Return the condition of a job that has ended. The sidecar's termination message has it."""
    said, sidecar = present(seen.job, CONDITION), _sidecar(seen, run)
    if sidecar is None:
        if said.status == FALSE or said.reason == "Delivered":
            return said
        return State(FALSE, "Incomplete", "no sidecar has confirmed that the trackers have every value")
    if sidecar.reason in _REPORTED:
        last = _state(sidecar.reason, sidecar.message)
    else:
        last = _PENDING if sidecar.running else State(FALSE, "Incomplete", sidecar.failure)
    unplaced = _unplaced(job, tracking) if said.reason == "NoDestination" else ()  # the hub may have changed since
    return _first_problem([*unplaced, last], job)


def _live(seen: Observed, run: int) -> State:
    job, sidecar = seen.run(run), _sidecar(seen, run)
    if job is not None and not job.tracked and not job.leaving:
        return State(FALSE, "SidecarMissing", "the server has started without a sidecar")
    if sidecar is None:
        return _PENDING
    progress: Raw = (seen.job.get("status") or {}).get("progress") or {}
    told = progress.get("tracking") or {}
    if sidecar.failure and (not sidecar.running or told.get("reason") == "Pending"):
        return State(FALSE, "SidecarFailed", sidecar.failure)
    if not any(pod.ready for pod in seen.pods if pod.run == run) or not progress:
        return _PENDING
    if not told:
        return State(FALSE, "SidecarFailed", "the server's image is of a release without trackers")
    return _state(told.get("reason", ""), told.get("message", ""))


def _state(reason: str, message: str) -> State:
    """Return what the sidecar says. It passes through the server, which may run a job's own code."""
    return State(_REPORTED[reason], reason, message) if reason in _REPORTED else _PENDING


def _sidecar(seen: Observed, run: int) -> Sidecar | None:
    return next((pod.tracker for pod in seen.pods if pod.run == run and pod.tracker), None)


def _unplaced(job: FederatedJob, tracking: Tracking) -> Iterator[State]:
    """Yield a problem for each tracker without a destination that it may use. Others' destinations stay unnamed."""
    namespace = job.metadata.namespace
    for position, tracker in enumerate(job.spec.trackers):
        places = candidates(tracker, namespace, tracking)
        if len(places) == 1 and not places[0].allows(tracker.project):
            expected = f"expected a name, or a path in {places[0].experiment_folder}"
            yield State(
                FALSE, "NoDestination", f'spec.tracking[{position}].project: got "{tracker.project}", {expected}'
            )
        elif tracker.type != "TensorBoard" and len(places) != 1:
            usable = candidates(tracker.model_copy(update={"destination": None}), namespace, tracking)
            given = f'got "{tracker.destination}"' if tracker.destination else "not set"
            known = f"expected one of {', '.join(each.name for each in usable)}"
            none = f"and the hub has no {tracker.plugin or tracker.type} destination for namespace {namespace}"
            yield State(
                FALSE, "NoDestination", f"spec.tracking[{position}].destination: {given}, {known if usable else none}"
            )


def _first_problem(states: Sequence[State], job: FederatedJob) -> State:
    """Return the first problem, or else the last state, with the messages of all."""
    if any(tracker.type == "TensorBoard" for tracker in job.spec.trackers):
        states = [*states, State(FALSE, "NoEventFiles", "TensorBoard: a cluster writes no event files")]
    first = next((state for state in states if state.status == FALSE), states[-1] if states else _PENDING)
    return State(first.status, first.reason, "; ".join(state.message for state in states if state.message))
