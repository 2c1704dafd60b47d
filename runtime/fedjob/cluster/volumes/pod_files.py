"""Access to the files on the volume of a job's server, through the API server.

A command reads the volume in the server's pod or, if that is gone, in a temporary pod that mounts the volume read-only.
The data travels like the output of `kubectl exec`: over TLS, and without an open port.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Self

from ...api import refusal
from ...api.v1alpha1.adoption import job_uid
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
from ...server.read_file import EXIT_NO_FILE
from ..client import Connection
from ..errors import ApiFailure, ClusterError, ExecFailed, StreamCut
from . import reader_pod, temporary_pod
from .claim import mountable
from .reader_pod import READER, Purpose
from .temporary_pod import await_reader, has_ended, runs

KEPT_CLAIM = "keptClaim"  # in a job that was rebuilt after its deletion: the UID of its claim

_COMMAND_TRIES = 5
# The settings of a job that has ended are fixed, so that only the namespace's rules can change.
_FIELDS = refusal.Fields("", {"image": "--image"})
_READ = ("python", "-m", "fedjob.cli.cluster.read_file")


class NoSuchFile(ClusterError):  # noqa: N818 - a state
    """The server has not written this file."""


@dataclass
class Volume:
    """The run folder of a job's server.

    image: of the temporary pod, "" for the one in the volume's annotations. only_server: fail instead of
    starting such a pod. source: the claim of another job, which that pod also reads.
    """

    writes: ClassVar[bool] = False

    cluster: Connection
    job: Mapping[str, Any]
    image: str = ""
    only_server: bool = False
    source: Mapping[str, Any] | None = None
    _reader: str = field(default="", init=False)
    _shared: bool = field(default=False, init=False)  # the reader belongs to another command

    async def read(self, name: str, offset: int = 0) -> AsyncGenerator[bytes]:
        """Yield a file's size in 8 bytes, then its content from `offset` on. Raises NoSuchFile and StreamCut."""
        pod, container = await self._place()
        command = [*_READ, f"{RUN_FOLDER}/{name}", str(offset)]
        try:
            async for data in self.cluster.execute(self._namespace, pod, container, command):
                yield data
        except ExecFailed as e:
            if e.exit_code == EXIT_NO_FILE:
                raise NoSuchFile(f"the server of {self.job['metadata']['name']} has not written {name}") from None
            if e.killed:
                raise StreamCut(f"the command in pod {pod} was killed") from e
            raise ClusterError(f"cannot read {name} in pod {pod}: exit code {e.exit_code}: {e.words}") from None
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

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._remove_reader()

    async def _remove_reader(self) -> None:
        if self._reader and not self._shared:
            await temporary_pod.delete(self.cluster, self._namespace, self._reader)
        self._reader = ""

    @property
    def _namespace(self) -> str:
        return str(self.job["metadata"]["namespace"])

    async def _place(self) -> tuple[str, str]:
        """Return the pod and container that mount the volume; start a temporary pod if there is none."""
        uid = job_uid(self.job)
        query = [("labelSelector", f"{UID_LABEL}={uid},{ROLE_LABEL}={SERVER}")]
        path = POD.path(self._namespace)
        found = await self.cluster.get(path, f"list pods in namespace {self._namespace}", query)
        for pod in found["items"]:
            if runs(pod, SERVER) and "deletionTimestamp" not in pod["metadata"]:
                return pod["metadata"]["name"], SERVER
        if self.only_server:
            raise ClusterError(f"the server of {self.job['metadata']['name']} does not run")
        if self._reader and not await self._reader_runs():
            await self._remove_reader()
        # A deleted job was rebuilt through a pod that still runs.
        if not self._reader and not (KEPT_CLAIM in self.job and await self._share_reader()):
            await self._start_reader(query)
        return self._reader, READER

    async def _reader_runs(self) -> bool:
        try:
            path = POD.path(self._namespace, self._reader)
            return runs(await self.cluster.get(path, "get the reader pod"), READER)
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
        owner = self.job["metadata"]
        purpose = Purpose(claim["name"], owner["name"], job_uid(self.job), writes=self.writes, owner_uid=owner["uid"])
        purpose = replace(purpose, claim_uid=self.job.get(KEPT_CLAIM, ""))
        templates = reader_pod.choose_templates([await self._template(notes, query), *await self._other_templates()])
        ranges = await self._list(LIMIT_RANGE)
        pods = [pod for template in templates for pod in reader_pod.candidates(purpose, image, template, ranges)]
        if self.source is not None:
            pods = [reader_pod.with_source(pod, self.source) for pod in pods]
        share = None if self.writes else self._share_reader
        if created := await temporary_pod.create(self.cluster, self._namespace, pods, ranges, _FIELDS, share):
            self._reader, self._shared = created, False
        await await_reader(self.cluster, self._namespace, self._reader)

    async def _template(self, notes: Mapping[str, str], query: list[tuple[str, str]]) -> Mapping[str, Any]:
        """Return the server's pod template: as the volume records it, else of its last Job, else what is known."""
        if found := _recorded_template(notes):
            return found
        jobs = sorted(await self._list(JOB, query), key=_creation_time)
        return jobs[-1]["spec"]["template"] if jobs else reader_pod.former_template(self.job, notes)

    async def _other_templates(self) -> list[Mapping[str, Any]]:
        """Return the templates of the namespace's servers, newest first. One may meet a rule that was added later."""
        claims = await self._list(VOLUME_CLAIM, [("labelSelector", f"{ROLE_LABEL}={SERVER}")])
        claims.sort(key=_creation_time, reverse=True)
        recorded = (_recorded_template(claim["metadata"].get("annotations") or {}) for claim in claims)
        return [template for template in recorded if template]

    async def _list(self, kind: Kind, query: Sequence[tuple[str, str]] = ()) -> list[Any]:
        return await temporary_pod.list_if_allowed(self.cluster, kind, self._namespace, query)

    async def _share_reader(self) -> bool:
        """Use the pod of another command, which may be what fills the quota. Delete those whose time is over."""
        query = [("labelSelector", f"{UID_LABEL}={job_uid(self.job)},{ROLE_LABEL}={READER}")]
        for pod in await self._list(POD, query):
            if "deletionTimestamp" not in pod["metadata"]:
                self._reader, self._shared = pod["metadata"]["name"], runs(pod, READER)
                if self._shared:
                    return True
                if has_ended(pod):
                    await self._remove_reader()
        self._reader = ""
        return False


def _recorded_template(notes: Mapping[str, str]) -> Mapping[str, Any]:
    """Return the pod template in the annotations of a server's volume; an empty one if they have none."""
    found = reader_pod.recorded(notes, TEMPLATE_ANNOTATION)
    return found if found.get("spec", {}).get("containers") else {}


def _creation_time(raw: Mapping[str, Any]) -> str:
    return str(raw["metadata"]["creationTimestamp"])
