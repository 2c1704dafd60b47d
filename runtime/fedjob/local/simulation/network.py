"""The sites' threads and the virtual clock of a simulation."""

from __future__ import annotations

import math
import random
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from greenlet import getcurrent, greenlet

from ...errors import TransportError
from ...server.rounds.clock import Clock
from ...transport.wire.peer import Find
from . import torch_state
from .faults import Faults, Killed

if TYPE_CHECKING:
    from .site import Site


@dataclass(eq=False)
class _Thread:
    """What runs at a site, while it waits. until: when it runs in any case."""

    run: greenlet
    ready: Callable[[], bool]
    until: float = math.inf
    in_backward: bool = False


class Network(Clock):
    """All sites, and their time. While the server waits, one of the sites runs until it has to wait itself."""

    def __init__(self, faults: Faults) -> None:
        self._faults, self._order = faults, random.Random(faults.seed)
        self._server, self._killed = getcurrent(), False
        self._waiting: list[_Thread] = []
        self.closed = False
        self._now = 0.0
        self.steps = 0
        self.sites: dict[str, Site] = {}
        self._crashes = sorted(faults.crashes)

    def now(self) -> float:
        """See `Clock.now`."""
        return self._now

    def step(self) -> None:
        """Count a step of the server. Raises Killed if it is to be killed before it."""
        number, self.steps = self.steps, self.steps + 1
        if number in self._faults.kill_before:
            raise Killed

    def start(self, work: Callable[[], None], after: float = 0.0) -> greenlet:
        """Start a thread of a site, after some seconds."""
        self._waiting.append(_Thread(run := greenlet(work, self._server), lambda: False, self._now + after))
        return run

    def stop(self, runs: Sequence[greenlet]) -> None:
        """End threads."""
        self._waiting = [thread for thread in self._waiting if thread.run not in runs]
        for run in runs:
            with self._resuming(run):
                run.throw()

    def reach(self, site: str) -> Find:
        """Return how a site serves files. Raises TransportError if it cannot be reached."""
        if site in self._faults.unreachable or (find := self.sites[site].find) is None:
            raise TransportError("connection refused")
        return find

    def wait(self, _: threading.Condition, seconds: float) -> None:
        """See `Clock.wait`. The sites run in a seeded order."""
        if self._crashes and self._crashes[0] < self.steps:
            crash = self._faults.crashes[self._crashes.pop(0)]
            self.sites[crash.site].crash(crash)
            return
        ready = [thread for thread in self._waiting if thread.ready() or thread.until <= self._now]
        if not ready:
            self._now = min([self._now + seconds, *(thread.until for thread in self._waiting)])
            return
        # Autograd takes a second backward pass in a thread for a nested one, so the first has to end before it.
        in_backward = next((thread for thread in ready if thread.in_backward), None)
        chosen = in_backward or self._choose(ready)
        self._waiting.remove(chosen)
        with self._resuming(chosen.run):
            chosen.run.switch()
        if self._killed:
            self._killed = False
            raise Killed

    def _choose[T](self, ready: Sequence[T]) -> T:
        """Return the thread that runs next. The first has waited longest."""
        return self._order.choice(ready)

    def _resuming(self, run: greenlet) -> AbstractContextManager[None]:  # noqa: ARG002
        """Return the context in which a site's thread runs."""
        return torch_state.set_aside()

    def pause(self, ready: Callable[[], bool], until: float = math.inf) -> None:
        """Let others run until `ready` is true. A site calls this."""
        in_backward = torch_state.is_in_backward() and not any(thread.in_backward for thread in self._waiting)
        self._waiting.append(_Thread(getcurrent(), ready, until, in_backward))
        with torch_state.set_aside():
            self._server.switch()
        torch_state.keep_backward_in_thread()

    def work(self, site: str) -> None:
        """Let the time pass that a site needs for a task."""
        if site in self._faults.slow:
            self.pause(lambda: False, self._now + self._faults.slow[site])
        else:
            self._now += 1.0

    def server_died(self) -> None:
        """End the server, and pause the site that was talking to it until the next one has started."""
        self._killed = True
        self.pause(lambda: True)

    def drain(self, end: Callable[[], None]) -> None:
        """End the job without further faults, and let the scripts run to their ends."""
        self._faults, self._crashes = Faults(), []
        end()
        while any(thread.ready() or thread.until < math.inf for thread in self._waiting):
            self.wait(threading.Condition(), math.inf)

    def close(self) -> None:
        """End all threads of the sites."""
        self.closed = True
        self.stop([thread.run for thread in self._waiting])
