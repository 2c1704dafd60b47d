"""Conditions of a status: transition times, and the events for changes.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from fedjob.api.v1alpha1.reasons import DERIVED, remedy
from fedjob.base.text.sanitize import one_line

from ...resources import observed
from ...resources.plan import Event

MAX_MESSAGE = 4096
TRUE: Literal["True"] = "True"
FALSE: Literal["False"] = "False"
UNKNOWN: Literal["Unknown"] = "Unknown"


@dataclass(frozen=True)
class State:
    """The current state of a condition. reason: from the table in `fedjob.api.reasons`."""

    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str = ""


def present(raw: Mapping[str, Any], kind: str) -> State:
    """Return a condition of an object; Unknown if it has none."""
    status, reason, message = observed.condition(raw, kind)
    return State(TRUE if status == TRUE else FALSE if status == FALSE else UNKNOWN, reason, message)


def settle(
    before: Iterable[Mapping[str, Any]], states: Mapping[str, State], generation: int, now: datetime
) -> list[dict[str, Any]]:
    """Return the conditions for the status, in the order of `states`.

    As the Kubernetes API conventions require, lastTransitionTime changes only with a condition's status.
    Messages are sanitized, as they may quote a job's author or another organization.
    """
    known = {condition["type"]: condition for condition in before}
    settled = []
    for kind, state in states.items():
        old = known.get(kind, {})
        same = old.get("status") == state.status
        settled.append(
            {
                "type": kind,
                "status": state.status,
                "reason": state.reason,
                "message": one_line(state.message[:MAX_MESSAGE])[:MAX_MESSAGE],
                "observedGeneration": generation,
                "lastTransitionTime": old["lastTransitionTime"] if same else observed.stamp(now),
            }
        )
    return settled


def transitions(
    before: Iterable[Mapping[str, Any]],
    after: Sequence[Mapping[str, Any]],
    good: frozenset[str],
    quiet: frozenset[str],
    *,
    ended: bool = False,
) -> tuple[Event, ...]:
    """Return an event for each condition whose status or reason changed, except for derived conditions.

    good: types for which False is normal, such as Degraded and Failed. quiet: reasons without an event.
    ended: whether the job has ended, so that a remedy must not promise how it goes on.
    """
    known = {condition["type"]: (condition["status"], condition["reason"]) for condition in before}
    events = []
    for condition in after:
        kind, reason = condition["type"], condition["reason"]
        if kind in DERIVED:
            continue
        if known.get(kind) == (condition["status"], reason) or reason in quiet:
            continue
        if kind in good and condition["status"] == FALSE:
            continue
        todo = remedy(kind, reason, ended=ended)
        warning = bool(todo) or condition["status"] == (TRUE if kind in good else FALSE)
        message = condition["message"] or f"{kind} is {condition['status']}"
        events.append(Event(reason, message, True, todo, kind) if warning else Event(reason, message))
    return tuple(events)
