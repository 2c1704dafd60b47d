"""The warning `GpuUnusable`: a pod has a GPU that PyTorch cannot use."""

from __future__ import annotations

import sys
from typing import override

from ...transport.wire import wire_pb2 as wire
from ..observer import Observer, Warn
from ..process.gpu_check import unusable


class GpuCheck(Observer):
    """Checks once, at the first task after the script has imported PyTorch. vendor: of the pod's GPU."""

    def __init__(self, vendor: str, warn: Warn) -> None:
        self._vendor = vendor
        self._warn = warn
        self._is_checked = False

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Warn if PyTorch cannot use the GPU."""
        torch = sys.modules.get("torch")
        is_imported = hasattr(torch, "cuda") and hasattr(torch, "version")
        if self._is_checked or not is_imported:
            return
        self._is_checked = True
        if message := unusable(self._vendor, torch):
            self._warn("GpuUnusable", message)
