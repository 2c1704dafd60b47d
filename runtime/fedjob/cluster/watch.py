"""One watch of the API server."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from typing import Any

from .client import Connection, Query
from .errors import ApiFailure, StreamCut, Unreachable, unreachable

_GRACE_SECONDS = 10
_EXPIRED = "the watch has expired"


async def watch(
    cluster: Connection, path: str, what: str, version: str, seconds: int, query: Query
) -> AsyncIterator[tuple[str, Mapping[str, Any]]]:
    """Yield the type and the object of each change after a resource version, for so many seconds.

    Raises StreamCut if the objects must be read again, Unreachable for a dead connection, and ApiFailure.
    """
    query = [("watch", "true"), *query, ("resourceVersion", version), ("timeoutSeconds", str(seconds))]
    lines = cluster.lines(path, what, query)
    deadline = asyncio.get_running_loop().time() + seconds + _GRACE_SECONDS
    while True:
        try:
            async with asyncio.timeout_at(deadline):
                line = await anext(lines, None)
        except TimeoutError:
            raise Unreachable(unreachable(cluster.server, "timed out")) from None
        except ApiFailure as e:
            if e.status != 410:
                raise
            raise StreamCut(_EXPIRED) from e
        if line is None:
            return
        event = json.loads(line)
        if event["type"] == "ERROR":
            raise StreamCut(_EXPIRED)
        yield event["type"], event["object"]
