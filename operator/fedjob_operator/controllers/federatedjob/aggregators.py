"""The aggregators of a job whose server should run.  PURE"""

from __future__ import annotations

from dataclasses import replace

from fedjob.api.result import JobResult

from ...resources.observed import Observed, Pod
from ...resources.plan import Create
from ..common.conditions import FALSE, TRUE, State
from ..common.run import Limits, RunFailure, previous_run_alive, run_condition, run_failure
from . import server_bounds
from .manifests import aggregators as build
from .manifests.server import ServerContext
from .server_run import Server, ServerStep, exhausted

_NO_POD = State(FALSE, "NotStarted")


def to_create(of: ServerContext, seen: Observed) -> tuple[Create, ...]:
    """Return the Job of the aggregators, if it is missing and may start."""
    if not of.aggregator_services or seen.aggregator_jobs or _obstacle(of, seen):
        return ()
    return (build.job(of),)


def added_to(step: ServerStep, of: ServerContext, seen: Observed, completed_rounds: int) -> ServerStep:
    """Return the server's step with the readiness of its aggregators, whose restarts count against its budget.

    Kubernetes restarts them. Those that fail together, as on one node, count once.
    """
    pods, server = seen.aggregator_pods, step.server
    step = replace(step, ready=_readiness(of, seen, step))
    evicted = [pod for pod in pods if pod.killed]
    restarts = max((pod.restarts for pod in pods), default=0) + len(evicted)
    counted = replace(server, aggregator_restarts=restarts)
    worst = max(pods, key=lambda pod: (pod.restarts, pod.previous is not None), default=None)
    failed = [worst.previous] if worst is not None and worst.previous is not None else evicted
    if restarts <= server.aggregator_restarts or not failed or not seen.aggregator_jobs or step.verdict is not None:
        return replace(step, server=counted)
    end = _failure(of, seen, failed, counted, completed_rounds)
    message = f"aggregator: {end.message}"
    if end.action == "FailJob":
        return replace(step, verdict=JobResult("Failed", "FailedByRule", end.with_remedy(message)))
    if end.action == "Exhausted":
        return replace(step, verdict=exhausted(server, end.with_remedy(message)))
    return replace(step, server=replace(counted, budget=end.decision.budget, last=message))


def _failure(of: ServerContext, seen: Observed, failed: list[Pod], server: Server, rounds: int = 0) -> RunFailure:
    spec, job = of.job.spec, replace(seen.aggregator_jobs[0], run=server.aggregator_restarts)
    limits = Limits(spec.server.resources.limits, "spec.server.resources")
    return run_failure(job, failed, "Server", spec.failure_policy.rules, limits, server.budget, rounds)


def _readiness(of: ServerContext, seen: Observed, step: ServerStep) -> State:
    """Return the condition ServerReady: that of the server, unless it is ready and an aggregator is not."""
    server = step.ready
    wanted, ready = len(of.aggregator_services), sum(pod.ready for pod in seen.aggregator_pods)
    if server.status != TRUE or ready >= wanted:
        return server
    if seen.aggregator_jobs:
        starting = [pod for pod in seen.aggregator_pods if pod.live and not pod.ready]
        why = run_condition(seen.aggregator_jobs[0], starting, _NO_POD, _NO_POD)
        if failed := [pod.previous for pod in starting if pod.previous is not None and not pod.problem]:
            end = _failure(of, seen, failed, step.server)
            why = State(FALSE, end.reason, end.message)
    else:
        why = _obstacle(of, seen) or _NO_POD
    return replace(why, message="; ".join(filter(None, (f"{ready} of {wanted} aggregators are ready", why.message))))


def _obstacle(of: ServerContext, seen: Observed) -> State | None:
    """Return why no Job may be created. The spec may have changed since the running server was checked."""
    against = "; ".join(server_bounds.objections(of.job.spec, of.settings.bounds, of.settings.runtime_image))
    return replace(_NO_POD, message=against) if against else previous_run_alive(seen.aggregator_pods)
