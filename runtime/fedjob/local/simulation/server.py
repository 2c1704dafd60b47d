"""A server that a simulation can kill."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from ...server.rounds.coordinator import Coordinator
from ...server.state import checkpoint
from .faults import Killed
from .network import Network


class MortalCoordinator(Coordinator):
    """The coordinator of a server that may be killed before any of its steps."""

    def __init__(self, network: Network, *args: Any, **kwargs: Any) -> None:
        self._network = network
        super().__init__(*args, clock=network, before_effect=self._step, **kwargs)

    def _step(self) -> None:
        try:
            self._network.step()
        except Killed:
            self.interrupt()  # it does nothing more
            raise

    def close(self) -> None:
        """Close its files, as the end of a process does."""
        self.warnings.save()
        self._folders.close()
        self.uploads.close_outside(())


class NoSync(checkpoint.BackgroundSync):
    """Syncs nothing: a simulation has one thread and no power cuts."""

    def __init__(self, folder: Path, also: Iterable[Path] = (), recycled: Path | None = None) -> None:
        pass

    def saved(self) -> None:
        """See `BackgroundSync.saved`."""

    def wait(self) -> None:
        """See `BackgroundSync.wait`."""

    def remove_skipped(self) -> None:
        """See `BackgroundSync.remove_skipped`."""

    def close(self, seconds: float) -> None:
        """See `BackgroundSync.close`."""
