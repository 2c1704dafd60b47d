"""The open calls of a gRPC server, and the peers that may have none. Only its event loop uses them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

import grpc
import grpc.aio

REVOKED = "the hub has revoked this certificate's access to the job"


class OpenCalls:
    """Open calls by peer, which is the URI SAN of a certificate. revoked: peers whose calls are refused."""

    def __init__(self) -> None:
        self.revoked: frozenset[str] = frozenset()
        self._calls: dict[str | None, dict[Any, asyncio.Task[Any]]] = {}  # each with its handler, by context
        self._for_chunks: set[Any] = set()
        self._aborting: set[asyncio.Task[None]] = set()

    def count(self, peer: str | None, *, chunk: bool = False) -> int:
        """Return the number of a peer's open calls for single chunks, or of its other ones."""
        return sum((context in self._for_chunks) == chunk for context in self._calls.get(peer, ()))

    @contextlib.contextmanager
    def opened(self, peer: str | None, context: Any, *, chunk: bool = False) -> Iterator[None]:
        """Register the call that the current task handles."""
        handler = asyncio.current_task()
        assert handler is not None
        self._calls.setdefault(peer, {})[context] = handler
        if chunk:
            self._for_chunks.add(context)
        try:
            yield
        finally:
            self._for_chunks.discard(context)
            del self._calls[peer][context]
            if not self._calls[peer]:
                del self._calls[peer]

    def revoke(self, peers: Iterable[str]) -> None:
        """Replace the revoked peers, and end the calls of new ones, even those that wait for the peer."""
        before, self.revoked = self.revoked, frozenset(peers)
        for peer in self.revoked - before:
            for context, handler in self._calls.get(peer, {}).items():
                self.end(context, handler, grpc.StatusCode.PERMISSION_DENIED, REVOKED)

    def end(self, context: Any, handler: asyncio.Task[Any], code: grpc.StatusCode, why: str) -> None:
        """End a call from outside its handler, and tell the peer why."""
        handler.cancel()  # gRPC sends no status for that, and leaves the stream open
        self._aborting.add(aborting := asyncio.create_task(_abort(context, code, why)))
        aborting.add_done_callback(self._aborting.discard)


async def _abort(context: Any, code: grpc.StatusCode, why: str) -> None:
    with contextlib.suppress(grpc.aio.BaseError):  # raised after success too
        await context.abort(code, why)
