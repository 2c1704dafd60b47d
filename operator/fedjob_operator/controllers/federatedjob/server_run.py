"""Runs and restarts of a job's server.  PURE

Each run of the server is a Job, numbered by `run`. Run n + 1 starts only when no pod of an earlier run can
be alive, because the state on the volume has a single writer. Failures count against the restart budget,
disruptions (a drain, preemption, a lost node, a deletion) do not. The count resets after `refillOnRounds`
newly completed rounds.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.api import JobSpec
from fedjob.api.restart_policy import Budget
from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.reasons import FAILURES, SUCCESSES

from ...resources.observed import BatchJob, Observed, Pod
from ..common.conditions import FALSE, TRUE, State, present
from ..common.run import (
    Limits,
    between_runs,
    find_image_problem,
    pause_seconds,
    previous_run_alive,
    run_condition,
    run_failure,
)

_FAILED, _UNUSABLE = 1, 2  # exit codes of the server process
_NO_BUDGET = Budget(allowed=0, refill_rounds=1)
_NO_POD = State(FALSE, "NotStarted")
NO_SERVER = State(FALSE, "NoSiteYet", "the server starts once enough sites can take part")


@dataclass(frozen=True)
class Server:
    """The server's state in the status. run: the present run, 0 before the first. last: how the previous run ended."""

    run: int = 0
    restarts: int = 0
    budget: Budget = _NO_BUDGET
    last: str = ""
    aggregator_restarts: int = 0  # that have been judged


NEVER_STARTED = Server()


@dataclass(frozen=True)
class ServerStep:
    """The next step for the server. server: its new state. start: create its Job. again: seconds to the next check."""

    server: Server
    ready: State
    start: bool = False
    again: float | None = None
    verdict: JobResult | None = None


def step(server: Server, seen: Observed, spec: JobSpec, completed_rounds: int, now: datetime) -> ServerStep:
    """Return the next step for the server of a job that should run."""
    if server.run == 0:
        return _first(server, seen)
    said = present(seen.job, "ServerReady")
    job = seen.run(server.run)
    pods = [pod for pod in seen.pods if pod.run == server.run]
    if job is None or job.leaving:  # not created yet, or deleted: create this run once no pod is alive
        stands = previous_run_alive(seen.pods)
        return ServerStep(server, between_runs(stands, said), start=job is None and stands is None, again=5.0)
    if job.finished == "":
        return ServerStep(server, run_condition(job, pods, State(TRUE, "Ready"), said))
    if why := find_image_problem(pods):
        return ServerStep(server, State(FALSE, "Finished"), verdict=JobResult("Failed", "ServerFailed", why))
    verdict = _verdict(job, _last(pods))
    if verdict is not None:
        return ServerStep(server, State(FALSE, "Finished"), verdict=verdict)
    return _after_death(server, job, seen, spec, completed_rounds, now)


def next_run(server: Server) -> Server:
    """Return the server's state for the run after a suspension, which does not count as a restart."""
    return replace(server, run=server.run + 1) if server.run else server


def _first(server: Server, seen: Observed) -> ServerStep:
    if stands := previous_run_alive(seen.pods):
        return ServerStep(server, stands, again=5.0)
    return ServerStep(replace(server, run=1), _NO_POD, start=True)


def _after_death(
    server: Server, job: BatchJob, seen: Observed, spec: JobSpec, completed_rounds: int, now: datetime
) -> ServerStep:
    pods = [pod for pod in seen.pods if pod.run == server.run]
    limits = Limits(spec.server.resources.limits, "spec.server.resources")
    end = run_failure(job, pods, "Server", spec.failure_policy.rules, limits, server.budget, completed_rounds)
    if end.action == "FailJob":
        return ServerStep(
            server,
            State(FALSE, end.reason, end.message),
            verdict=JobResult("Failed", "FailedByRule", end.with_remedy(f"server: {end.message}")),
        )
    if end.action == "Exhausted":
        return ServerStep(
            server, State(FALSE, end.reason, end.message), verdict=exhausted(server, end.with_remedy(end.message))
        )
    stands = previous_run_alive(seen.pods)
    if stands and not job.lingers:  # a Job that lingers is deleted once the next run is counted
        return ServerStep(server, stands, again=15.0)
    left = pause_seconds(end, job, now)
    if left > 0:
        return ServerStep(server, State(FALSE, end.reason, end.message), again=left)
    server = Server(server.run + 1, server.restarts + 1, end.decision.budget, end.message, server.aggregator_restarts)
    return ServerStep(server, State(FALSE, end.reason, end.message), start=stands is None)


def exhausted(server: Server, words: str) -> JobResult:
    """Return the failure of a job whose server has no restarts left. words: how its last process ended."""
    allowed = server.budget.allowed
    return JobResult("Failed", "RestartBudgetExhausted", f"{allowed} restarts used up without progress; {words}")


def _verdict(job: BatchJob, pod: Pod | None) -> JobResult | None:
    """Return the result that the server reported, None if it crashed.

    A restarted server finds a result that it had reached on its volume.
    """
    code, reason, message = (pod.exit_code, pod.verdict, pod.words) if pod is not None else (None, "", "")
    if job.finished == "Complete":
        if reason in SUCCESSES or not reason:
            return JobResult("Complete", reason or "RoundsCompleted", message)
        said = f"{reason}; {message}" if message else reason
        return JobResult("Complete", "EarlyStopped", said)  # the server's message names the stop condition
    if code == _FAILED and reason:
        values = pod.report.values if pod and pod.report else {}
        return JobResult("Failed", reason if reason in FAILURES else "ServerFailed", message, values)
    if code == _UNUSABLE:
        return JobResult("Failed", "ServerFailed", message or "the server rejected its configuration")
    return None


def _last(pods: Sequence[Pod]) -> Pod | None:
    """Return the pod that explains how a run ended: one with an exit code, if any."""
    return max(pods, key=lambda pod: (pod.exit_code is not None, pod.name), default=None)
