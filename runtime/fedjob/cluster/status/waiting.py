"""Following a job to its end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from ..client import Connection
from ..errors import JobNotFound, WaitTimeout
from ..events import JobStatus, SiteStatus, notify, publish
from ..jobs import Raw, changes, verdict
from .job_view import describe, obstacles
from .operator_health import neglect
from .views import line

_NEGLECT_SECONDS = 10.0  # between two checks for an active operator


def read_status(job: Raw) -> JobStatus:
    """Return the public status of a FederatedJob."""
    view = describe(job)
    has_ended = verdict(job) is not None
    is_resuming = view.state == "Failed" and not has_ended
    return JobStatus(
        name=view.name,
        state="Resuming" if is_resuming else view.state,
        has_ended=has_ended,
        completed_rounds=view.completed_rounds,
        total_rounds=view.total_rounds,
        metrics={score.name: float(score.value) for score in view.metrics if score.value},
        sites={site.name: SiteStatus(site.state, site.reason, site.message) for site in view.sites},
        problems=tuple(obstacle.text for obstacle in obstacles(job)),
        warnings=tuple(view.warnings.values()),
        resource=job,
        missing_sites=tuple(site.name for site in view.missing_sites),
    )


async def fetch_status(cluster: Connection, job: Raw) -> JobStatus:
    """Return the status, with a problem if no operator keeps it up to date."""
    status = read_status(job)
    absent = await neglect(cluster, job)
    return replace(status, problems=(absent, *status.problems)) if absent else status


async def await_end(cluster: Connection, job: Raw, seconds: float | None) -> Raw:
    """Publish the job's status after each change, and return the job once it is complete or has failed.

    Raises WaitTimeout after so many seconds, and JobNotFound if the job is deleted.
    """
    name = job["metadata"]["name"]
    latest = job
    minding = asyncio.create_task(_report_neglect(cluster, lambda: latest))
    try:
        async with asyncio.timeout(seconds):
            async for latest in changes(cluster, job):
                publish(read_status(latest))
                if verdict(latest) is not None:
                    return latest
    except TimeoutError:
        raise WaitTimeout(f"{name} has not ended after {seconds:g} s: {line(latest)}") from None
    finally:
        minding.cancel()
    raise JobNotFound(f"{name} was deleted")


async def _report_neglect(cluster: Connection, latest: Callable[[], Raw]) -> None:
    """Report whenever the operator becomes inactive, until cancelled."""
    told = ""
    while True:
        text = await neglect(cluster, latest())
        if text and not told:
            notify(text)
        told = text
        await asyncio.sleep(_NEGLECT_SECONDS)
