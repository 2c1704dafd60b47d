"""How jobs and scripts end."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, site_remedy
from fedjob_operator.names import SERVER
from fedjob_operator.resources.observed import moment

from ...kube import Raw, until
from ..job_fixture import Submitted
from . import scripts
from .case import SITES, Case, Told, applied, died, killed, policy, trains

_FIRST, _SECOND = SITES
_NO_RESTARTS: Raw = {"failurePolicy": {"siteRestarts": 0, "onQuorumLost": "Fail"}}


def _failed(reason: str) -> Told:
    return Told("FederatedJob", "Failed", reason)


def _failing(site: str, code: int = 3) -> Raw:
    """Return a site whose script ends with an exit code."""
    return {"name": site, "env": [{"name": scripts.FAILS, "value": str(code)}]}


def _rule(action: str) -> Raw:
    """Return a failure policy for exit code 42."""
    return {"failurePolicy": {"rules": [{"name": "bad-data", "onExitCodes": {"values": [42]}, "action": action}]}}


def _todo(reason: str) -> str:
    """Return the remedy for a site's reason, which the message of a degraded job contains."""
    return site_remedy(reason).rstrip(".")


def _after(seconds: float, began: Callable[[Submitted], float]) -> Callable[[Submitted], float]:
    """Return an action whose cause is a timeout: that many seconds after another moment."""
    return lambda job: began(job) + seconds


def _damaged(job: Submitted) -> float:
    """Truncate the server's state, and make the server read it again."""
    trains(job)
    job.round_reached(1)
    state = job.run.parent / "state"
    for folder, _, files in os.walk(state):
        for path in (Path(folder, name) for name in files):
            with contextlib.suppress(FileNotFoundError):  # the job goes on meanwhile
                path.write_bytes(path.read_bytes()[:-100])
    return killed(SERVER)(job)


def _ended(job: Submitted) -> float:
    """Wait until the job has ended, and return when."""
    until("the job to end", lambda: any(job.condition(end)[0] == "True" for end in ("Complete", "Failed")), 180)
    return moment(job.raw["status"]["completionTime"]).timestamp()  # type: ignore[union-attr]


_COMPLETE = (
    Case(
        Told("FederatedJob", "Complete", "EarlyStopped"), "a metric that reaches its goal", ("loss",),
        spec={"code": scripts.TRAINS, "workflow": {"rounds": 9, "stopWhen": {"metric": "loss", "value": 0.6, "goal": "Minimize"}}},
        act=_ended, state="Complete",
    ),
    Case(
        Told("FederatedJob", "Complete", "EvaluationIncomplete"), "a script that cannot evaluate",
        (_FIRST, "AssertionError, at train.py"),
        spec={
            "code": scripts.CANNOT_EVALUATE, "workflow": {"rounds": 1, "options": {"evaluate": True}},
            "failurePolicy": {"siteRestarts": 0, "siteLostSeconds": 5},
        },
        act=_ended, state="Complete",
    ),
)  # fmt: skip
_FAILED = (
    Case(
        _failed("StartDeadlineExceeded"), "a script that never calls init", (_FIRST, "spec.startDeadlineSeconds"),
        spec={"code": scripts.NEVER_BEGINS, "startDeadlineSeconds": 30}, act=_after(30, applied),
    ),
    Case(
        _failed("DeadlineExceeded"), "a round longer than the job may last", ("spec.activeDeadlineSeconds",),
        spec={"code": scripts.HOLDS_FIRST, "activeDeadlineSeconds": 30}, act=_after(30, trains),
    ),
    Case(
        _failed("RestartBudgetExhausted"), "a server that is killed, and has no restarts", ("exit code 137",),
        spec={"code": scripts.HOLDS_FIRST, "failurePolicy": {"serverRestarts": 0}}, act=killed(SERVER),
    ),
    Case(
        _failed("FailedByRule"), "an exit code that a rule is about", (_FIRST, "bad-data", "exit code 42"),
        spec={"code": scripts.TRAINS, "sites": (_failing(_FIRST, 42),), **_rule("FailJob")}, act=died,
    ),
    Case(
        _failed("RequiredSiteFailed"), "a required site that fails", (_FIRST, "exit code 3"),
        spec={"code": scripts.TRAINS, "sites": ({**_failing(_FIRST), "required": True}, _SECOND), **_NO_RESTARTS}, act=died,
    ),
    Case(
        _failed("QuorumUnreachable"), "one of two sites fails, and both are needed", (_SECOND, "exit code 3"),
        spec={
            "code": scripts.TRAINS, "sites": (_FIRST, _failing(_SECOND)), "workflow": {"rounds": 2, "quorum": 2},
            **_NO_RESTARTS,
        },
        act=died,
    ),
    Case(
        _failed("QuorumNotMet"), "a round without an answer", (_FIRST, "roundTimeoutSeconds"),
        spec={"code": scripts.HOLDS_FIRST, "workflow": {"rounds": 2, "roundTimeoutSeconds": 5}, **_NO_RESTARTS},
        act=_after(5, trains),
    ),
    Case(
        _failed("NoInitialModel"), "no site offers a model", (_FIRST,), spec={"code": scripts.OFFERS_NOTHING}, act=_ended,
    ),
    Case(
        _failed("StateDamaged"), "a file of the server's volume is cut short", ("/state/",),
        spec={"code": scripts.HOLDS_SECOND, "workflow": {"rounds": 3}}, act=_damaged,
    ),
    Case(
        _failed("ServerFailed"), "a pattern that fits no tensor", ("spec.model.exchange.include", "*.lora"),
        spec={"code": scripts.TRAINS, "model": {"exchange": {"include": ["*.lora"]}}}, act=_ended,
    ),
)  # fmt: skip


def _one_of_two(told: Told, cause: str, named: tuple[str, ...], code: int, **spec: Any) -> Case:
    """Return a case in which the second site's script ends while the first continues."""
    workflow = {"rounds": 2, "quorum": 1}
    job = {"code": scripts.HOLDS_FIRST, "sites": (_FIRST, _failing(_SECOND, code)), "workflow": workflow, **spec}
    return Case(told, cause, (_SECOND, *named), spec=job, act=died)


_SITES = (
    replace(
        _one_of_two(
            Told("FederatedJob", "Degraded", "SiteFailed"), "one of two sites fails", ("exit code 3",), 3, **_NO_RESTARTS
        ),
        todo=_todo("RestartBudgetExhausted"),
    ),
    replace(
        _one_of_two(
            Told("SiteJob", "Running", "RestartBudgetExhausted"), "a script that fails, and has no restarts",
            ("exit code 3",), 3, **_NO_RESTARTS,
        ),
        state="Training",
    ),
    _one_of_two(
        Told("SiteJob", "Finished", "SiteFailedByRule"), "an exit code that a rule is about", ("bad-data", "exit code 42"),
        42, **_rule("FailSite"),
    ),
    replace(
        _one_of_two(
            Told("SiteJob", "Finished", "JobFailedByRule"), "an exit code that a rule is about",
            ("bad-data", "exit code 42"), 42, **_rule("FailJob"),
        ),
        state="Failed", todo=JOB_CONDITIONS["Failed"].reasons["FailedByRule"].remedy(),
    ),
    Case(
        Told("FederatedJob", "Degraded", "SiteRefused"), "one of two sites refuses the job",
        (_SECOND, "WARD"), todo=_todo("Refused"),
        spec={
            "code": scripts.HOLDS_FIRST, "workflow": {"rounds": 2, "quorum": 1},
            "sites": (_FIRST, {"name": _SECOND, "env": [{"name": "WARD", "value": "7"}]}),
        },
    ),
    Case(
        Told("FederatedJob", "Degraded", "SiteAbsent"), "one of two sites lacks its data",
        (_SECOND, "scans-2026"), todo=_todo("VolumeNotFound"),
        spec={
            "code": scripts.HOLDS_FIRST, "workflow": {"rounds": 2, "quorum": 1},
            "sites": (_FIRST, {"name": _SECOND, "data": "scans"}),
        },
        policy=policy(data=[{"name": "scans", "claim": "scans-2026"}]),
    ),
)  # fmt: skip
CASES = (*_COMPLETE, *_FAILED, *_SITES)
