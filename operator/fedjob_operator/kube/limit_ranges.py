"""Look-up of the LimitRange behind a refusal, which the API server's message does not name."""

from __future__ import annotations

import logging

from fedjob.api import refusal

from .. import names
from .cluster import ApiError, Cluster

log = logging.getLogger(__name__)


async def named(cluster: Cluster, namespace: str, words: str) -> str:
    """Return a refusal with the name of its LimitRange, if it has one and the operator may list them."""
    if not refusal.may_be_of_limit_range(words):
        return words
    try:
        return refusal.with_limit_ranges(words, await cluster.objects(names.LIMIT_RANGE, namespace))
    except ApiError as e:  # the refusal is reported all the same
        log.debug("cannot list LimitRanges", extra={"error": str(e)})
        return words
