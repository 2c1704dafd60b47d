"""The server's decision on a result.  PURE"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Receipt:
    """The server's decision on a result. A receipt is true if the result was accepted.

    reason: "", or why the result was refused, e.g. PastRound, NotFinite.
    message: details; for an accepted result, what the server left out of it.
    """

    accepted: bool
    reason: str = ""
    message: str = ""

    def __bool__(self) -> bool:
        return self.accepted
