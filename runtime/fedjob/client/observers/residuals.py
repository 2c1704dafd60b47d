"""Cleanup after a job that exchanges Int8Diff."""

from __future__ import annotations

from typing import override

from ...api.config import SiteConfig
from ...transport.wire import wire_pb2 as wire
from ..observer import Observer
from ..outbound import quantization


class ResidualCleanup(Observer):
    """Frees the space of the residuals, each of which has the size of the model."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Delete the residuals when the job is complete."""
        if task is None:
            quantization.conclude(self._config)
