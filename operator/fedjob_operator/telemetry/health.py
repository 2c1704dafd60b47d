"""The operator's HTTP port.

/metrics, /healthz (fails if a restart may help), /readyz (on standby, or a leader that works), and /leaderz (leader, and
all is listed). A failed probe responds with the reason.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest

from fedjob.api import limits

from .. import connections
from ..rate import Rate
from .metrics import Metrics

_BEAT_SECONDS = 0.5
_MAX_LAG_SECONDS = 30.0


@dataclass
class Health:
    """Handlers of the probes. clock: monotonic seconds.

    problems: each returns what needs a restart, or "". why_not_ready: returns what keeps the replica from working, or "".
    """

    metrics: Metrics
    clock: Callable[[], float]
    problems: list[Callable[[], str]] = field(default_factory=list)
    ready: bool = False
    serving: Callable[[], bool] = lambda: True  # whether the other ports are open
    why_not_ready: Callable[[], str] = lambda: ""
    leading: Callable[[], bool] = lambda: False
    before_scrape: Callable[[], None] = lambda: None
    _lag: float = 0.0
    _scrapes: Rate = field(default_factory=lambda: Rate(limits.SCRAPES.value, 4 * limits.SCRAPES.value))

    async def serve(self, port: int, address: str | None = None) -> int:
        """Listen, by default on every address. Return the port."""
        application = web.Application()
        application.router.add_get("/metrics", self._metrics)
        application.router.add_get("/healthz", self._healthz)
        application.router.add_get("/readyz", self._readyz)
        application.router.add_get("/leaderz", self._leaderz)
        return await connections.serve(application, address, port, limits.OPEN_CONNECTIONS.value)

    async def beat(self) -> None:
        """Measure the lag of the event loop, until cancelled."""
        while True:
            due = self.clock() + _BEAT_SECONDS
            await asyncio.sleep(_BEAT_SECONDS)
            self._lag = max(self.clock() - due, 0.0)
            self.metrics.loop_lag.observe(self._lag)

    async def _metrics(self, _: web.Request) -> web.Response:
        await self._scrapes.wait()
        self.before_scrape()
        return web.Response(body=generate_latest(self.metrics.registry), headers={"Content-Type": CONTENT_TYPE_LATEST})

    async def _healthz(self, _: web.Request) -> web.Response:
        found = [text for problem in self.problems if (text := problem())]
        if self._lag > _MAX_LAG_SECONDS:
            found.append(f"the event loop lags by {self._lag:.0f} s")
        return web.Response(status=500 if found else 200, text="; ".join(found) or "ok")

    async def _leaderz(self, _: web.Request) -> web.Response:
        leading = self.leading()
        return web.Response(status=200 if leading else 503, text="leading" if leading else "on standby")

    async def _readyz(self, _: web.Request) -> web.Response:
        why = self.why_not_ready() if self.ready and self.serving() else "starting"
        return web.Response(status=503 if why else 200, text=why or "ok")
