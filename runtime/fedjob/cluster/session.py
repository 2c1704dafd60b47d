"""One operation on a cluster: connect, run, and turn the API server's responses into public errors."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from .access.access_review import explain
from .access.rights import Right
from .blocking import Call
from .client import Connection, Where, connected
from .errors import ApiFailure, classify
from .events import Listener
from .printer import Printer


async def perform[Result](
    where: Where, work: Callable[[Connection], Awaitable[Result]], needs: Sequence[Right]
) -> Result:
    """Return the result of `work`. Raises ClusterError.

    needs: all permissions of the operation. After a denial, the error names each of them that the user lacks.
    """
    async with connected(where) as cluster:
        try:
            return await work(cluster)
        except ApiFailure as e:
            raise classify(e)(await explain(cluster, e, needs)) from None


@dataclass(frozen=True)
class Session:
    """The cluster of the Python API. Each call opens its own connection, so there is nothing to close or to expire."""

    where: Where
    progress: Listener | bool

    def within(self, namespace: str) -> Session:
        """Return the session for another namespace."""
        return replace(self, where=replace(self.where, namespace=namespace))

    def create_listener(self) -> Listener:
        """Return the listener for one call."""
        if callable(self.progress):
            return self.progress
        return Printer() if self.progress else lambda _: None

    def start[Result](self, work: Callable[[Connection], Awaitable[Result]], needs: Sequence[Right]) -> Call[Result]:
        """Return the call of an operation, which starts when it is entered."""
        return Call(partial(perform, self.where, work, needs), self.create_listener())

    def run[Result](self, work: Callable[[Connection], Awaitable[Result]], needs: Sequence[Right] = ()) -> Result:
        """Run an operation to its end, and return its result."""
        with self.start(work, needs) as call:
            return call.finish()
