"""Watches, by kopf. Each event updates the store and queues its keys; no decision is made here.

kopf's change handlers, timers, daemons and indices are not used: change handlers miss changes, timers and
daemons put finalizers on resources, and indices keep objects that were deleted while a watch was down.

kopf has its own thread and event loop, because on exit it cancels every task of its loop that it does not
know, and in the main thread it would handle the process's signals.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast
from urllib.parse import urlsplit

import aiohttp
import kopf
import uvloop

from fedjob.base.tls_checks import set_checks

from .. import names
from ..names import Kind
from .cache import watched
from .client import read_error
from .cluster import ApiError
from .namespace_access import NamespaceAccess
from .watch_state import Watch, WatchState

log = logging.getLogger(__name__)

_END_SECONDS = 2.0
_WATCH_SECONDS = 1.0  # minimum interval between two watch requests for one path
_PAUSES = (1.0, 2.0, 5.0, 10.0, 30.0)  # seconds before kopf is restarted
OURS = f"{names.MANAGED_BY}={names.MANAGER}"

Tell = Callable[[Kind, str, Any], None]  # kind, event type, object


def registry(kinds: Iterable[Kind], tell: Tell, observer: Observer) -> kopf.OperatorRegistry:
    """Return the event handlers of all watched kinds."""
    found = kopf.OperatorRegistry()

    @kopf.on.login(registry=found)
    async def login(**arguments: Any) -> kopf.AiohttpSession | None:
        info = kopf.login_with_service_account(**arguments) or kopf.login_with_kubeconfig(**arguments)
        return None if info is None else _session(info, observer)

    for kind in kinds:
        _register(found, kind, tell)
    return found


def _register(found: kopf.OperatorRegistry, kind: Kind, tell: Tell) -> None:
    @kopf.on.event(kind.group, kind.version, kind.plural, registry=found, id=kind.plural)
    async def _(event: Any, **_: Any) -> None:
        tell(kind, event["type"] or "", event["object"])


def _session(info: kopf.ConnectionInfo, observer: Observer) -> kopf.AiohttpSession:
    """Return kopf's session, whose watches are rate-limited and observed."""
    context = info.as_ssl_context()
    set_checks(context)
    session = aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, ssl=context),
        headers=info.as_http_headers(),
        proxy=info.proxy_url,
        trust_env=info.trust_env,
        middlewares=(Pace(), partial(observer.send, urlsplit(info.server).path.rstrip("/"))),
    )
    return kopf.AiohttpSession(
        server=info.server,
        default_namespace=info.default_namespace,
        expiration=info.expiration,
        aiohttp_session=session,
    )


@dataclass
class Pace:
    """Rate limit of watch requests: one a second per path. kopf retries truncated responses without a pause."""

    _next: dict[str, float] = field(default_factory=dict)

    async def __call__(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Send a request, as an aiohttp middleware."""
        if "watch" in request.url.query:
            now, path = asyncio.get_running_loop().time(), request.url.path
            due = max(self._next.get(path, 0.0), now)
            self._next[path] = due + _WATCH_SECONDS
            await asyncio.sleep(due - now)
        return await handler(request)


@dataclass
class Observer:
    """Tells `state` and `access` the outcome of kopf's requests, as kopf has no interface for the state of its watches.

    watches: by their API path. hand_over: calls a function on the operator's event loop.
    """

    watches: Mapping[str, Watch]
    state: WatchState
    access: NamespaceAccess
    hand_over: Callable[..., None]

    async def send(
        self, prefix: str, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Send a request, as an aiohttp middleware. prefix: the path in the API server's URL, as behind a proxy."""
        watch = self.watches.get(request.url.path.removeprefix(prefix))
        if watch is None:  # API discovery
            return await handler(request)
        is_stream = "watch" in request.url.query
        what = f"{'WATCH' if is_stream else 'GET'} {watch[0].plural}"
        try:
            response = await handler(request)
        except (TimeoutError, aiohttp.ClientError, OSError) as e:
            self.hand_over(self._fail, watch, ApiError(0, type(e).__name__, str(e) or "timed out", what))
            raise
        if not response.ok:
            self.hand_over(self._fail, watch, read_error(response.status, await response.read(), "", what))
        elif is_stream:
            self._follow(watch, response)
        return response

    def _follow(self, watch: Watch, response: aiohttp.ClientResponse) -> None:
        self.hand_over(self.state.opened, watch)
        report_end = partial(self.hand_over, self.state.closed, watch)
        if response.connection is None:  # the whole response has arrived
            report_end()
        else:
            response.connection.add_callback(report_end)

    def _fail(self, watch: Watch, error: ApiError) -> None:
        _, space = watch
        if not self.access.forbids(space, error):
            self.state.failed(watch, str(error))


def settings() -> kopf.OperatorSettings:
    """Return kopf's settings, with everything disabled that writes, scans or waits for long."""
    s = kopf.OperatorSettings()
    s.scanning.disabled = True  # no watch of namespaces and CRDs, so that permissions in the watched namespaces suffice
    s.posting.enabled = False
    s.peering.standalone = True  # our own lease elects the leader
    s.watching.server_timeout = 300
    s.watching.connect_timeout = 10
    s.watching.inactivity_timeout = 70
    s.watching.reconnect_backoff = _WATCH_SECONDS
    s.watching.chunk_size = 200
    s.networking.request_timeout = 30
    s.networking.connect_timeout = 5
    s.networking.error_backoffs = [1, 2, 4, 8]
    s.networking.enforce_retry_after = True
    s.queueing.idle_timeout = 1.0  # lifetime of kopf's task per changed object; a burst creates thousands
    s.queueing.error_delays = [1, 2, 5, 10, 30]
    s.persistence.diffbase_storage = _NoDiffs()
    s.persistence.progress_storage = _NoProgress()
    s.persistence.finalizer = f"{names.GROUP}/never-used"  # if kopf ever adds one, its name leads here
    s.process.ultimate_exiting_timeout = None  # it would kill the process, not just the thread
    s.execution.max_workers = 2
    for kind in (names.JOB, names.POD):
        s.watching.label_selectors[kind.plural] = OURS  # instead of all pods of the cluster
    return s


class _NoDiffs(kopf.DiffBaseStorage):
    """No-op storage: there are no change handlers, so kopf need not copy objects to compare their versions."""

    def build(self, **_: Any) -> Any:
        """Return nothing to compare."""
        return {}

    def fetch(self, **_: Any) -> Any:
        """Return no previous state."""
        return None

    def store(self, **_: Any) -> None:
        """Never called."""


class _NoProgress(kopf.ProgressStorage):
    """No-op storage: no handler has progress to keep."""

    def fetch(self, **_: Any) -> Any:
        """Return no progress."""
        return None

    def store(self, **_: Any) -> None:
        """Never called."""

    def purge(self, **_: Any) -> None:
        """Never called."""

    def touch(self, **_: Any) -> None:
        """Never called."""

    def clear(self, *, essence: Any) -> Any:
        """Return the essence as it is."""
        return essence


async def watch(access: NamespaceAccess, state: WatchState, tell: Tell, restarted: Callable[[], None]) -> None:
    """Watch until cancelled. tell: called on this event loop for each event. restarted: called after each error.

    kopf exits for good on many transient errors: repeated 5xx responses, a truncated event, an error within
    a stream, a credential rejected once. As a relist restores all its state, it is restarted after a pause.
    It is also restarted when the namespaces to watch have changed: a single one that denies access ends the
    watches of all.
    """
    loop = asyncio.get_running_loop()
    pauses = iter(_PAUSES)
    while True:
        began = loop.time()
        why = await _until_it_ends(access, state, tell)
        state.stopped("" if why is None else repr(why))
        if why is None:
            continue
        access.doubt()
        if loop.time() - began > _PAUSES[-1]:
            pauses = iter(_PAUSES)
        pause = next(pauses, _PAUSES[-1])
        log.error("watches stopped; restarting in %.0f s", pause, extra={"error": repr(why)})
        restarted()
        await asyncio.sleep(pause)


async def _until_it_ends(access: NamespaceAccess, state: WatchState, tell: Tell) -> BaseException | None:
    """Run kopf once. Return why it has stopped, or None if the namespaces to watch have changed."""
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[BaseException] = loop.create_future()
    stop = threading.Event()
    access.changed.clear()
    spaces, kinds = access.spaces(), watched(access.settings.controllers)
    watches = {kind.path(space): (kind, space) for kind in kinds for space in spaces}
    state.expect(watches.values())

    def call_unless_stopped(function: Callable[..., None], *arguments: Any) -> None:
        if not stop.is_set():  # else the state describes the next run
            function(*arguments)

    def hand_over(function: Callable[..., None], *arguments: Any) -> None:
        if not stop.is_set():
            loop.call_soon_threadsafe(call_unless_stopped, function, *arguments)

    def hand_over_event(kind: Kind, what: str, raw: Any) -> None:
        if not stop.is_set():
            loop.call_soon_threadsafe(tell, kind, what, raw)

    def run() -> None:
        try:
            handlers = registry(kinds, hand_over_event, Observer(watches, state, access, hand_over))
            why = _run(_first_to_end(handlers, spaces, stop))
        except BaseException as e:  # noqa: BLE001 - the top of a thread
            why = e
        if not stop.is_set():
            loop.call_soon_threadsafe(ended.set_result, why)

    threading.Thread(target=run, name="kopf", daemon=True).start()
    changed = asyncio.ensure_future(access.changed.wait())
    either: list[asyncio.Future[Any]] = [ended, changed]
    try:
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        return ended.result() if ended.done() else None
    finally:
        changed.cancel()
        stop.set()


async def _first_to_end(handlers: kopf.OperatorRegistry, spaces: Sequence[str], stop: threading.Event) -> BaseException:
    """Run kopf's tasks until one ends, and return the reason. spaces: the namespaces to watch, "" for all."""
    tasks = await kopf.spawn_tasks(
        registry=handlers,
        identity=cast("Any", names.MANAGER),  # the default needs a login name, which an arbitrary user ID lacks
        settings=settings(),
        clusterwide="" in spaces,
        namespaces=() if "" in spaces else spaces,
        stop_flag=stop,
    )
    done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    errors = [error for task in done if not task.cancelled() and (error := task.exception()) is not None]
    return errors[0] if errors else RuntimeError("kopf exited without an error")


def _run(main: Coroutine[Any, Any, BaseException]) -> BaseException:
    """Run a coroutine like `asyncio.run`, but abandon tasks that ignore their cancellation.

    After a failed watch, kopf's other watches wait for a login that never comes, and kopf for them (seen
    with kopf 1.45).
    """
    loop = uvloop.new_event_loop()
    try:
        return loop.run_until_complete(main)
    finally:
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        if left:
            loop.run_until_complete(asyncio.wait(left, timeout=_END_SECONDS))
        loop.set_exception_handler(lambda *_: None)  # abandoned tasks would be reported when garbage-collected
        loop.close()
