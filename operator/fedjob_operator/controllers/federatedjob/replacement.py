"""Replacement of the Jobs of a server and its aggregators whose pods cannot start, or whose settings were edited.  PURE

The code that creates an initial model has no default limits. Where a namespace demands limits, its Job is replaced by
one that gives it those of the server. The condition ServerReady carries the refusal from one Job to the next.
"""

from __future__ import annotations

from dataclasses import replace

from fedjob.api import refusal

from ...resources.observed import BatchJob, Observed
from ...resources.plan import Create
from ..common import settings_digest
from ..common.conditions import State, present
from ..common.refused import is_outdated, is_stuck
from .manifests import aggregators, server
from .manifests.server import ServerContext

_REFUSALS = frozenset({"QuotaExceeded", "LimitRange", "PodSecurity", "WebhookDenied", "PodRefused"})


def readiness(seen: Observed, run: int, ready: State) -> State:
    """Return the condition ServerReady: `ready`, or the last refusal until the next Job exists."""
    said, job = present(seen.job, "ServerReady"), seen.run(run)
    between = ready.reason == "NotStarted" and (job is None or job.leaving)
    return said if between and said.reason in _REFUSALS else ready


def server_job(of: ServerContext, run: int, ready: State) -> Create:
    """Return the Job for a run of the server. ready: the condition ServerReady."""
    demanded = ready.reason in _REFUSALS and refusal.demands_limits(ready.message)
    return server.job(replace(of, limits_initial_model=demanded), run)


def outdated(of: ServerContext, seen: Observed, run: int, ready: State) -> list[BatchJob]:
    """Return the Jobs to delete, so that they are created again."""
    found = [
        j for j in seen.aggregator_jobs if is_stuck(j, seen.aggregator_pods) and is_outdated(j, aggregators.job(of))
    ]
    job = seen.run(run)
    if (job is not None and job.tracked and not (of.may_track or job.leaving)) or (
        job is not None and settings_digest.has_changed(job, settings_digest.of_server(of.job.spec))
    ):
        found.append(job)
    elif job is not None and is_stuck(job, seen.pods):
        limited = server.job(replace(of, limits_initial_model=True), run)
        found += [job] if is_outdated(job, server_job(of, run, ready), limited) else []
    return found


def in_the_way(seen: Observed, run: int) -> list[BatchJob]:
    """Return the Jobs of earlier runs, which stay for their logs, if a quota of Jobs has no room for the next one."""
    full = "count/jobs.batch" in seen.last_error
    return [job for job in seen.server_jobs if full and job.run < run and job.finished and not job.leaving]
