"""The site's Prometheus series: the round, the durations of its phases, and the script's own values."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from typing import override

from ...api.config import SiteConfig
from ...base.text.formatting import round_text
from ...model import values
from ...model.receipt import PENDING, Receipt
from ...telemetry.counters import ClientCounters
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer

log = logging.getLogger("fedjob")


class Metrics(Observer):
    """Keeps the counters of the connection up to date."""

    def __init__(self, config: SiteConfig, counters: ClientCounters) -> None:
        self._site = config.site
        self._counters = counters
        self._exports_values = not config.only_noised  # values without noise are outside ε, also in Prometheus
        self._phase_began = 0.0  # monotonic

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Note the round. It stays until the next task, so that values logged after `send` belong to it."""
        if task is not None:
            self._counters.round = task.key.round

    @override
    def on_download(self, task: wire.Task, seconds: float, *, is_complete: bool) -> None:
        """End the phase `download`."""
        self._counters.phases["download"].add(seconds)
        self._phase_began = time.monotonic()

    @override
    def on_log(self, name: str, value: float) -> None:
        """Export a logged value."""
        if self._exports_values:
            self._counters.logged.take(self._site, {name: value})

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """End the phase `train`, and export the result's metrics."""
        self._end_phase("train")
        metrics = values.scores(result.model.metrics)
        if self._exports_values:
            self._counters.scores.take(self._site, metrics)
        elif result.model.metrics:
            key = result.task.key
            log.info("%s: metrics that stay at the site: %s", round_text(key.round, key.kind), metrics)

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """End the phase `upload`, and count the server's decision."""
        if result is not None:
            self._end_phase("upload")
        if receipt.reason != PENDING:
            self._counters.judged(receipt.accepted, receipt.reason)

    def _end_phase(self, phase: str) -> None:
        now = time.monotonic()
        self._counters.phases[phase].add(now - self._phase_began)
        self._phase_began = now
