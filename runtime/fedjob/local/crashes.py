"""The crashes of a local run, as its user sees them: each traceback once."""

from __future__ import annotations

import logging

from ..api.endings import Exit
from ..base.text.sanitize import lines
from .child import Process

log = logging.getLogger("fedjob.local")


class Crashes:
    """Logs the ends of processes, without what it has logged before."""

    def __init__(self) -> None:
        self._places: set[tuple[str, ...]] = set()
        self._sites: dict[tuple[tuple[str, ...], str], list[str]] = {}  # by place and error

    def tell(self, process: Process, how: Exit, traceback: str, sequel: str, *, is_last: bool) -> None:
        """Log how a process has ended.

        traceback: "" without one. sequel: the rest of the line. is_last: whether the process is not restarted.
        """
        name = process.name
        if not traceback:
            log.warning("%s ended with %s%s", name, how, sequel)
            return
        place = tuple(line for line in traceback.splitlines() if line.lstrip(" |").startswith('File "'))
        earlier = self._sites.setdefault((place, how.error.replace(str(process.directory), "")), [])
        if place not in self._places:
            _log_traceback(f"{name} ended with {how.status}{sequel}", traceback)
        elif not earlier:
            log.warning("%s ended with %s%s", name, how, sequel)
        elif name not in earlier:
            log.warning("%s ended with the same error as %s%s", name, earlier[0], sequel)
        elif is_last:
            log.warning("%s ended with the same error again%s", name, sequel)
        self._places.add(place)
        earlier.append(name)


def _log_traceback(line: str, traceback: str) -> None:
    """Formatters keep a message on one line, and print the stack below it."""
    if log.isEnabledFor(logging.WARNING):
        log.handle(log.makeRecord(log.name, logging.WARNING, "", 0, line, (), None, sinfo=lines(traceback)))
