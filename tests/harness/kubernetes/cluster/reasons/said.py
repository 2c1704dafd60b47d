"""What `kubectl get`, `kubectl describe` and `fedjob status` show of a cause, and how soon.

All print data of the API server, so the times come from the history of its objects. The output comes from
the commands, except for the reason of a restart: the next pod may be ready before a command has started.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from io import StringIO
from typing import Final

from fedjob.api.v1alpha1.reasons import (
    JOB_CONDITIONS,
    POLICY_CONDITIONS,
    SITE_CONDITIONS,
    SITE_JOB_CONDITIONS,
    Reason,
)
from fedjob.base.screen import console
from fedjob.cluster.status.views import render
from fedjob_operator.controllers.common.run import DEATHS
from fedjob_operator.names import FEDERATED_JOB

from ...kube import Raw
from ..cluster import Cluster
from .case import Case, Told
from .history import History, Place, Version

CONDITIONS: Final = {
    "FederatedJob": JOB_CONDITIONS,
    "SiteJob": SITE_JOB_CONDITIONS,
    "FederatedSite": SITE_CONDITIONS,
    "SitePolicy": POLICY_CONDITIONS,
}
REASONS: Final[Mapping[Told, Reason]] = {
    Told(kind, condition, name): reason
    for kind, conditions in CONDITIONS.items()
    for condition, found in conditions.items()
    for name, reason in found.reasons.items()
}
PATIENCE_SECONDS = 75.0  # after the cause; what takes longer counts as never
_WIDTH = 4000  # so that no line is wrapped
# Conditions whose reason is not in the column STATE, and what it has instead.
_STATES: Final = {"Complete": "Complete", "Failed": "Failed", "Degraded": "Training", "Finished": "Training"}


@dataclass(frozen=True)
class Saying:
    """What one command shows of a cause. seconds: delay after the cause, None for never. printed: its current output.

    missing: expected texts that the output lacks.
    """

    seconds: float | None
    printed: str
    missing: tuple[str, ...]


def listen(case: Case, cluster: Cluster, history: History, began: float) -> dict[str, Saying]:
    """Wait until every command shows the expected texts, or a timeout; then run each. began: when the cause began."""
    kind, namespace, name = case.teller
    words, place = _wanted(case), (kind.name, namespace, name)
    heard: dict[str, float | None] = {}
    while time.time() < began + PATIENCE_SECONDS:
        heard = {command: _since(history, place, command, words[command]) for command in words}
        if None not in heard.values():
            break
        time.sleep(0.3)  # between two checks
    asked = {
        command: next(text for at, text in _TEXTS[command](history, place) if at == heard[command])
        if case.told.reason in DEATHS and heard[command] is not None
        else _ask_until(command, case, cluster, words[command], began)
        for command in words
    }
    return {
        command: Saying(
            seconds=None if (at := heard[command]) is None else round(max(at - began, 0.0), 1),
            printed=asked[command],
            missing=tuple(word for word in words[command] if word not in asked[command]),
        )
        for command in words
    }


def _wanted(case: Case) -> dict[str, tuple[str, ...]]:
    """Return the texts that each command must show. The column of `kubectl get` has room for one word."""
    told, remedy = case.told, case.todo or REASONS[case.told].remedy()
    everything = (told.reason, *case.named, *filter(None, [remedy]))
    if case.teller[0] != FEDERATED_JOB:
        return {"describe": everything}
    state = case.state or _STATES.get(told.condition, told.reason)
    return {"get": (state,), "describe": everything, "status": everything}


def _ask_until(command: str, case: Case, cluster: Cluster, words: tuple[str, ...], began: float) -> str:
    """Run a command until it shows all of `words`, or until the timeout."""
    while True:
        printed = _ask(command, case, cluster)
        if all(word in printed for word in words) or time.time() > began + PATIENCE_SECONDS:
            return printed


def _ask(command: str, case: Case, cluster: Cluster) -> str:
    kind, namespace, name = case.teller
    place = (name, "--namespace", namespace)
    if command != "status":
        return cluster.plane.kubectl(command, kind.plural, *place)
    words = [sys.executable, "-m", "fedjob.cli.main", "status", *place, "--kubeconfig", str(cluster.kubeconfig)]
    environment = {**os.environ, "COLUMNS": str(_WIDTH)}
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=60, env=environment).stdout


def _since(history: History, place: Place, command: str, words: tuple[str, ...]) -> float | None:
    """Return when a command would first have shown all of `words`."""
    return next((at for at, text in _TEXTS[command](history, place) if all(word in text for word in words)), None)


def _states(history: History, place: Place) -> Iterator[tuple[float, str]]:
    for version in list(history.versions[place]):
        yield version.at, str((version.raw.get("status") or {}).get("state", ""))


def _descriptions(history: History, place: Place) -> Iterator[tuple[float, str]]:
    """Yield the current conditions and sites, with the events so far, for each version."""
    objects, events = list(history.versions[place]), list(history.events[place])
    for at in sorted(version.at for version in (*objects, *events)):
        now = [_conditions(version.raw) for version in objects if version.at <= at][-1:]
        told = [f"{event.raw['reason']} {event.raw['message']}" for event in events if event.at <= at]
        yield at, "\n".join([*now, *told])


def _conditions(raw: Raw) -> str:
    status = raw.get("status") or {}
    found = [*(status.get("conditions") or ()), *(status.get("sites") or ())]
    return "\n".join(f"{one.get('reason', '')} {one.get('message', '')}" for one in found)


def _views(history: History, place: Place) -> Iterator[tuple[float, str]]:
    for version in list(history.versions[place]):
        yield version.at, _view(version)


@cache
def _view(version: Version) -> str:
    """Render a job as `fedjob status` does."""
    shown = StringIO()
    console(width=_WIDTH, file=shown).print(render(version.raw))
    return shown.getvalue()


_TEXTS: Final[Mapping[str, Callable[[History, Place], Iterator[tuple[float, str]]]]] = {
    "get": _states,
    "describe": _descriptions,
    "status": _views,
}
