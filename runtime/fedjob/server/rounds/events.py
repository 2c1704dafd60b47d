"""What the machine of the rounds is told, and what it decides.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from ...api.result import Absence, JobResult
from ...model.receipt import Receipt
from .membership import Stream
from .quorum import Wait
from .task import TaskKey, TaskState

# -------------------------------------------------------------------------------------------------------------- events


@dataclass(frozen=True)
class Connect:
    """A process of a site has opened a control stream."""

    site: str
    stream: Stream
    attempt: int


@dataclass(frozen=True)
class Disconnect:
    """A control stream has ended. renews: the process reconnects at once, with a renewed certificate."""

    site: str
    stream: Stream
    renews: bool = False


@dataclass(frozen=True)
class Farewell:
    """A site's script ends. final: it will not be restarted, so the site departs. stream: None if the hub says so."""

    site: str
    why: Absence
    final: bool
    stream: Stream | None


@dataclass(frozen=True)
class Revoke:
    """The hub has revoked these sites, and no others. Unlike a departure, a site cannot undo this by connecting."""

    sites: frozenset[str]


@dataclass(frozen=True)
class Hold:
    """The hub says whether the job waits for sites that it needs. Meanwhile, no site is late or lost."""

    is_held: bool


@dataclass(frozen=True)
class Begin:
    """The workflow or a site sends a task.

    elapsed: running time of its round before this server process, in seconds. facts: for the journal.
    """

    task: TaskState
    elapsed: float = 0.0
    facts: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Ask:
    """A site is about to send a task of its own. The effects are as for `Announce`."""

    site: str
    key: TaskKey
    attempt: int


@dataclass(frozen=True)
class Announce:
    """A site is about to upload a result. The effects have a Receipt if it need not, and Wait if it must retry."""

    site: str
    key: TaskKey
    upload: str
    attempt: int


@dataclass(frozen=True)
class Result:
    """A result has arrived and was validated. refusal: why it does not count. facts: for the journal."""

    site: str
    key: TaskKey
    upload: str = ""
    refusal: Absence | None = None
    facts: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Cancel:
    """The workflow needs no further result of a task."""

    key: TaskKey


@dataclass(frozen=True)
class Lost:
    """Accepted results are gone with an aggregator. Their task opens again, with a new deadline."""

    key: TaskKey
    sites: tuple[str, ...]


Event = (
    Connect | Disconnect | Farewell | Revoke | Hold | Begin | Ask | Announce | Result | Cancel | Lost | JobResult | None
)
"""JobResult: the job has ended. None: time has passed."""


# ------------------------------------------------------------------------------------------------------------- effects


@dataclass(frozen=True)
class Journal:
    """Write an entry to the journal of a round, or to the record of the job if `round` is None."""

    round: int | None
    event: str
    facts: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Tell:
    """Send a site a task, the cancellation of one, the revoked sites, or the job's end.

    why: of the cancellation. counted: number of rounds up to the last one in which a result of this site counted.
    rounds: number of those in which one did.
    """

    stream: Stream
    what: TaskState | Revoke | JobResult
    why: Absence | None = None
    counted: int = 0
    rounds: int = 0


@dataclass(frozen=True)
class Relay:
    """Send the site that has sent a task a result of it.

    site: whose result; "": the task has closed. why: there are too few results.
    """

    stream: Stream
    task: TaskState
    site: str = ""
    why: Absence | None = None


@dataclass(frozen=True)
class Log:
    """Log a line about a site."""

    level: Literal["debug", "info", "warning"]
    site: str
    text: str


Effect = Journal | Tell | Relay | Log | Receipt | Wait
