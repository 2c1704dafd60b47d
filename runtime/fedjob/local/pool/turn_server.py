"""The runner's side of turns: a thread that serves the named pipes which `client.turn` describes."""

from __future__ import annotations

import os
import select
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from ...client.process.turn import ASKS, REQUESTS
from ..machine import Activity
from .turns import Turns

_CHECK_SECONDS = 0.25
# A site that only sleeps loses its turn. The first sites get longer, as they are measured when their turn ends.
_SLEEP_SECONDS, _FIRST_SLEEP_SECONDS = 0.25, 10.0


class TurnServer:
    """Gives turns to the sites of a run. start: called, in any thread, with each site whose turn it is to start."""

    def __init__(self, folder: Path, sites: Iterable[str], at_once: int, start: Callable[[str], None]) -> None:
        folder.mkdir()
        for name in (REQUESTS, *sites):
            os.mkfifo(folder / name)
        self._folder, self._start = folder, start
        self._turns = Turns(at_once)
        self._changed = threading.Condition()
        self._activity: dict[str, Activity] = {}  # of sites that run
        self._patience = _FIRST_SLEEP_SECONDS
        self._closed = False
        self.model_bytes: dict[str, int] = {}  # of the initial model, by each site that has waited for a task
        self._requests = os.open(folder / REQUESTS, os.O_RDWR)  # with a writer, it never reads as ended
        self._thread = threading.Thread(target=self._serve, name="turns", daemon=True)
        self._thread.start()

    def ask_to_start(self, site: str) -> None:
        """Queue the start of a site."""
        with self._changed:
            self._turns.ask(site, to_start=True)
            self._grant()

    def started(self, site: str, pid: int) -> None:
        """Record the process of a site."""
        with self._changed:
            self._activity[site] = Activity(pid)

    def ended(self, site: str) -> None:
        """Record that a site has no process."""
        with self._changed:
            self._activity.pop(site, None)
            self._turns.leave(site)
            self._grant()

    def await_idle(self, site: str, seconds: float) -> None:
        """Wait until a site that has been started waits for a task, sleeps or has ended; at most `seconds`."""
        with self._changed:
            self._changed.wait_for(lambda: site not in self._turns.holders, seconds)
            self._turns.holders.discard(site)  # the next site starts in any case

    def list_queued(self) -> frozenset[str]:
        """See `Turns.queued`."""
        with self._changed:
            return self._turns.queued

    def admit_tasks(self) -> None:
        """Give turns to tasks from now on."""
        with self._changed:
            self._patience = _SLEEP_SECONDS
            self._turns.admit_tasks()
            self._grant()

    def close(self) -> None:
        """End the thread."""
        self._closed = True
        os.write(self._requests, b"\n")
        self._thread.join()
        os.close(self._requests)

    def _serve(self) -> None:
        rest, checked = b"", time.monotonic()
        while not self._closed:
            if select.select([self._requests], [], [], _CHECK_SECONDS)[0]:
                *lines, rest = (rest + os.read(self._requests, 1 << 16)).split(b"\n")
                with self._changed:
                    for line in filter(None, lines):
                        self._take(*line.decode().split())
                    self._grant()
            if time.monotonic() - checked >= _CHECK_SECONDS:
                checked = time.monotonic()
                self._pass_over_sleepers()

    def _take(self, site: str, verb: str, model_bytes: str) -> None:
        self.model_bytes.setdefault(site, int(model_bytes))
        if verb == ASKS:
            self._turns.ask(site)
        else:
            self._turns.leave(site)

    def _pass_over_sleepers(self) -> None:
        """End the turns of sites that use no core: they may hang, or wait for a site that has no turn."""
        with self._changed:
            if self._turns.is_contended or self._patience == _FIRST_SLEEP_SECONDS:
                for site in self._turns.holders & self._activity.keys():
                    if self._activity[site].idle_seconds() >= self._patience:
                        self._turns.leave(site)
                self._grant()

    def _grant(self) -> None:
        while granted := self._turns.grant():
            for site, to_start in granted:
                if to_start:
                    self._start(site)
                elif not self._wake(site):
                    self._turns.leave(site)
        self._changed.notify_all()

    def _wake(self, site: str) -> bool:
        """Tell a site that it has its turn; False if it no longer listens."""
        try:
            with os.fdopen(os.open(self._folder / site, os.O_WRONLY | os.O_NONBLOCK), "wb", buffering=0) as pipe:
                pipe.write(b".")
        except OSError:
            return False
        if site in self._activity:
            self._activity[site].reset()
        return True
