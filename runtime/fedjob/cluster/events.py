"""What an operation reports while it runs. Operations never print: they pass events to the current listener."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any


@dataclass(frozen=True)
class Notice:
    """A message for people. Its wording may change in any release.

    is_outcome: it states what the operation has done, as opposed to a warning or a step on the way.
    """

    text: str
    is_outcome: bool = False


@dataclass(frozen=True)
class Transfer:
    """The progress of an upload or a download.

    total_bytes: 0 while it is unknown. has_ended: this is the transfer's last event, whether or not it has succeeded.
    """

    name: str
    done_bytes: int
    total_bytes: int
    has_ended: bool = False


@dataclass(frozen=True)
class SiteStatus:
    """A site in a job. reason, message: why it does not train, such as "NeedsApproval"; "" if there is no problem."""

    state: str
    reason: str
    message: str


@dataclass(frozen=True)
class JobStatus:
    """A job at one moment, as `fedjob status` shows it.

    state: such as "Pending", "Training", "Suspended", "Complete" or "Failed". has_ended: it is complete or has failed.
    metrics: the newest global metrics, rounded to six digits. sites: by name.
    problems: what blocks the job, or why it has failed. resource: the whole FederatedJob, as JSON.
    missing_sites: those that the result of a complete job lacks, in some or all rounds.
    """

    name: str
    state: str
    has_ended: bool
    completed_rounds: int
    total_rounds: int
    metrics: Mapping[str, float]
    sites: Mapping[str, SiteStatus]
    problems: tuple[str, ...]
    warnings: tuple[str, ...]
    resource: Mapping[str, Any] = field(repr=False, compare=False)
    missing_sites: tuple[str, ...] = ()


Event = Notice | Transfer | JobStatus
Listener = Callable[[Event], None]

# Tasks and worker threads inherit it, so concurrent operations do not see each other's events.
_listener: ContextVar[Listener | None] = ContextVar("listener", default=None)


@contextmanager
def listening(listener: Listener) -> Iterator[None]:
    """Pass the events of the block to a listener."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


def publish(event: Event) -> None:
    """Pass an event to the listener, if there is one."""
    if (listener := _listener.get()) is not None:
        listener(event)


def announce(text: str) -> None:
    """Report what an operation has done."""
    publish(Notice(text, is_outcome=True))


def notify(text: str) -> None:
    """Report a warning, or a step of an operation."""
    publish(Notice(text))


@contextmanager
def transferring(name: str, size: int = 0) -> Iterator[Callable[[int, int], None]]:
    """Report a transfer. Yields a function that takes the bytes done and the total."""
    latest = Transfer(name, 0, size)

    def update(done_bytes: int, total_bytes: int) -> None:
        nonlocal latest
        latest = Transfer(name, done_bytes, total_bytes)
        publish(latest)

    publish(latest)
    try:
        yield update
    finally:
        publish(replace(latest, has_ended=True))
