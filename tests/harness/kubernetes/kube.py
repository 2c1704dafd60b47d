"""A client of the API server for tests: plain JSON over HTTPS, without a client library."""

from __future__ import annotations

import contextlib
import http.client
import json
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode, urlsplit

from fedjob_operator.names import Kind
from harness.patience import PATIENCE_SECONDS, SCALE

_WATCH_SECONDS = 3600
_IDLE_SECONDS = 30.0  # the API server closes idle connections after 90
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"

Raw = dict[str, Any]


class RefusedError(AssertionError):
    """A request that the API server rejected. code: HTTP status code. reason, message: those of the response."""

    def __init__(self, call: str, code: int, status: Mapping[str, Any]) -> None:
        self.code = code
        self.reason = str(status.get("reason", ""))
        self.message = str(status.get("message", ""))
        super().__init__(f"{call}: {code} {self.reason}: {self.message}")


def until(what: str, found: Callable[[], Any], seconds: float = PATIENCE_SECONDS, *, scaled: bool = True) -> Any:
    """Wait until `found` returns a true value, and return that. Raises AssertionError with `what` after a timeout."""
    seconds *= SCALE if scaled else 1
    began = time.monotonic()
    while True:
        last = found()
        if last:
            return last
        waited = time.monotonic() - began
        if waited > seconds:
            raise AssertionError(f"timed out after {seconds:.0f} s waiting for {what}; last value: {last!r}")
        time.sleep(min(0.03 + waited / 10, 0.4))  # the longer the wait, the less a late answer adds to it


def _events(answer: http.client.HTTPResponse) -> Iterator[Raw]:
    with contextlib.suppress(
        OSError, http.client.HTTPException, AttributeError
    ):  # the connection was cut, or closed while reading
        for text in answer:
            yield json.loads(text)


def _closed(line: http.client.HTTPSConnection) -> bool:
    """Whether the API server has closed an idle connection: only then is there something to read."""
    return line.sock is None or bool(select.select([line.sock], [], [], 0)[0])


@dataclass
class Kube:
    """An API server, called with a token. as_user: a user to impersonate, which an administrator may."""

    url: str
    token: str
    trust: ssl.SSLContext
    as_user: str = ""
    _lines: threading.local = field(default_factory=threading.local)

    def call(self, verb: str, path: str, body: Any = None, content: str = "application/json", **query: str) -> Any:
        """Send a request. Return the response's JSON, or its text as {"message": …}. Raises RefusedError."""
        target = path + (f"?{urlencode(query)}" if query else "")
        code, kind, text = self._send(verb, target, None if body is None else json.dumps(body), content)
        answer = json.loads(text) if kind.startswith("application/json") else {"message": text.decode()}
        if code >= 400:
            raise RefusedError(f"{verb} {path}", code, answer)
        return answer

    def _send(self, verb: str, target: str, body: str | None, content: str) -> tuple[int, str, bytes]:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content, "Accept": "application/json"}
        if self.as_user:
            headers["Impersonate-User"] = self.as_user
        line, used = getattr(self._lines, "line", None), getattr(self._lines, "used", 0.0)
        if line is None or time.monotonic() - used > _IDLE_SECONDS or _closed(line):
            line = http.client.HTTPSConnection(urlsplit(self.url).netloc, context=self.trust, timeout=30 * SCALE)
        self._lines.line = None  # until the whole response is read
        line.request(verb, target, body, headers)
        answer = line.getresponse()
        text = answer.read()
        if not answer.will_close:
            self._lines.line, self._lines.used = line, time.monotonic()
        return answer.status, answer.getheader("Content-Type", ""), text

    def get(self, kind: Kind, namespace: str, name: str) -> Any:
        """Return an object, None if it does not exist."""
        try:
            return self.call("GET", kind.path(namespace, name))
        except RefusedError as error:
            if error.code == 404:
                return None
            raise

    def list(self, kind: Kind, namespace: str = "", labels: str = "") -> list[Any]:
        """Return all objects of a kind. namespace: "" for all."""
        found: list[Any] = self.call("GET", kind.path(namespace), labelSelector=labels)["items"]
        return found

    @contextlib.contextmanager
    def watching(
        self, kind: Kind, namespace: str, since: str = "0", seconds: int = _WATCH_SECONDS
    ) -> Iterator[Iterator[Raw]]:
        """Watch a kind inside the block, for another thread to read: first the existing objects, then the events.

        since: a resourceVersion, to get only newer events. seconds: when the API server ends the watch.
        """
        line = http.client.HTTPSConnection(urlsplit(self.url).netloc, context=self.trust)
        query = urlencode({"watch": "1", "resourceVersion": since, "timeoutSeconds": seconds})
        line.request("GET", f"{kind.path(namespace)}?{query}", headers={"Authorization": f"Bearer {self.token}"})
        sock, answer = line.sock, line.getresponse()
        try:
            yield _events(answer)
        finally:
            sock.shutdown(socket.SHUT_RDWR)  # ends the iterator in the reading thread
            line.close()

    def create(self, kind: Kind, namespace: str, name: str, **parts: Any) -> Any:
        """Create an object. parts: its spec, status or data, and further metadata."""
        metadata = {"name": name, **({"namespace": namespace} if namespace else {}), **parts.pop("metadata", {})}
        body = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **parts}
        return self.call("POST", kind.path(namespace), body, fieldValidation="Strict")

    def patch(self, kind: Kind, namespace: str, name: str, body: Any, sub: str = "") -> Any:
        """Merge `body` into an object, or into its subresource `sub`, such as "/status"."""
        return self.call("PATCH", kind.path(namespace, name) + sub, body, MERGE)

    def apply(self, kind: Kind, namespace: str, name: str, manager: str, sub: str = "", **parts: Any) -> Any:
        """Apply fields server-side: `manager` then owns just these. Raises RefusedError (409) if another owns one."""
        metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
        body = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **parts}
        return self.call("PATCH", kind.path(namespace, name) + sub, body, APPLY, fieldManager=manager)

    def delete(self, kind: Kind, namespace: str, name: str) -> None:
        """Delete an object. Its dependents are deleted in the background."""
        self.call("DELETE", kind.path(namespace, name), {"propagationPolicy": "Background"})
