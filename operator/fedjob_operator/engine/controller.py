"""Interfaces between the reconciler, the controllers and the signer of certificates."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol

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


async def _nothing(_: Key) -> None:
    """The API server deletes what a resource owns in its own namespace."""


async def _as_it_is[S: Snapshot](seen: S) -> S:
    return seen


def _never(_seen: object, _plan: Plan) -> bool:
    return False


async def _whole_plan(_key: Key, _seen: object, plan: Plan) -> tuple[Plan, str]:
    return plan, ""


async def _nothing_more(_key: Key, _seen: object, _plan: Plan) -> None:
    """The plan is all that a reconcile does."""


@dataclass(frozen=True)
class Controller[S: Snapshot]:
    """A kind of resource, as the hooks that a reconcile calls.

    observe: Returns the snapshot of a key, or None if the resource is gone.
    decide: Returns the plan for a snapshot, without I/O.
    gone: Called after a resource was deleted.
    complete: Adds to a snapshot what only a request can find out.
    must_confirm: Returns whether a plan may run only if the API server confirms that the resource has not changed.
    before_acting: Returns the part of a plan that may run now, and why the rest is held back if that may last. It is
        also called for a plan of which only the status is written, to report an error.
    after_acting: Called with that part once it has run without an error.
    """

    observe: Callable[[Key], S | None]
    decide: Callable[[S, datetime, Settings, Trust], Plan]
    gone: Callable[[Key], Awaitable[None]] = _nothing
    complete: Callable[[S], Awaitable[S]] = _as_it_is
    must_confirm: Callable[[S, Plan], bool] = _never
    before_acting: Callable[[Key, S, Plan], Awaitable[tuple[Plan, str]]] = _whole_plan
    after_acting: Callable[[Key, S, Plan], Awaitable[None]] = _nothing_more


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
