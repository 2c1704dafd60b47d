"""Client of the API server, configured by a kubeconfig. The only module that imports kubernetes and aiohttp."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import aiohttp
import yaml
from kubernetes.aio.client import ApiClient, Configuration
from kubernetes.aio.config import ConfigException, load_incluster_config, load_kube_config

from ..api import server_side_apply
from ..base.files import exists
from ..base.tls_checks import set_checks
from .access import impersonation
from .errors import ApiFailure, ClusterError, ExecFailed, StreamCut, Unreachable, unreachable

APPLY = server_side_apply.CONTENT_TYPE
MERGE = "application/merge-patch+json"
JSON = "application/json"
FIELD_MANAGER = "fedjob-cli"

_TIMEOUT_SECONDS = 30.0
_CONNECT_SECONDS = 10.0
_LOGIN_SECONDS = 30.0  # shortest time between two log-ins: a rejected new token is not retried at once
_HEARTBEAT_SECONDS = 20.0  # detects a dead connection, and keeps proxies from dropping an idle one
_EXEC_PROTOCOLS = ("v4.channel.k8s.io",)  # supported by old and new clusters, and passed through to the kubelet
_STDIN, _STDOUT, _STDERR, _ERROR = 0, 1, 2, 3  # channels of this protocol
_USUAL = Path("~/.kube/config").expanduser()
_IN_CLUSTER_NAMESPACE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")

Query = Sequence[tuple[str, str]]


@dataclass(frozen=True)
class Where:
    """The cluster and namespace to use, as kubectl's options name them. None: the kubeconfig's default."""

    kubeconfig: Path | None = None
    context: str | None = None
    namespace: str | None = None


@dataclass(frozen=True)
class _Login:
    """namespace: of the context. headers: for every request, beside the credentials."""

    namespace: str
    headers: Sequence[tuple[str, str]] = ()
    context: str | None = None


@dataclass(frozen=True)
class _Request:
    verb: str
    path: str
    timeout: aiohttp.ClientTimeout
    query: Query = ()
    body: Any = None
    content: str = JSON
    accept: str = JSON


class Connection:
    """A connection to an API server. Objects are plain JSON.

    Methods raise ApiFailure for an HTTP error and Unreachable if there is no response.
    """

    def __init__(self, client: ApiClient, namespace: str, log_in: Callable[[], Awaitable[object]]) -> None:
        self._client = client
        self._log_in = log_in
        self._logged_in_at = time.monotonic()
        self._ahead_seconds = 0.0  # how far the API server's clock is ahead of ours
        self.namespace = namespace
        self.context: str | None = None  # of the kubeconfig; None in a pod

    def now(self) -> float:
        """Return the seconds since the epoch by the API server's clock."""
        return time.time() + self._ahead_seconds

    @property
    def server(self) -> str:
        """The API server's address."""
        return str(self._client.configuration.host)

    def add_headers(self, headers: Sequence[tuple[str, str]]) -> None:
        """Send headers with every request. A name may occur several times."""
        self._session().headers.extend(headers)

    async def call(
        self,
        verb: str,
        path: str,
        what: str,
        *,
        query: Query = (),
        body: Any = None,
        content: str = JSON,
        accept: str = JSON,
    ) -> tuple[int, Any]:
        """Send one request; return the HTTP code and the parsed body. what: for errors, e.g. "get the job digits"."""
        timeout = aiohttp.ClientTimeout(total=_TIMEOUT_SECONDS, connect=_CONNECT_SECONDS)
        response = await self._open(what, _Request(verb, path, timeout, query, body, content, accept))
        try:
            return response.status, json.loads(await response.read())
        except (aiohttp.ClientError, TimeoutError, ValueError) as e:
            raise Unreachable(unreachable(self.server, _why(e))) from e
        finally:
            response.release()

    async def get(self, path: str, what: str, query: Query = ()) -> Any:
        """Return an object or a list."""
        return (await self.call("GET", path, what, query=query))[1]

    async def lines(self, path: str, what: str, query: Query = ()) -> AsyncIterator[bytes]:
        """Yield the lines of a streamed response: a log or a watch. Raises StreamCut if it is interrupted."""
        timeout = aiohttp.ClientTimeout(total=None, connect=_CONNECT_SECONDS)
        response = await self._open(what, _Request("GET", path, timeout, query, accept="*/*"))
        rest = b""
        try:
            async for data in response.content.iter_any():
                *whole, rest = (rest + data).split(b"\n")
                for line in whole:
                    yield line
            if rest:
                yield rest
        except (aiohttp.ClientError, TimeoutError) as e:
            raise StreamCut(f"stream interrupted ({_why(e)}); try again") from e
        finally:
            response.close()

    async def execute(
        self,
        namespace: str,
        pod: str,
        container: str,
        command: Sequence[str],
        stdin: AsyncGenerator[bytes] | None = None,
    ) -> AsyncGenerator[bytes]:
        """Run a command in a container and yield its stdout. stdin: its input, whose end the protocol cannot signal.

        Raises ExecFailed if the command fails, StreamCut if the stream ends before it.
        """
        query = [("command", word) for word in command]
        query += [("container", container), ("stdout", "true"), ("stderr", "true")]
        query += [("stdin", "true")] if stdin else []
        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/exec"
        _, url, headers, _, _ = await self._client.param_serialize(
            "GET", f"{path}?{urlencode(query)}", header_params={}, auth_settings=["BearerToken"]
        )
        session, rest = self._session(), self._client.rest_client
        try:
            stream = await session.ws_connect(
                "ws" + url.removeprefix("http"),
                headers=headers,
                protocols=_EXEC_PROTOCOLS,
                heartbeat=_HEARTBEAT_SECONDS,
                max_msg_size=0,
                proxy=rest.proxy,
            )
        except aiohttp.WSServerHandshakeError as e:
            what = f"run a command in pod {pod} in namespace {namespace}"
            if e.status == 403:  # the handshake hides the reason; without an upgrade, the request runs nothing
                await self.get(path, what, query)
            raise ApiFailure(e.status, "", e.message, what) from e
        except (aiohttp.ClientError, TimeoutError, OSError) as e:
            raise StreamCut(_why(e)) from e
        words = b""
        async with stream, _feeding(stream, stdin):
            async for message in stream:
                if message.type is not aiohttp.WSMsgType.BINARY or not message.data:
                    continue
                channel, data = message.data[0], message.data[1:]
                if channel == _STDOUT:
                    yield data
                elif channel == _STDERR:
                    words = (words + data)[-4096:]
                elif channel == _ERROR:
                    _check_end(json.loads(data), words)
                    return
        raise StreamCut("the stream ended before the command did")

    async def _open(self, what: str, request: _Request) -> aiohttp.ClientResponse:
        response = await self._send(request)
        if response.status == 401 and await self._logged_in_again():
            response.release()
            response = await self._send(request)
        if response.status >= 400:
            text = await response.read()
            response.release()
            raise _failure(response.status, text, what)
        return response

    async def _send(self, request: _Request) -> aiohttp.ClientResponse:
        headers = {"Accept": request.accept, "Content-Type": request.content}
        try:
            verb, url, headers, body, _ = await self._client.param_serialize(
                request.verb, request.path, query_params=list(request.query), header_params=headers, body=request.body,
                auth_settings=["BearerToken"],
            )  # fmt: skip
            sent: Any = server_side_apply.encode(body) if request.content == APPLY else body
            answer = await self._client.call_api(verb, url, headers, sent, _request_timeout=request.timeout)
        except (aiohttp.ClientError, TimeoutError, OSError) as e:
            raise Unreachable(unreachable(self.server, _why(e))) from e
        response: aiohttp.ClientResponse = answer.response
        if date := response.headers.get("Date"):
            self._ahead_seconds = parsedate_to_datetime(date).timestamp() - time.time()
        return response

    async def _logged_in_again(self) -> bool:
        """Reload the kubeconfig and get a new token from its plugin: the old one may have expired."""
        now = time.monotonic()
        if now - self._logged_in_at < _LOGIN_SECONDS:
            return False
        self._logged_in_at = now
        await self._log_in()
        return True

    def _session(self) -> aiohttp.ClientSession:
        rest = self._client.rest_client
        if rest.pool_manager is None:
            rest.pool_manager = rest._create_pool_manager()
        session: aiohttp.ClientSession = rest.pool_manager
        return session


@asynccontextmanager
async def _feeding(stream: aiohttp.ClientWebSocketResponse, stdin: AsyncGenerator[bytes] | None) -> AsyncIterator[None]:
    """Send a command's input inside the block. An error of `stdin` closes the stream, and is raised after the block."""

    async def feed(blocks: AsyncGenerator[bytes]) -> None:
        try:
            async with aclosing(blocks):
                async for block in blocks:
                    await stream.send_bytes(bytes([_STDIN]) + block)
        except ClusterError as e:
            errors.append(e)
            await stream.close()

    errors: list[ClusterError] = []
    tasks = [asyncio.create_task(feed(stdin))] if stdin else []
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)  # the reader of a broken stream reports it
    if errors:
        raise errors[0]


@asynccontextmanager
async def connected(where: Where) -> AsyncIterator[Connection]:
    """Connect to a cluster. Raises ClusterError if the kubeconfig or the context cannot be used."""
    configuration = Configuration()

    def log_in() -> Awaitable[_Login]:
        return _configure(where, configuration)

    try:
        login = await log_in()
    except (ConfigException, yaml.YAMLError, OSError, ValueError) as e:
        raise ClusterError(_no_cluster(where, e)) from e
    configuration.connection_pool_maxsize = 0  # unlimited: following logs takes one connection per container
    client = ApiClient(configuration)
    set_checks(client.rest_client.ssl_context)
    try:
        connection = Connection(client, where.namespace or login.namespace, log_in)
        connection.context = login.context
        connection.add_headers(login.headers)
        yield connection
    finally:
        await client.close()


async def _configure(where: Where, configuration: Configuration) -> _Login:
    """Fill in `configuration`, and return the settings of the context that it has no field for.

    Raises ConfigException, and the errors of reading the file.
    """
    named = str(where.kubeconfig or os.environ.get("KUBECONFIG") or "")
    if not named and not exists(_USUAL) and _IN_CLUSTER_NAMESPACE.exists():
        load_incluster_config(client_configuration=configuration)
        return _Login(_IN_CLUSTER_NAMESPACE.read_text(encoding="utf-8").strip())
    paths = named or str(_USUAL)
    if not any(Path(path).expanduser().exists() for path in paths.split(os.pathsep) if path):
        raise ConfigException("no such file")
    loader = await load_kube_config(paths, where.context, configuration, persist_config=False)
    namespace = str(loader.current_context["context"].get("namespace") or "default")
    user = loader._user.value if loader._user is not None else {}
    return _Login(namespace, impersonation.build_headers(user), loader.current_context["name"])


def _no_cluster(where: Where, error: Exception) -> str:
    source = where.kubeconfig or os.environ.get("KUBECONFIG") or _USUAL
    if where.context is not None and "context" in str(error):
        return f"no context {where.context} in {source}; list the contexts with: kubectl config get-contexts"
    return f"cannot use kubeconfig {source} ({' '.join(str(error).split())}); name another with --kubeconfig"


def _failure(status: int, text: bytes, what: str) -> ApiFailure:
    try:
        said = json.loads(text)
        details = said.get("details") or {}
        return ApiFailure(status, str(said.get("reason") or ""), str(said.get("message") or ""), what, details)
    except ValueError, AttributeError:
        return ApiFailure(status, "", text[:500].decode(errors="replace"), what)


def _check_end(status: Any, words: bytes) -> None:
    """Check the Status that ends a command's stream. Raises ExecFailed if the command failed."""
    if status.get("status") == "Success":
        return
    causes = (status.get("details") or {}).get("causes") or ()
    code = next((int(cause["message"]) for cause in causes if cause.get("reason") == "ExitCode"), None)
    if code is None:  # an error of the container runtime, e.g. the container has just ended
        raise StreamCut(str(status.get("message") or "the command did not start"))
    raise ExecFailed(code, words.decode(errors="replace").strip())


def _why(error: BaseException) -> str:
    if isinstance(error, TimeoutError | asyncio.TimeoutError):
        return "timed out"
    return str(error) or type(error).__name__
