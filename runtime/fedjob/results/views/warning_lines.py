"""The warnings of a local run as lines for its user, each once.  PURE"""

from __future__ import annotations

from ...base.text.formatting import plural, warning_text
from ...telemetry.records import JobWarning, Status

_GATHER_SECONDS = 2.0  # for further sites to give the same warning


class WarningLines:
    """Follows the statuses of a run."""

    def __init__(self) -> None:
        self._since: dict[tuple[str, str], float] = {}
        self._named: dict[tuple[str, str], set[str]] = {}  # printed warnings, with the sites in their lines

    def due(self, status: Status, now: float) -> list[str]:
        """Return the lines to print now. now: seconds of any clock."""
        lines = []
        for warning in status.warnings:
            waited = now - self._since.setdefault(_key(warning), now) >= _GATHER_SECONDS
            if _key(warning) not in self._named and (waited or len(warning.sites) in (0, len(status.sites))):
                lines.append(self._line(warning))
        return lines

    def last(self, status: Status) -> list[str]:
        """Return the remaining lines, at the end of the run."""
        lines = []
        for warning in status.warnings:
            if _key(warning) not in self._named:
                lines.append(self._line(warning))
            elif later := sorted(set(warning.sites) - self._named[_key(warning)]):
                lines.append(warning_text(warning.reason, "as above", later))
        if status.warnings_left_out:
            lines.append(f"{plural(status.warnings_left_out, 'more warning')} in logs/server.log")
        return lines

    def _line(self, warning: JobWarning) -> str:
        self._named[_key(warning)] = set(warning.sites)
        return warning_text(warning.reason, warning.message, warning.sites)


def _key(warning: JobWarning) -> tuple[str, str]:
    return warning.reason, warning.message
