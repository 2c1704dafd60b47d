"""The state of a site's audit log, for its condition and its metrics.  PURE"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class AuditHealth:
    """The state of the operator's log in a namespace.

    segments: the number of its ConfigMaps. not_stored, not_archived: why writing or archiving fails, "" if it works.
    """

    segments: int
    not_stored: str = ""
    not_archived: str = ""
