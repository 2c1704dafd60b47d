"""The warning `StateNotRestored`: a process has started without the state that its site kept."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from typing_extensions import override

from ...api.config import SiteConfig
from ...tensors.safetensors import Encoder
from ..messages import Result
from ..observer import Observer, Received, Warn
from ..outbound import kept_state


class LostStateCheck(Observer):
    """Looks at the kept state at the first task, and warns once the script turns out to keep any."""

    def __init__(self, config: SiteConfig, warn: Warn) -> None:
        self._config = config
        self._warn = warn
        self._doubt: str | None = None  # None before the first task; "" if the state is as expected

    @override
    def on_receive(self, received: Received) -> None:
        """Compare the state on disk with the rounds that the server has counted."""
        if self._doubt is None:
            is_late = self._config.traits.is_asynchronous
            self._doubt = kept_state.doubt(self._config.work, received.task.counted, late=is_late)
            self._warn_if_kept(received.model.keep)

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Warn if the script keeps state that it should have got back."""
        self._warn_if_kept(result.model.keep)

    def _warn_if_kept(self, keep: Any) -> None:
        if keep is not None and self._doubt:
            self._warn("StateNotRestored", self._doubt)
