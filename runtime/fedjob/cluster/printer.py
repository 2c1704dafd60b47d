"""The listener that prints events, for the command line and by default for `connect`."""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime

from ..base.progress import bar
from ..base.terminal import say
from ..base.text.formatting import bytes_text
from .events import Event, JobStatus, Notice, Transfer

_LINE_SECONDS = 15.0  # between two lines on a transfer, where no bar can be drawn


class Printer:
    """Prints notices, the progress of transfers, and a line for each change of a job."""

    def __init__(self) -> None:
        self._shown: JobStatus | None = None
        self._bar = ExitStack()
        self._update_bar: Callable[[int, int], None] | None = None
        self._line_due = math.inf

    def __call__(self, event: Event) -> None:
        """Print an event."""
        if isinstance(event, Notice):
            say(event.text, err=not event.is_outcome)
        elif isinstance(event, Transfer):
            self._print_transfer(event)
        else:
            self._print_changes(event)

    def _print_transfer(self, transfer: Transfer) -> None:
        if self._update_bar is None:
            self._update_bar = self._bar.enter_context(bar(transfer.name, transfer.total_bytes))
        if transfer.has_ended:
            self._bar.close()
            self._update_bar = None
            self._line_due = math.inf
        elif transfer.done_bytes:
            self._update_bar(transfer.done_bytes, transfer.total_bytes)
            self._print_line_if_due(transfer)

    def _print_line_if_due(self, transfer: Transfer) -> None:
        now = time.monotonic()
        self._line_due = min(self._line_due, now + _LINE_SECONDS)
        if now >= self._line_due and not sys.stderr.isatty():
            say(f"{transfer.name}: {bytes_text(transfer.done_bytes)} of {bytes_text(transfer.total_bytes)}", err=True)
            self._line_due = math.inf

    def _print_changes(self, status: JobStatus) -> None:
        from .status.views import lines  # loads rich

        before = self._shown.resource if self._shown and self._shown.name == status.name else None
        for text in lines(before, status.resource):
            say(f"{datetime.now(UTC).astimezone():%H:%M:%S}  {text}")
        self._shown = status
