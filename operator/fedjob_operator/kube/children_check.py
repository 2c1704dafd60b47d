"""Polls of the objects that a job owns but that the operator has no permission to watch, such as its claim."""

from __future__ import annotations

import asyncio
import itertools
import logging

from .. import names
from .cache import children
from .cluster import ApiError
from .relist import Relist

log = logging.getLogger(__name__)

_CLAIMS_SECONDS = 5.0
_CLAIMS_PER_POLL = 200
_ALL_EVERY = 6  # polls of the claims


async def poll_for_ever(relist: Relist) -> None:
    """List the claims of unfinished jobs every 5 s; every 30 s all claims, and all children of unfinished jobs.

    For every 200 claims, these intervals grow by as much again, so that the load on the API server stays the same.
    """
    kinds = children(relist.access.settings.controllers)
    for number in itertools.count(1):
        claims = relist.store.sizes().get(names.VOLUME_CLAIM.name, 0)
        await asyncio.sleep(_CLAIMS_SECONDS * (1 + claims // _CLAIMS_PER_POLL))
        everything, busy = number % _ALL_EVERY == 0, relist.store.busy_namespaces()
        try:
            for kind in kinds:
                if kind is names.VOLUME_CLAIM:
                    await relist.take(kind, relist.store.namespaces_of(kind.name) | busy if everything else busy)
                elif everything:
                    await relist.take(kind, busy)
        except ApiError as e:
            log.warning("cannot list the objects of jobs; retrying", extra={"error": str(e)})
