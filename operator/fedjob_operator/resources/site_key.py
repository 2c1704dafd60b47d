"""What decisions know of a site key.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

INVALID: Final = "SiteKeyInvalid"
REFUSED: Final = "SiteKeyRefused"


@dataclass(frozen=True)
class SiteKey:
    """The fingerprints of a site key and of its successor, or why there is none. problem: INVALID or REFUSED."""

    fingerprint: str = ""
    next_fingerprint: str = ""
    problem: str = ""
    message: str = ""
