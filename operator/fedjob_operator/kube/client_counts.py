"""Reads rounds and bytes from the metrics port of running clients, which cannot reach the API server."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

import aiohttp
from yarl import URL

from fedjob.api.limits import PROGRESS_PODS, PROGRESS_SECONDS
from fedjob.telemetry.site_record import RECORD_BYTES, SiteRecord, of_scrape

from .. import names
from ..resources.keys import Key
from .cache import Store

log = logging.getLogger(__name__)
_TIMEOUT = aiohttp.ClientTimeout(total=3.0)


async def read_for_ever(store: Store, reconcile: Callable[[Key], None]) -> None:
    """Keep `store.scraped` up to date, and queue the SiteJobs whose counts have changed."""

    async def update(session: aiohttp.ClientSession, uid: str, address: str, keys: tuple[Key, ...]) -> None:
        if (found := await read(session, address)) and found != store.scraped.get(uid):
            store.scraped[uid] = found
            for key in keys:
                reconcile(key)

    while True:
        await asyncio.sleep(PROGRESS_SECONDS.value)
        pods = store.running_clients()
        store.scraped = {uid: store.scraped[uid] for uid, _, _ in pods if uid in store.scraped}
        jar = aiohttp.DummyCookieJar()
        async with (
            aiohttp.ClientSession(cookie_jar=jar, auto_decompress=False) as session,
            asyncio.TaskGroup() as group,
        ):
            for pod in pods:
                group.create_task(update(session, *pod))
                await asyncio.sleep(1 / PROGRESS_PODS.value)


async def read(session: aiohttp.ClientSession, address: str, port: int = names.METRICS_PORT) -> SiteRecord | None:
    """Return the counts of the client at a pod's address; None if it has none. A script may answer in its place."""
    url, text = URL.build(scheme="http", host=address, port=port, path="/metrics"), b""
    plain = {"Accept-Encoding": "identity"}
    try:
        async with session.get(url, headers=plain, allow_redirects=False, timeout=_TIMEOUT) as response:
            while len(text) < RECORD_BYTES and (more := await response.content.read(RECORD_BYTES - len(text))):
                text += more
    except Exception as e:  # noqa: BLE001 - no answer of a pod may end the operator
        log.debug("cannot read the counts of a client", extra={"error": str(e)})
        return None
    return of_scrape(text.decode(errors="replace"))
