"""The logs of all containers of a job, in all namespaces, as one stream."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from ...api.v1alpha1.adoption import job_uid
from ...api.v1alpha1.names import POD, ROLE_LABEL, SERVER, SITE_LABEL, UID_LABEL
from ...base.text.formatting import names_text
from ..access import needs
from ..access.access_review import find_lacking
from ..access.rights import remedy
from ..client import Connection, Query
from ..errors import ApiFailure, StreamCut, Unreachable
from ..jobs import Raw, changes, verdict
from .log_merge import Line, from_the_beginning, merged, parsed

_LOOK_SECONDS = 2.0  # between two searches for new pods
_LAST_WORDS_SECONDS = 15.0  # for the logs to end after the job has
_MOST_NAMED = 8
_OWN = ("server", "client")  # containers; the log of an injected sidecar does not end with the job


@dataclass(frozen=True)
class Wanted:
    """Which logs to print. With neither `sites` nor `server`: all. since_seconds, tail: as in `kubectl logs`."""

    sites: tuple[str, ...] = ()
    server: bool = False
    since_seconds: int | None = None
    tail: int | None = None

    def covers(self, source: str) -> bool:
        """Whether the logs of `source`, the server or a site, are selected."""
        if not self.sites and not self.server:
            return True
        return self.server if source == SERVER else source in self.sites


@dataclass(frozen=True)
class Source:
    """A container with a log. name: the prefix of its lines. running: whether it may still write."""

    namespace: str
    pod: str
    container: str
    name: str
    running: bool = field(default=False, compare=False)


Last = dict[Source, int]  # time of the newest printed line, in nanoseconds


@dataclass
class Access:
    """The pods of a job in the namespaces that the user may read.

    closed: message for each namespace that is not readable; "" if the server has all of its logs. tell: called once
    with each such message.
    """

    cluster: Connection
    wanted: Wanted
    tell: Callable[[str], None] = lambda _: None
    closed: dict[str, str] = field(default_factory=dict)
    _everywhere: bool = True  # False once a cluster-wide list was denied
    _sent: Collection[str] = ()  # sites whose logs the server has

    async def pods(self, job: Raw) -> list[Raw]:
        """Return the current pods, oldest first."""
        query = [("labelSelector", f"{UID_LABEL}={job_uid(job)}")]
        self._sent = [site["name"] for site in (job.get("status") or {}).get("sites") or () if site.get("scriptLog")]
        items: list[Raw] = []
        if self._everywhere:
            try:
                items = (await self.cluster.get(POD.path(""), "list pods", query))["items"]
            except ApiFailure as e:
                if e.status != 403:
                    raise
                self._everywhere = False
        if not self._everywhere:
            there = places(job, self.wanted)
            lists = (self._list(space, who, query) for space, who in there.items() if space not in self.closed)
            items = [pod for found in await asyncio.gather(*lists) for pod in found]
        return sorted(items, key=lambda pod: (pod["metadata"]["creationTimestamp"], pod["metadata"]["name"]))

    async def _list(self, namespace: str, who: Sequence[str], query: Query) -> list[Raw]:
        try:
            found = await self.cluster.get(POD.path(namespace), f"list pods in namespace {namespace}", query)
        except ApiFailure as e:
            if not await self.closes(namespace, who, e):
                raise
            return []
        items: list[Raw] = found["items"]
        return items

    async def closes(self, namespace: str, who: Sequence[str], failure: ApiFailure) -> bool:
        """Whether a call failed for a missing permission; the namespace is then reported and skipped from now on."""
        denial = failure.denial
        if denial is not None and namespace not in self.closed:
            self.closed[namespace] = ""
            if unsent := [name for name in who if name.partition("/")[0] not in self._sent]:
                lacking = await find_lacking(self.cluster, denial, needs.POD_LOGS)
                why = f"not allowed to {denial.text}; {remedy(denial, lacking)}"
                self.closed[namespace] = f"no logs of {names_text(unsent, _MOST_NAMED)}: {why}"
                self.tell(self.closed[namespace])
        return denial is not None


def places(job: Raw, wanted: Wanted) -> dict[str, list[str]]:
    """Return the namespaces of the selected server and sites, each with their names."""
    found: dict[str, list[str]] = {}
    if wanted.covers(SERVER):
        found[job["metadata"]["namespace"]] = [SERVER]
    for site in (job.get("status") or {}).get("sites") or ():
        if site.get("namespace") and wanted.covers(site["name"]):
            found.setdefault(site["namespace"], []).append(site["name"])
    return found


def _who(pod: Raw) -> str:
    """Return "server" or the pod's site; "" for other pods, such as one that reads the volume."""
    labels = pod["metadata"].get("labels") or {}
    return SERVER if labels.get(ROLE_LABEL) == SERVER else str(labels.get(SITE_LABEL, ""))


def asked_for(found: Iterable[Raw], wanted: Wanted) -> list[Raw]:
    """Return the pods whose logs are selected."""
    return [pod for pod in found if _who(pod) and wanted.covers(_who(pod))]


def sources(found: Iterable[Raw], wanted: Wanted) -> list[Source]:
    """Return the selected containers that have started, in the order of their pods."""
    made = []
    for pod in asked_for(found, wanted):
        labels, who = pod["metadata"].get("labels") or {}, _who(pod)
        status = pod.get("status") or {}
        containers = [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
        index = labels.get("batch.kubernetes.io/job-completion-index", "")
        for container in containers:
            state = container.get("state") or {}
            if "running" not in state and "terminated" not in state:
                continue
            suffix = "" if container["name"] in _OWN else f"/{container['name']}"
            node = f"/{index}" if index not in ("", "0") else ""
            place = pod["metadata"]["namespace"], pod["metadata"]["name"]
            made.append(Source(*place, container["name"], f"{who}{node}{suffix}", "running" in state))
    return made


async def history(
    access: Access, found: Sequence[Source], last: Last, *further: AsyncIterator[Line]
) -> AsyncIterator[Line]:
    """Yield all lines written so far, merged by time with those of `further` logs, and keep `last` up to date."""
    query: list[tuple[str, str]] = []
    wanted = access.wanted
    if wanted.since_seconds is not None:
        query.append(("sinceSeconds", str(wanted.since_seconds)))
    if wanted.tail is not None:
        query.append(("tailLines", str(wanted.tail)))
    logs = [_told(access, source, query, last) for source in found]
    async for line in merged([*(logs if query else map(from_the_beginning, logs)), *further]):
        yield line


async def _told(access: Access, source: Source, query: Query, last: Last) -> AsyncIterator[Line]:
    """As `_read`, but a log whose node is down yields a note instead of an error, so that the others are still read."""
    try:
        async for line in _read(access.cluster, source, query, last):
            yield line
    except (ApiFailure, StreamCut) as e:
        if isinstance(e, ApiFailure) and not e.passing:
            if await access.closes(source.namespace, [source.name], e):
                return
            raise
        why = e.message if isinstance(e, ApiFailure) else str(e)
        yield Line(last.get(source, 0), source.name, f"(incomplete log: {why})")


async def _read(cluster: Connection, source: Source, query: Query, last: Last) -> AsyncIterator[Line]:
    """Yield the lines of a container that are newer than `last`. A deleted pod has none."""
    path = f"{POD.path(source.namespace, source.pod)}/log"
    what = f"read the log of pod {source.pod} in namespace {source.namespace}"
    known = last.get(source, -1)
    try:
        async for raw in cluster.lines(path, what, [("container", source.container), ("timestamps", "true"), *query]):
            line = parsed(raw, source.name, last.get(source, 0))
            if line.at > known:
                last[source] = line.at
                yield line
    except ApiFailure as e:
        if e.status not in (400, 404):  # not started yet, or deleted
            raise


@dataclass
class Follower:
    """Prints new lines of current and future containers until the job ends. last: see `history`."""

    access: Access
    job: Raw
    tell: Callable[[Line], None]
    last: Last = field(default_factory=dict)
    _tasks: dict[Source, asyncio.Task[None]] = field(default_factory=dict)
    _over: set[Source] = field(default_factory=set)

    async def run(self) -> None:
        """Follow until the job has ended and its logs are complete, or it is deleted. Raises permanent errors."""
        end = asyncio.create_task(self._await_end())
        try:
            while not end.done():
                await self._look()
                await asyncio.wait([end, *self._tasks.values()], timeout=_LOOK_SECONDS, return_when="FIRST_COMPLETED")
            end.result()
            if ending := [task for source, task in self._tasks.items() if source.container in _OWN]:
                await asyncio.wait(ending, timeout=_LAST_WORDS_SECONDS)
            await self._last_words()
        finally:
            for task in (end, *self._tasks.values()):
                task.cancel()
            await asyncio.gather(end, *self._tasks.values(), return_exceptions=True)

    async def _look(self) -> None:
        """Follow new containers. Raises the permanent error of one that is followed."""
        for source, task in list(self._tasks.items()):
            if task.done():
                del self._tasks[source]
                task.result()
        try:
            found = await self.access.pods(self.job)
        except (ApiFailure, Unreachable) as e:
            if isinstance(e, ApiFailure) and not e.passing:
                raise
            return  # a transient error; `_await_end` raises if it lasts
        for source in sources(found, self.access.wanted):
            if source not in self._tasks and (source.running or source not in self._over):
                self._tasks[source] = asyncio.create_task(self._follow(source))

    async def _last_words(self) -> None:
        """Print lines written between the end of a stream and the end of its container."""
        for source in sources(await self.access.pods(self.job), self.access.wanted):
            async for line in _told(self.access, source, self._since(source), self.last):
                self.tell(line)

    def _since(self, source: Source) -> list[tuple[str, str]]:
        """Return the query that resumes a log. It has whole seconds: `_read` drops the lines that come twice."""
        if source in self.last:
            return [("sinceTime", _stamp(self.last[source]))]
        seconds = self.access.wanted.since_seconds
        return [("sinceSeconds", str(seconds))] if seconds is not None else []

    async def _follow(self, source: Source) -> None:
        """Follow a container until its stream ends. An interrupted stream resumes after the last line."""
        while True:
            query = [("follow", "true"), *self._since(source)]
            try:
                async for line in _read(self.access.cluster, source, query, self.last):
                    self.tell(line)
            except (ApiFailure, StreamCut, Unreachable) as e:
                if isinstance(e, ApiFailure) and not e.passing:
                    if await self.access.closes(source.namespace, [source.name], e):
                        self._over.add(source)
                        return
                    raise
                await asyncio.sleep(1.0)  # the node or the API server is down; `run` stops this task when the job ends
            else:
                self._over.add(source)  # `_look` follows it again if the container still runs
                return

    async def _await_end(self) -> None:
        async for job in changes(self.access.cluster, self.job):
            self.job = job  # its status has the sites' namespaces
            if verdict(job) is not None:
                return


def _stamp(nanoseconds: int) -> str:
    return datetime.fromtimestamp(nanoseconds // 1_000_000_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def nothing_yet(found: Sequence[Raw], job: Raw) -> str:
    """Return why there are no logs. found: the selected pods."""
    status: Any = job.get("status") or {}
    if verdict(job) is not None:
        name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
        why = "its pods never started" if found else "its pods are gone"
        return (
            f"no logs: {name} has ended and {why}; `fedjob status {name} -n {namespace}` shows how each process ended"
        )
    if not found:
        return f"no logs yet: {job['metadata']['name']} is {status.get('state') or 'Pending'} and has no pods"
    names = ", ".join(pod["metadata"]["name"] for pod in found[:4])
    return f"no logs yet: {names} {'has' if len(found) == 1 else 'have'} not started"
