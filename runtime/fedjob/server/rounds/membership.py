"""Members: what the server knows of each site, connected or not.  PURE"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from ...api.result import Absence
from ...base.failure import Failure
from ...base.text.absences import explain, root_cause
from ...telemetry.records import SiteRound, SiteState
from .stopwatch import Stopwatch

JOB_OVER = Absence("JobOver", "the job is over")  # why a site departed that stayed to the end
REVOKED = Absence("Revoked", "the hub has revoked the site's access to this job")
Stream = object  # a control stream, which is only compared here
_SETTLED = ("Answered", "Declined", "Refused")  # until its next task, connected or not
_RETURN_SECONDS = 30.0  # after an outage, for the others once the first site has reconnected
_MOVE_SECONDS = 10.0  # a control stream that moves is up again at once, or not at all


@dataclass
class Member:
    """One site. Times are the caller's monotonic seconds."""

    name: str
    stream: Stream | None = None  # the open control stream; None: not connected
    # Its process reconnects with a renewed certificate. Without these two, every renewal would be logged as a lost site,
    # and the site would be shown as waiting while it trains.
    moving: bool = False
    state_before: SiteState | None = None  # it was disconnected
    gone_since: float = 0.0
    lines: int = 0  # control streams opened by its processes, or by its supervisor
    rounds: set[int] = field(default_factory=set)  # to which it has contributed an update
    counted: int = 0  # number of rounds up to the last of these
    left: Absence | None = None  # why it departed
    said: Absence | None = None  # the last farewell of its script since the current task
    told: bool = False  # whether it knows that the job is over
    state: SiteState = "Absent"
    why: Absence | None = None  # what explains its state
    done_bytes: int = 0
    total_bytes: int = 0
    examples: float = 0.0
    metrics: Mapping[str, float] = field(default_factory=dict)
    asked_at: float = 0.0
    fetched_at: float = 0.0
    sending_at: float = 0.0
    progress_at: float = -math.inf  # when it last moved bytes of a task or a result, or logged a value
    bytes_down: int = 0
    bytes_up: int = 0
    bytes_saved: int = 0  # by lossless deltas, in both directions
    bytes_sent: int = 0  # since this server process began
    stopwatch: Stopwatch = field(default_factory=Stopwatch)

    @property
    def revoked(self) -> bool:
        """Whether the hub has revoked it."""
        return self.left is REVOKED  # not an equal reason in a site's own farewell

    @property
    def message(self) -> str:
        """What explains its state, for people."""
        return str(self.why) if self.why else ""

    @property
    def has_dropped_out(self) -> bool:
        """Whether it has departed before the job's end."""
        return self.left is not None and self.left.reason != JOB_OVER.reason

    def connect(self, stream: Stream) -> None:
        """Record that a process of this site has connected."""
        self.stream = stream
        self.left = None
        self.why = None
        self.lines += 1
        self.stopwatch = Stopwatch()
        if self.moving and self.state == "Lost" and self.state_before is not None:
            self.state = self.state_before
        elif self.state in ("Absent", "Lost", "Left"):
            self.state = "Waiting"

    def leave(self, why: Absence) -> None:
        """Record that the site has departed."""
        self.left = self.said = self.why = why
        self.stream, self.state = None, "Left"

    def readmit(self, now: float) -> None:
        """Record that the hub has undone its revocation."""
        self.left = self.said = self.why = None
        self.state, self.gone_since = "Absent", now

    def disconnect(self, now: float) -> None:
        """Record that its control stream has ended."""
        self.stream, self.gone_since = None, now
        if self.state not in (*_SETTLED, "Left"):
            self.state_before, self.state = self.state, "Left" if self.told else "Lost"

    def shown(self, now: float) -> SiteState:
        """Return the state for status.json: while the site reconnects with a renewed certificate, its state before."""
        moves = self.state == "Lost" and self.moving and now - self.gone_since < _MOVE_SECONDS
        return self.state_before if moves and self.state_before is not None else self.state

    def has_hung_up(self, long_gone: float) -> bool:
        """Return whether it has disconnected and either knows of the job's end or has been gone since `long_gone`."""
        return self.stream is None and bool(self.told or self.left or self.gone_since < long_gone)

    def ask(self, now: float) -> None:
        """Record that the site has been assigned a task."""
        self.stopwatch.note_task(now)
        if self.state in _SETTLED:  # that was its previous task
            away: SiteState = "Lost" if self.lines else "Absent"  # its result may have come from the journal
            self.state_before, self.state = "Waiting", "Left" if self.left else away
        elif self.moving:
            return  # it has the task already
        self.asked_at = self.fetched_at = now
        self.sending_at = 0.0
        self.done_bytes = self.total_bytes = 0
        self.why = None
        if self.stream:
            self.state = "Waiting"

    def fetch(self, now: float, done: int, total: int) -> None:
        """Record that it has downloaded `done` of `total` bytes of the task."""
        self.done_bytes, self.total_bytes, self.fetched_at = done, total, now
        self.progress_at = now
        self.state = "Downloading" if done < total else "Training"

    def upload(self, now: float, done: int, total: int) -> None:
        """Record that `done` of `total` bytes of its result have arrived."""
        self.sending_at = self.sending_at or now
        self.progress_at = now
        self.done_bytes, self.total_bytes, self.state = done, total, "Uploading"

    def count(self, number: int) -> None:
        """Record that it has contributed an update to a round."""
        self.rounds.add(number)
        self.counted = max(self.counted, number + 1)

    def discount(self, number: int, why: Absence) -> None:
        """Record that its update of a round does not count after all."""
        self.uncount(number)
        self.settle("Refused", why)

    def uncount(self, number: int) -> None:
        """Forget its result of a round, so that it continues from the state that it kept before."""
        self.rounds.discard(number)
        self.counted = max(self.rounds, default=-1) + 1
        self.settle("Waiting" if self.stream else "Left" if self.left else "Lost", self.why)

    def settle(self, state: SiteState, why: Absence | None = None) -> None:
        """Record how its part in the round ended."""
        self.done_bytes = self.total_bytes = 0
        if not self.revoked:
            self.state = state
            self.why = why

    def round_record(self, now: float) -> SiteRound:
        """Return the history record of its part in the round."""
        sending = self.sending_at or now
        return SiteRound(
            examples=self.examples,
            metrics=dict(self.metrics),
            bytes_down=self.bytes_down,
            bytes_up=self.bytes_up,
            bytes_saved=self.bytes_saved,
            seconds_down=round(self.fetched_at - self.asked_at, 4),
            seconds_train=round(max(sending - self.fetched_at, 0.0), 4),
            seconds_up=round(max(now - sending, 0.0), 4),
        )


def reset_lost_timers(sites: Collection[Member], now: float, lost_seconds: float) -> None:
    """Restart all lost timers if no site is connected: that is an outage, and no site's fault.

    Call this when a site connects. Otherwise the first one to return after a long outage would close the round alone,
    as the others count as lost.
    """
    if all(site.stream is None for site in sites):
        for site in sites:
            site.gone_since = max(site.gone_since, now - max(lost_seconds - _RETURN_SECONDS, 0.0))


def lost_for(departure: Absence) -> Absence:
    """Return why a task has no result of a site that has departed."""
    return Absence("PeerLost", str(departure), Failure(departure.reason, departure.message))


def unheard(what: str, said: Absence | None) -> str:
    """Return why a result is missing: the script's last farewell, which mostly is the cause, then `what`."""
    return f"{explain(root_cause(said))} ({what})" if said else what


def silence(site: Member) -> str:
    """Return why a connected site has no result when its round closes."""
    what = "no result when the round closed"
    if site.state == "Training" and site.total_bytes and not site.said:  # a task without parts has no bytes
        return f"{what}: the script has received the model but not called fedjob.send() since"
    return unheard(what, site.said)


def absences(sites: Iterable[Member], now: float, lost_seconds: float) -> tuple[dict[str, Absence], dict[str, Absence]]:
    """Sort disconnected sites into departed ones, and lost ones that may return. Each: site -> why."""
    left, lost = dict[str, Absence](), dict[str, Absence]()
    for site in sites:
        if site.left:
            left[site.name] = lost_for(site.left)
        elif now - site.gone_since >= lost_seconds:
            why = unheard(f"not connected for {lost_seconds:.0f} s", site.said)
            lost[site.name] = Absence("PeerLost", why)
    return left, lost
