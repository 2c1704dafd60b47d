"""The lock that a job's threads share, the waits on it, and the deadlines that end those waits."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager

from ...base.failure import RAN_SECONDS
from ...errors import JobFailed
from .clock import Clock, Stopwatch
from .limits import Limits

_SHORTEST_WAIT_SECONDS = 0.001


class Interrupted(Exception):  # noqa: N818
    """The server must stop; the job continues from the state on disk."""


class Monitor:
    """A reentrant lock with a condition, and the clocks of the job's start deadline and active deadline."""

    def __init__(self, limits: Limits, clock: Clock) -> None:
        self.now = clock.now
        self._limits = limits
        self._clock = clock
        self._changed = threading.Condition()
        self._running = Stopwatch(running=True, now=self.now)
        self._starting = Stopwatch(running=True, now=self.now)
        self.awaiting_sites = False
        self._held = False
        self._stopping = False
        self._failure: JobFailed | None = None

    # --------------------------------------------------------------------------------------------- locking and waiting

    def locked(self) -> AbstractContextManager[object, None]:
        """Return a context that holds the lock. The waits below release it meanwhile."""
        return self._changed

    def notify(self) -> None:
        """Wake all waiting threads. The caller holds the lock."""
        self._changed.notify_all()

    def wait(self, seconds: float) -> None:
        """Wait for a change, at most `seconds`. The caller holds the lock.

        Raises Interrupted, or JobFailed after `fail` and at the job's active deadline.
        """
        self.raise_if_failed()
        if self._stopping:
            raise Interrupted
        seconds_left = self._limits.active_seconds - self.running_seconds()
        if seconds_left <= 0:
            seconds = round(self._limits.active_seconds)
            message = f"the job has run for {seconds} s (spec.activeDeadlineSeconds)"
            raise JobFailed("DeadlineExceeded", message, values={RAN_SECONDS: seconds})
        self._clock.wait(self._changed, max(min(seconds, seconds_left), _SHORTEST_WAIT_SECONDS))

    def wait_after_end(self, seconds: float) -> None:
        """Wait for a change, at most `seconds`, when the job's deadlines are over. The caller holds the lock."""
        self._changed.wait(seconds)

    def wait_after_end_until(self, is_done: Callable[[], bool], seconds: float) -> bool:
        """Wait as `wait_after_end` does, until `is_done` holds or the server must stop; return False on a timeout."""
        return self._changed.wait_for(lambda: self._stopping or is_done(), seconds)

    @property
    def stopping(self) -> bool:
        """Whether the server has been told to stop."""
        return self._stopping

    def interrupt(self) -> None:
        """Make the workflow's thread raise Interrupted in its next wait."""
        with self._changed:
            self._stopping = True
            self._changed.notify_all()

    def fail(self, failure: JobFailed) -> None:
        """Make the workflow's thread raise a failure in its next wait. The first failure counts."""
        with self._changed:
            self._failure = self._failure or failure
            self._changed.notify_all()

    def raise_if_failed(self) -> None:
        """Raise the failure that another thread has given to `fail`, if there is one."""
        if self._failure is not None:
            raise self._failure

    # ------------------------------------------------------------------------------------------------------- deadlines

    def running_seconds(self) -> float:
        """Return how long the job has run, over all its server processes."""
        return self._running.seconds

    def add_running_seconds(self, seconds: float) -> None:
        """Add the running time of earlier server processes."""
        self._running.add(seconds)

    def seconds_to_start_deadline(self) -> float:
        """Return how much longer the job may wait for its first sites."""
        return self._limits.start_seconds - self._starting.seconds

    def set_awaiting_sites(self, *, awaiting: bool) -> None:
        """Count the time against the start deadline while the job awaits its sites, else as running time."""
        with self._changed:
            self.awaiting_sites = awaiting
            self._switch_stopwatches()

    def hold(self, *, held: bool) -> None:
        """Stop both deadlines, or resume them."""
        with self._changed:
            self._held = held
            self._switch_stopwatches()
            self._changed.notify_all()

    def _switch_stopwatches(self) -> None:
        self._starting.run(on=self.awaiting_sites and not self._held)
        self._running.run(on=not (self.awaiting_sites or self._held))
