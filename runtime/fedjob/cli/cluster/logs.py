"""`fedjob logs`: past lines, then new ones."""

from __future__ import annotations

import asyncio
import difflib
import os
import sys
from functools import partial

from ...api.v1alpha1.names import SERVER
from ...base.terminal import emit, say
from ...cluster.client import Connection
from ...cluster.errors import EXIT_CLUSTER, ClusterError
from ...cluster.jobs import find, verdict
from ...cluster.logs.log_merge import Line, Page
from ...cluster.logs.pod_logs import Access, Follower, Last, Wanted, asked_for, history, nothing_yet, sources
from ...cluster.logs.sent_logs import SentLogs, withheld


async def print_logs(cluster: Connection, name: str, wanted: Wanted, *, follow: bool) -> int:
    """Print a job's logs. follow: until the job ends. Raises ClusterError if there are none and `follow` is not set."""
    job = await find(cluster, name)
    known = [site["name"] for site in job["spec"]["sites"]]
    _check_sites(wanted, known)
    page = Page([SERVER, *known], sys.stdout.isatty() and not os.environ.get("NO_COLOR"))

    def tell(line: Line) -> None:
        emit(page.of(line) + "\n")

    access = Access(cluster, wanted)
    found = await access.pods(job)
    there, last, sent = sources(found, wanted), Last(), SentLogs(access)
    without_pods = set(known) - {source.name.partition("/")[0] for source in there}
    has_logs = there or sent.sites(job, without_pods)
    closed = "\n".join(filter(None, (*access.closed.values(), withheld(job, wanted))))
    if not has_logs and not follow:
        raise ClusterError(closed or nothing_yet(asked_for(found, wanted), job))
    if closed:
        say(closed, err=True)
    access.tell = partial(say, err=True)
    async for line in history(access, there, last, sent.history(job, without_pods)):
        tell(line)
    if follow and verdict(job) is None:
        if not has_logs and not closed:
            say(nothing_yet(asked_for(found, wanted), job), err=True)
        await _follow(Follower(access, job, tell, last), sent)
    return (
        EXIT_CLUSTER if (any(access.closed.values()) or sent.failed) and not (last or any(sent.newest.values())) else 0
    )


async def _follow(follower: Follower, sent: SentLogs) -> None:
    tasks = [asyncio.create_task(each) for each in (follower.run(), sent.follow(lambda: follower.job, follower.tell))]
    try:
        for task in (await asyncio.wait(tasks, return_when="FIRST_COMPLETED"))[0]:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for line in await sent.new(follower.job) if verdict(follower.job) is not None else ():
        follower.tell(line)


def _check_sites(wanted: Wanted, known: list[str]) -> None:
    for site in wanted.sites:
        if site not in known:
            near = difflib.get_close_matches(site, known, n=1)
            hint = f"did you mean {near[0]}?" if near else f"its sites are {', '.join(known[:8])}"
            raise ClusterError(f"the job has no site {site}; {hint}")
