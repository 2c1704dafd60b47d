"""An asynchronous operation as a blocking call, also where an event loop is running, as in a notebook."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from typing import Self

from .events import Event, Listener, listening


class Call[Result]:
    """Runs an operation in a thread of its own, and hands its events to the calling thread.

    Leaving the block early, as after Ctrl-C, cancels the operation and waits until it has deleted its temporary pod.
    """

    def __init__(self, operation: Callable[[], Awaitable[Result]], listener: Listener) -> None:
        self._operation = operation
        self._listener = listener
        self._events: queue.SimpleQueue[Event | None] = queue.SimpleQueue()
        self._task: Future[asyncio.Future[Result]] = Future()
        self._thread = threading.Thread(target=self._run, name="fedjob.cluster", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if sys.is_finalizing():  # the thread no longer runs
            return
        task = self._task.result()
        with contextlib.suppress(RuntimeError):  # its loop has ended
            task.get_loop().call_soon_threadsafe(task.cancel)
        self._thread.join()
        while kind is KeyboardInterrupt and not self._events.empty():  # they say how to continue
            if (event := self._events.get()) is not None:
                self._listener(event)

    def events(self) -> Iterator[Event]:
        """Yield the operation's events, then raise its error, if any."""
        while (event := self._events.get()) is not None:
            yield event
        self._task.result().result()

    def finish(self) -> Result:
        """Pass all events to the listener, and return the operation's result."""
        for event in self.events():
            self._listener(event)
        return self._task.result().result()

    def _run(self) -> None:
        try:
            with listening(self._events.put):
                asyncio.run(self._supervise())
        except OSError as e:  # no file descriptors for a loop
            self._task.set_exception(e)
        finally:
            self._events.put(None)

    async def _supervise(self) -> None:
        task = asyncio.ensure_future(self._operation())
        self._task.set_result(task)
        await asyncio.gather(task, return_exceptions=True)
