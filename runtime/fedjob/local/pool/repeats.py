"""A filter for the runner's messages, as a mistake in a script ends all sites in the same way."""

from __future__ import annotations

import logging

_SHOWN, _WINDOW_SECONDS = 3, 30.0


class Repeats(logging.Filter):
    """Passes the first messages of each kind in a period, and says that it leaves out the others."""

    def __init__(self) -> None:
        super().__init__()
        self._seen: dict[str, tuple[float, int]] = {}  # by format string: when its period began, and the count

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether to show a message."""
        began, count = self._seen.get(record.msg, (0.0, 0))
        if record.created - began > _WINDOW_SECONDS:
            began, count = record.created, 0
        self._seen[record.msg] = began, count + 1
        if count == _SHOWN:
            record.msg, record.args = "more sites have ended like this; the status and their logs have the details", ()
        return count <= _SHOWN
