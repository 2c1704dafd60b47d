"""The server's decision on a result.  PURE"""

from __future__ import annotations

from dataclasses import dataclass

PENDING = "Pending"  # the reason of an accepted receipt under overlap, before the server has decided


@dataclass(frozen=True)
class Receipt:
    """The server's decision on a result. A receipt is true if the result was accepted.

    reason: "", or why the result was refused, e.g. PastRound, NotFinite. With overlap, Pending while the update travels.
    message: details; for an accepted result, what the server left out of it.
    """

    accepted: bool
    reason: str = ""
    message: str = ""

    def __bool__(self) -> bool:
        return self.accepted
