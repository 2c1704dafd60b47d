"""Interfaces between the reconciler, the controllers and the signer of certificates."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Generic, Protocol, TypeVar

from ..resources.keys import Key
from ..resources.observed import Certificate, Child, Raw
from ..resources.plan import Issue, Plan
from ..resources.trust import Trust
from ..settings import Settings


class Snapshot(Protocol):
    """A resource with everything that its controller looks at."""

    @property
    def raw(self) -> Raw:
        """The resource itself."""

    @property
    def children(self) -> tuple[Child, ...]:
        """The objects that it owns."""

    @property
    def certificate(self) -> Certificate | None:
        """The certificate that was issued for it."""


S = TypeVar("S", bound=Snapshot)


async def _nothing(_: Key) -> None:
    """The API server deletes what a resource owns in its own namespace."""


async def _as_it_is(seen: S) -> S:
    return seen


@dataclass(frozen=True)
class Controller(Generic[S]):
    """A kind of resource.

    observe: returns the snapshot of a key, None if the resource is gone. decide: pure. gone: called after a resource was deleted.
    complete: adds to a snapshot what only a request can tell.
    """

    observe: Callable[[Key], S | None]
    decide: Callable[[S, datetime, Settings, Trust], Plan]
    gone: Callable[[Key], Awaitable[None]] = _nothing
    complete: Callable[[S], Awaitable[S]] = _as_it_is


Controllers = dict[str, Controller[Any]]


class Signer(Protocol):
    """Signs the certificates of jobs and sites. It never sees their keys."""

    @property
    def trust(self) -> Trust:
        """What decisions know of the CA."""

    async def sign(self, issue: Issue, request: bytes) -> tuple[bytes, bytes]:
        """Return a planned certificate for the key of a request, and the trust bundle, both in PEM.

        Raises NotSigned, for example if the hub has not assigned the certificate's job to its site.
        """
