"""`fedjob submit --check`: ask every site whether it accepts a job, without starting it."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from rich.console import Console

from ...api.v1alpha1.reasons import REMOVED
from ...base.terminal import say
from ...base.text.formatting import names_text
from ...cli.cluster.runner import EXIT_TIMEOUT, program
from ..client import Connection
from ..errors import ClusterError
from ..jobs import Raw, changes, condition, verdict
from ..status.operator_health import neglect
from ..status.views import render
from .lifecycle import apply, existing

_ANSWER_SECONDS = 30.0  # a site in another cluster may be reconnecting


async def ask_sites(cluster: Connection, document: dict[str, Any], console: Console) -> int:
    """Submit a job suspended, wait for the answers of its sites, and print them.

    Returns the exit code: 0 if every site accepts the job, 1 if one does not, 4 if one has not answered.
    Raises ClusterError if the job is running, as the check would suspend it.
    """
    name, namespace = document["metadata"]["name"], document["metadata"]["namespace"]
    before = await existing(cluster, namespace, name)
    if before is not None and verdict(before) is None and not before["spec"].get("suspend"):
        raise ClusterError(f"{name} is already running in namespace {namespace}; --check would suspend it")
    latest, _ = await apply(cluster, {**document, "spec": {**document["spec"], "suspend": True}})
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_ANSWER_SECONDS):
            async for job in changes(cluster, latest):
                latest = job
                if has_answers(job):
                    break
    console.print(render(latest))
    return await _told(cluster, latest)


def has_answers(job: Raw) -> bool:
    """Return whether the hub refuses the job, or every site has answered."""
    status = job.get("status") or {}
    if (status.get("observedGeneration") or 0) < job["metadata"]["generation"]:
        return False
    if condition(job, "Accepted").get("status") == "False":
        return True
    return condition(job, "Admitted").get("reason") == "Suspended" and not silent_sites(job)


def silent_sites(job: Raw) -> list[str]:
    """Return the sites that have not answered yet."""
    sites = (job.get("status") or {}).get("sites") or ()
    told = {site["name"] for site in sites if site["state"] not in ("Assigning", "Assigned") or site.get("reason")}
    return [site["name"] for site in job["spec"]["sites"] if site["name"] not in told]


async def _told(cluster: Connection, job: Raw) -> int:
    """Print the outcome and the next command. Return the exit code."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    if not has_answers(job):
        missing = names_text(silent_sites(job))
        say(await neglect(cluster, job) or f"no answer after {_ANSWER_SECONDS:g} s from: {missing}", err=True)
        return EXIT_TIMEOUT
    accepted = condition(job, "Accepted").get("status") == "True"
    open_sites = [site for site in job["status"].get("sites") or () if site["state"] not in ("Accepted", REMOVED)]
    if not accepted or any(site.get("reason") != "NeedsApproval" for site in open_sites):
        say(f"{name} would not run as it is; change it and check again", err=True)
        return 1
    start = f"start it with: {program()} resume {name} -n {namespace}"
    if open_sites:
        waiting = names_text([site["name"] for site in open_sites])
        say(f"{name} needs no change, but waits for approval at: {waiting}; {start}", err=True)
        return 1
    say(f"every site accepts {name}; {start}")
    return 0
