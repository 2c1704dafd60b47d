"""The PersistentVolumeClaim of a job's server, as observed.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim. volume: name of its PersistentVolume, "" until it is bound.

    leaving: it is deleted as soon as no pod refers to it. lost: its PersistentVolume no longer exists.
    """

    name: str
    volume: str = ""
    leaving: bool = False
    lost: bool = False

    @property
    def mountable(self) -> bool:
        """Whether a new pod can mount it."""
        return not (self.leaving or self.lost)


def read_claim(raw: Mapping[str, Any]) -> Claim:
    """Parse a PersistentVolumeClaim."""
    return Claim(
        name=raw["metadata"]["name"],
        volume=(raw.get("spec") or {}).get("volumeName") or "",
        leaving="deletionTimestamp" in raw["metadata"],
        lost=(raw.get("status") or {}).get("phase") == "Lost",
    )
