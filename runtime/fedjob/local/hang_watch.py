"""Detection of a server that hangs, as in an endless loop of a custom workflow."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from pathlib import Path

from ..server.state.journal import FILE as JOURNAL_FILE

HUNG_SECONDS = 86_400.0


@dataclass
class HangWatch:
    """Follows the journals of the open rounds, to which a server that waits for its sites writes every few seconds."""

    _sizes: tuple[tuple[str, int], ...] = ()
    _changed_at: float | None = None

    def count_silent_seconds(self, state: Path, now: float) -> float:
        """Return for how long the journals have not changed. now: monotonic, so that a sleeping laptop does not count."""
        sizes = self._sizes
        with contextlib.suppress(OSError):  # the server has just deleted a round
            sizes = tuple((str(path), path.stat().st_size) for path in sorted(state.glob(f"round-*/{JOURNAL_FILE}")))
        if sizes != self._sizes or self._changed_at is None:
            self._sizes, self._changed_at = sizes, now
        return now - self._changed_at
