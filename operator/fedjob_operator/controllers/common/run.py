"""One run of a server or a script: its condition while it lasts, and the consequences of its end.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, Literal

from fedjob.api import FailureRule
from fedjob.api.endings import by_rule, exited, for_good
from fedjob.api.restart_policy import Budget, Decision, End, decide, delay_seconds
from fedjob.text.last_error import names_a_cause

from ...resources.observed import STOPPED, BatchJob, Pod
from . import refused
from .conditions import FALSE, State

_LONG = timedelta(minutes=10)  # runs longer than this reset the restart back-off
_NOT_STARTED = State(FALSE, "NotStarted")
_DEATHS: Final = frozenset({"Restarting", "OOMKilled", "ContainerError"})

Cause = Literal["Restarting", "OOMKilled", "ContainerError"]


@dataclass(frozen=True)
class RunFailure:
    """How a run ended.

    decision: what follows from it.
    words: the message, which names the pod. how: the message in the wording of `endings`, for a script's last run.
    reason: of the condition until the next run starts.
    """

    decision: Decision
    message: str
    how: str
    reason: Cause = "Restarting"

    @property
    def action(self) -> str:
        """See `Decision.action`."""
        return self.decision.action


def run_condition(job: BatchJob, pods: Sequence[Pod], good: State, said: State) -> State:
    """Return the condition of a run that has not ended: `good` if a pod is ready or has succeeded, else the obstacle.

    pods: of this run only. said: the present condition, kept between the failure of a pod and that of its Job.
    """
    if job.suspended:
        return State(FALSE, "WaitingForQueue", f"Kueue has not admitted Job {job.name}, or has evicted it")
    if job.refused:
        return refused.condition(job.refused, job.role, "PodRefused")
    if any(pod.ready or pod.exit_code == 0 for pod in pods):
        return good
    live = [pod for pod in pods if pod.live]
    for pod in live:
        if pod.problem:
            return State(FALSE, pod.problem, f"pod {pod.name}: {pod.words}")
    if live:
        return since_death(State(FALSE, "Pending", f"pod {live[0].name} is starting"), said)
    return said if pods and said.reason else since_death(_NOT_STARTED, said)


def since_death(found: State, said: State) -> State:
    """Return `found`, or the present condition if it explains the failure of the previous run."""
    return said if said.reason in _DEATHS else found


def previous_run_alive(pods: Sequence[Pod]) -> State | None:
    """Return why the next run must wait: a pod of any run that may be alive. None if there is none."""
    alive = [pod for pod in pods if pod.live]
    if not alive:
        return None
    pod = alive[0]
    where = f" on node {pod.node}" if pod.node else ""
    known = f": {pod.words}" if pod.problem else ""
    reason = "NodeLost" if pod.problem == "NodeLost" else "Restarting"
    return State(FALSE, reason, f"waiting for pod {pod.name}{where} to terminate{known}")


def run_failure(
    job: BatchJob,
    pods: Sequence[Pod],
    role: str,
    rules: Sequence[FailureRule],
    memory: str,
    budget: Budget,
    completed_rounds: int = 0,
) -> RunFailure:
    """Return how a run ended, and what follows.

    pods: of this run only. memory: the container's memory limit, from `limit_text`. budget: before this end.

    After a disruption no pod of the run counts as failed: the others fail because one is missing. Being told to stop
    is no such excuse, because the Job controller stops the remaining pods when one fails. A pod that failed by itself
    exists as long as its Job; if none exists or is remembered (a new operator remembers none), the pod was deleted.
    """
    ended = [pod for pod in pods if not pod.live]
    pod = _reporting_pod(ended)
    words, how, reason = _failure_message(job, pod, memory)
    stopped = not ended or any(pod.deleted or pod.exit_code == STOPPED for pod in ended)
    excused = any(pod.disrupted for pod in ended) or (stopped and not any(pod.failed_by_itself for pod in ended))
    ends = [End(pod.exit_code, _reasons(pod)) for pod in ended]
    decision = decide(ends, rules, role, budget, completed_rounds, excused=excused)
    if (rule := decision.rule) is not None:
        return RunFailure(decision, f"{by_rule(rule)}; {words}", for_good(how, by_rule(rule)), reason)
    return RunFailure(decision, words, how, reason)


def pause_seconds(end: RunFailure, job: BatchJob, now: datetime) -> float:
    """Return the seconds of restart back-off left, 0 or less for none.

    For ends that do not count, the delay grows with the run's number instead, unless the run lasted long. This
    prevents a hot loop.
    """
    finished = job.finished_at or now
    used = end.decision.budget.used
    number = used if end.action == "Restart" else 1 if finished - (job.started_at or finished) >= _LONG else job.run
    return delay_seconds(max(number, 1)) - (now - finished) / timedelta(seconds=1)


def limit_text(limits: object, field: str) -> str:
    """Format a container's memory limit for messages. limits: by resource. field: path of the resources in the spec."""
    memory = limits.get("memory") if isinstance(limits, dict) else None
    return f"its limit is {memory} ({field}.limits.memory)" if memory else f"{field}.limits.memory is not set"


def _reporting_pod(ended: Sequence[Pod]) -> Pod | None:
    """Return the pod that best explains the end: first one that was OOM-killed, then one that failed by itself."""

    def weight(pod: Pod) -> tuple[bool, bool, bool, bool, str]:
        return pod.out_of_memory, pod.failed_by_itself, bool(pod.exit_code), names_a_cause(pod.words), pod.name

    return max(ended, key=weight, default=None)


def _reasons(pod: Pod) -> frozenset[str]:
    told = {"OOMKilled": pod.out_of_memory, "Disrupted": pod.disrupted}
    return frozenset(reason for reason, so in told.items() if so)


def _failure_message(job: BatchJob, pod: Pod | None, memory: str) -> tuple[str, str, Cause]:
    """Return the fields words, how and reason of a `Death`."""
    if pod is None:
        gone = f"Job {job.name} failed and its pod is gone ({job.reason}: {job.message})"
        return gone, gone, "Restarting"
    words = pod.words
    if pod.out_of_memory:
        said = "" if words in ("", "OOMKilled") else f"; {words}"
        how = f"OOM-killed: {memory}{said}"
        return f"pod {pod.name} was {how}", how, "OOMKilled"
    if pod.problem == "ContainerError":
        return f"pod {pod.name}: {words}", words, "ContainerError"
    if pod.exit_code is None:
        how = "was deleted before it ended" if pod.deleted else "ended without an exit code"
        told = f"pod {pod.name} {how}" + (f": {words}" if words else "")
        return told, told, "Restarting"
    told = f"pod {pod.name} ended with exit code {pod.exit_code}" + (f": {words}" if words else "")
    return told, exited(pod.exit_code, words), "Restarting"
