"""How a job ended, and why a site takes no part: each a reason, a message, and data for programs.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from ..base.failure import Failure, Values


@dataclass(frozen=True)
class JobResult:
    """How a job ended.

    state and reason: as in the job's status. message: a sentence, if there is more to say.
    values: the numbers in the message that a program needs.
    """

    state: Literal["Complete", "Failed"]
    reason: str
    message: str = ""
    values: Values = field(default_factory=dict, hash=False)

    def __post_init__(self) -> None:
        """Escape what is not UTF-8 in a path as Python writes it; it could not be sent to sites otherwise."""
        object.__setattr__(self, "message", self.message.encode(errors="backslashreplace").decode())

    @property
    def complete(self) -> bool:
        """Whether the job completed."""
        return self.state == "Complete"

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}" if self.message else self.reason


@dataclass(frozen=True)
class Absence:
    """Why a round has no result of a site.

    reason: a CamelCase word that tools may rely on. message: for people.
    cause: the failure that the message quotes. With Declined it is the site's own word, with PeerLost its departure.
    is_skip: the script has chosen to sit out the task. A site also declines one because something has failed.
    """

    reason: str
    message: str
    cause: Failure | None = field(default=None, compare=False)
    is_skip: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"
