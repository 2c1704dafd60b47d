"""Access to the files on the volume of a job's server, through the API server.

A command reads the volume in the server's pod or, if that is gone, in a temporary pod that mounts the volume read-only.
The data travels like the output of `kubectl exec`: over TLS, and without an open port.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ...api import refusal
from ...api.v1alpha1.names import (
    IMAGE_ANNOTATION,
    JOB,
    LIMIT_RANGE,
    POD,
    ROLE_LABEL,
    RUN_FOLDER,
    SERVER,
    TEMPLATE_ANNOTATION,
    UID_LABEL,
    VOLUME_CLAIM,
    Kind,
)
from ...text.sanitize import one_line
from ..terminal import say
from . import reader_pod
from .claim import mountable
from .client import FIELD_MANAGER, Connection, ExecFailed
from .errors import ApiFailure, ClusterError, StreamCut
from .read_file import EXIT_NO_FILE
from .reader_pod import READER

_START_SECONDS = 300.0
_QUOTA_SECONDS = 90.0  # a sidecar may keep the server's pod, and its share of a quota, for a minute after its end
_COMMAND_TRIES = 5
# The settings of a job that has ended are fixed, so that only the namespace's rules can change.
_FIELDS = refusal.Fields("", {"image": "--image"})
_READ = ("python", "-m", "fedjob.cli.cluster.read_file")
_READ_IN_0_1 = ("python", "-m", "fedjob.reader")  # a volume keeps the image of the version that has written it


class NoSuchFile(ClusterError):  # noqa: N818 - a state
    """The server has not written this file."""


@dataclass
class Volume:
    """The run folder of a job's server.

    image: of the temporary pod, "" for the one in the volume's annotations. only_server: fail instead of
    starting such a pod.
    """

    cluster: Connection
    job: Mapping[str, Any]
    image: str = ""
    only_server: bool = False
    _reader: str = field(default="", init=False)
    _shared: bool = field(default=False, init=False)  # the reader belongs to another command
    _program: tuple[str, ...] = field(default=_READ, init=False)

    async def read(self, name: str, offset: int = 0) -> AsyncGenerator[bytes]:
        """Yield a file's size in 8 bytes, then its content from `offset` on. Raises NoSuchFile and StreamCut."""
        pod, container = await self._place()
        command = [*self._program, f"{RUN_FOLDER}/{name}", str(offset)]
        try:
            async for data in self.cluster.execute(self._namespace, pod, container, command):
                yield data
        except ExecFailed as e:
            if e.exit_code == EXIT_NO_FILE:
                raise NoSuchFile(f"the server of {self.job['metadata']['name']} has not written {name}") from None
            if e.killed:
                raise StreamCut(f"the command in pod {pod} was killed") from e
            if self._program != _READ or "No module named" not in e.words:
                raise ClusterError(f"cannot read {name} in pod {pod}: exit code {e.exit_code}: {e.words}") from None
            self._program = _READ_IN_0_1
            async with contextlib.aclosing(self.read(name, offset)) as stream:
                async for data in stream:
                    yield data
        except ApiFailure as e:
            if e.status in (404, 500):  # the pod has just ended
                raise StreamCut(str(e)) from e
            raise

    async def output(self, command: Sequence[str]) -> bytes:
        """Run a command where the volume is mounted, again if that pod has just ended; return what it prints."""
        for _ in range(_COMMAND_TRIES):
            pod, container = await self._place()
            try:
                stream = self.cluster.execute(self._namespace, pod, container, command)
                return b"".join([data async for data in stream])
            except (ExecFailed, ApiFailure, StreamCut) as e:
                if isinstance(e, ApiFailure) and e.status not in (404, 500):
                    raise
                why = f"exit code {e.exit_code}: {e.words}" if isinstance(e, ExecFailed) else str(e)
            await asyncio.sleep(1.0)
        raise ClusterError(f"cannot run a command in pod {pod}: {why}")

    async def __aenter__(self) -> Volume:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._remove_reader()

    async def _remove_reader(self) -> None:
        if self._reader and not self._shared:
            with contextlib.suppress(ApiFailure, ClusterError):  # the pod ends by itself
                path = POD.path(self._namespace, self._reader)
                await self.cluster.call("DELETE", path, "delete the reader pod")
        self._reader = ""

    @property
    def _namespace(self) -> str:
        return str(self.job["metadata"]["namespace"])

    async def _place(self) -> tuple[str, str]:
        """Return the pod and container that mount the volume; start a temporary pod if there is none."""
        uid = self.job["metadata"]["uid"]
        query = [("labelSelector", f"{UID_LABEL}={uid},{ROLE_LABEL}={SERVER}")]
        path = POD.path(self._namespace)
        found = await self.cluster.get(path, f"list pods in namespace {self._namespace}", query)
        for pod in found["items"]:
            if _runs(pod, SERVER) and "deletionTimestamp" not in pod["metadata"]:
                return pod["metadata"]["name"], SERVER
        if self.only_server:
            raise ClusterError(f"the server of {self.job['metadata']['name']} does not run")
        if self._reader and not await self._reader_runs():
            await self._remove_reader()
        if not self._reader:
            await self._start_reader(query)
        return self._reader, READER

    async def _reader_runs(self) -> bool:
        try:
            path = POD.path(self._namespace, self._reader)
            return _runs(await self.cluster.get(path, "get the reader pod"), READER)
        except ApiFailure as e:
            if e.status == 404:
                return False
            raise

    async def _start_reader(self, query: list[tuple[str, str]]) -> None:
        claims = await self.cluster.get(
            VOLUME_CLAIM.path(self._namespace), f"list persistentvolumeclaims in namespace {self._namespace}", query
        )
        claim = mountable(self.job, claims["items"])["metadata"]
        notes = claim.get("annotations") or {}
        image = self.image or notes.get(IMAGE_ANNOTATION, "")
        if not image:
            raise ClusterError(f"volume {claim['name']} does not record the server's image; name one with --image")
        template = await self._template(notes, query)
        await self._admit(reader_pod.candidates(self.job, claim["name"], image, template))
        await await_reader(self.cluster, self._namespace, self._reader)

    async def _template(self, notes: Mapping[str, str], query: list[tuple[str, str]]) -> Mapping[str, Any]:
        """Return the server's pod template: as the volume records it, else of its last Job, else what is known."""
        if (found := reader_pod.recorded(notes, TEMPLATE_ANNOTATION)).get("spec", {}).get("containers"):
            return found
        jobs = sorted(await self._list(JOB, query), key=lambda job: job["metadata"]["creationTimestamp"])
        return jobs[-1]["spec"]["template"] if jobs else reader_pod.former_template(self.job, notes)

    async def _list(self, kind: Kind, query: Sequence[tuple[str, str]] = ()) -> list[Any]:
        """Return objects that the command can do without: none if the user may not list them."""
        try:
            return list((await self.cluster.get(kind.path(self._namespace), f"list {kind.plural}", query))["items"])
        except ApiFailure as e:
            if e.status != 403:
                raise
            return []

    async def _admit(self, pods: Sequence[Mapping[str, Any]]) -> None:
        """Create the first of these pods that the namespace admits. Wait a while for a quota that is used up."""
        loop = asyncio.get_running_loop()
        until, told = loop.time() + _QUOTA_SECONDS, False
        while (refused := await self._create_one(pods)) is not None:
            words = one_line(refused.message)
            if "exceeded quota" not in words or loop.time() > until:
                words = refusal.explained(refusal.with_limit_ranges(words, await self._list(LIMIT_RANGE)), _FIELDS)
                raise ClusterError(
                    f"namespace {self._namespace} refuses a pod like the server to mount its volume: {words}"
                )
            if await self._share_reader():
                return
            if not told:
                say(f"waiting up to {_QUOTA_SECONDS:.0f} s for room to start a pod: {words}", err=True)
                told = True
            await asyncio.sleep(1.0)

    async def _create_one(self, pods: Sequence[Mapping[str, Any]]) -> ApiFailure | None:
        """Create the first pod that is admitted. Return the last refusal if none is."""
        what = f"create a pod that reads the volume in namespace {self._namespace} (create pods)"
        path, refused = POD.path(self._namespace), None
        for pod in pods:
            try:
                _, made = await self.cluster.call("POST", path, what, query=[("fieldManager", FIELD_MANAGER)], body=pod)
            except ApiFailure as e:
                if e.status not in (400, 403, 422) or e.denial:
                    raise
                refused = e
            else:
                self._reader, self._shared = made["metadata"]["name"], False
                return None
        return refused

    async def _share_reader(self) -> bool:
        """Use the pod of another command, which may be what fills the quota. Delete those whose time is over."""
        query = [("labelSelector", f"{UID_LABEL}={self.job['metadata']['uid']},{ROLE_LABEL}={READER}")]
        for pod in await self._list(POD, query):
            if "deletionTimestamp" not in pod["metadata"]:
                self._reader, self._shared = pod["metadata"]["name"], _runs(pod, READER)
                if self._shared:
                    return True
                if _ended(pod):
                    await self._remove_reader()
        self._reader = ""
        return False


async def await_reader(cluster: Connection, namespace: str, name: str) -> None:
    """Wait until a temporary pod runs. Raises ClusterError if it does not start."""
    loop = asyncio.get_running_loop()
    until, path = loop.time() + _START_SECONDS, POD.path(namespace, name)
    while True:
        pod = await cluster.get(path, "get the reader pod")
        if _runs(pod, READER):
            return
        if loop.time() > until or _ended(pod):
            raise ClusterError(f"pod {name}, which mounts the volume, did not start: {_why(pod)}")
        await asyncio.sleep(0.5)


def _state(pod: Mapping[str, Any], container: str) -> Mapping[str, Any]:
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    return next((entry.get("state") or {} for entry in statuses if entry["name"] == container), {})


def _runs(pod: Mapping[str, Any], container: str) -> bool:
    return "running" in _state(pod, container)


def _ended(reader: Mapping[str, Any]) -> bool:
    """Return whether a reader has ended. An injected container may keep its pod running."""
    return "terminated" in _state(reader, READER) or reader["status"].get("phase") in ("Failed", "Succeeded")


def _why(pod: Mapping[str, Any]) -> str:
    status = pod.get("status") or {}
    blocking = [each for each in status.get("initContainerStatuses") or () if not each.get("ready")]
    for name, states in (
        *((each["name"], each.get("state") or {}) for each in blocking),
        (READER, _state(pod, READER)),
    ):
        for state in states.values():
            if text := ": ".join(filter(None, (state.get("reason"), state.get("message")))):
                return f"container {name}: {text}"
    for condition in status.get("conditions") or ():
        if condition["status"] == "False" and condition.get("message"):
            return f"{condition.get('reason')}: {condition['message']}"
    return str(status.get("message") or status.get("phase") or "no reason given")
