"""Access to the files on the volume of a job's server, through the API server.

A command reads the volume in the server's pod or, if that is gone, in a temporary pod that mounts the volume read-only.
The data travels like the output of `kubectl exec`: over TLS, and without an open port.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ...api.v1alpha1.names import (
    FEDERATED_JOB,
    IMAGE_ANNOTATION,
    JOB_LABEL,
    PLACEMENT_ANNOTATION,
    POD,
    ROLE_LABEL,
    RUN_FOLDER,
    SECURITY_ANNOTATION,
    SERVER,
    STATE_FOLDER,
    UID_LABEL,
    USER,
    VOLUME_CLAIM,
)
from .client import FIELD_MANAGER, Connection, ExecFailed
from .errors import ApiFailure, ClusterError, StreamCut
from .read_file import EXIT_NO_FILE

READER = "reader"
_LIFE_SECONDS = 4 * 3600  # deadline of a temporary pod whose command was killed before it could delete it
_START_SECONDS = 300.0
_READ = ("python", "-m", "fedjob.cli.cluster.read_file")
_READ_IN_0_1 = ("python", "-m", "fedjob.reader")  # a volume keeps the image of the version that has written it


class NoSuchFile(ClusterError):  # noqa: N818 - a state
    """The server has not written this file."""


@dataclass
class Volume:
    """The run folder of a job's server. image: of the temporary pod, "" for the one in the volume's annotations."""

    cluster: Connection
    job: Mapping[str, Any]
    image: str = ""
    _reader: str = field(default="", init=False)
    _program: tuple[str, ...] = field(default=_READ, init=False)

    async def read(self, name: str, offset: int = 0) -> AsyncGenerator[bytes]:
        """Yield a file's size in 8 bytes, then its content from `offset` on. Raises NoSuchFile and StreamCut."""
        pod, container = await self._place()
        command = [*self._program, f"{RUN_FOLDER}/{name}", str(offset)]
        what = f"run a command in pod {pod} (create pods/exec in namespace {self._namespace})"
        try:
            async for data in self.cluster.execute(self._namespace, pod, container, command, what):
                yield data
        except ExecFailed as e:
            if e.exit_code == EXIT_NO_FILE:
                raise NoSuchFile(f"the server of {self.job['metadata']['name']} has not written {name}") from None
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

    async def __aenter__(self) -> Volume:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._remove_reader()

    async def _remove_reader(self) -> None:
        if self._reader:
            with contextlib.suppress(ApiFailure, ClusterError):  # the pod has a deadline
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
        if not claims["items"]:
            raise ClusterError(f"{self.job['metadata']['name']} has no volume yet: its server has not started")
        claim = claims["items"][0]["metadata"]
        notes = claim.get("annotations") or {}
        image = self.image or notes.get(IMAGE_ANNOTATION, "")
        if not image:
            raise ClusterError(f"volume {claim['name']} does not record the server's image; name one with --image")
        what = f"create a pod that reads the volume in namespace {self._namespace} (create pods)"
        written_by = json.loads(notes[SECURITY_ANNOTATION]) if SECURITY_ANNOTATION in notes else USER
        body = reader(self.job, claim["name"], image, written_by, placement(notes.get(PLACEMENT_ANNOTATION, "")))
        _, made = await self.cluster.call(
            "POST", POD.path(self._namespace), what, query=[("fieldManager", FIELD_MANAGER)], body=body
        )
        self._reader = made["metadata"]["name"]
        await self._await_reader()

    async def _await_reader(self) -> None:
        loop = asyncio.get_running_loop()
        until, path = loop.time() + _START_SECONDS, POD.path(self._namespace, self._reader)
        while True:
            pod = await self.cluster.get(path, "get the reader pod")
            if _runs(pod, READER):
                return
            if loop.time() > until or pod["status"].get("phase") in ("Failed", "Succeeded"):
                raise ClusterError(f"pod {self._reader}, which reads the volume, did not start: {_why(pod)}")
            await asyncio.sleep(0.5)


def placement(note: str) -> dict[str, Any]:
    """Return nodeSelector, tolerations and pull secrets from the volume's annotation; nothing if it is invalid."""
    try:
        found = json.loads(note or "{}")
    except ValueError:
        return {}
    return {key: found[key] for key in ("nodeSelector", "tolerations", "imagePullSecrets") if key in found}


def reader(
    job: Mapping[str, Any], claim: str, image: str, user: Mapping[str, Any], placed: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a pod that mounts a volume read-only and conforms to the Pod Security Standard "restricted".

    user: the server pod's user, as fields of a securityContext. placed: its nodeSelector, tolerations and pull secrets.

    The job owns the pod, which is thus deleted with it. It lacks the labels by which the operator finds servers.
    """
    metadata = job["metadata"]
    owner = {
        "apiVersion": FEDERATED_JOB.api_version,
        "kind": FEDERATED_JOB.name,
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
    labels = {JOB_LABEL: metadata["name"], UID_LABEL: metadata["uid"], ROLE_LABEL: READER}
    container = {
        "name": READER,
        "image": image,
        "command": ["python", "-c", "import time; time.sleep(1 << 20)"],
        "env": [{"name": "PYTHONDONTWRITEBYTECODE", "value": "1"}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "2", "memory": "256Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": "state", "mountPath": STATE_FOLDER, "readOnly": True}],
    }
    spec = {
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "activeDeadlineSeconds": _LIFE_SECONDS,
        "terminationGracePeriodSeconds": 1,
        "securityContext": {
            **user,
            "runAsNonRoot": True,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [container],
        "volumes": [{"name": "state", "persistentVolumeClaim": {"claimName": claim, "readOnly": True}}],
        **placed,
    }
    prefix = f"{claim[:50]}-read-"
    return {
        "apiVersion": POD.api_version,
        "kind": POD.name,
        "metadata": {"generateName": prefix, "labels": labels, "ownerReferences": [owner]},
        "spec": spec,
    }


def _runs(pod: Mapping[str, Any], container: str) -> bool:
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    return any(entry["name"] == container and "running" in (entry.get("state") or {}) for entry in statuses)


def _why(pod: Mapping[str, Any]) -> str:
    status = pod.get("status") or {}
    for container in status.get("containerStatuses") or ():
        for state in (container.get("state") or {}).values():
            if text := ": ".join(filter(None, (state.get("reason"), state.get("message")))):
                return text
    for condition in status.get("conditions") or ():
        if condition["status"] == "False" and condition.get("message"):
            return f"{condition.get('reason')}: {condition['message']}"
    return str(status.get("message") or status.get("phase") or "no reason given")
