"""A replica of the operator as a process, with the operator's permissions, that a test can kill at any moment.

Replicas are forked from a process that has already imported the operator, so that a test can afford
hundreds of them.
"""

from __future__ import annotations

import contextlib
import ctypes
import multiprocessing
import os
import signal
import sys
import threading
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass, field
from multiprocessing.process import BaseProcess
from pathlib import Path

from harness.patience import SCALE

# A replica exits if it cannot renew its lease, as on a busy machine, and here no kubelet restarts it.
LONG_LEASE = "--lease-seconds=60"

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(["__main__", "fedjob_operator.__main__"])
_DIE_WITH_PARENT = 1  # PR_SET_PDEATHSIG


@dataclass
class Operator:
    """A replica. log: its log file. metrics, reports: its ports."""

    process: BaseProcess
    log: Path
    metrics: int
    reports: int

    @property
    def alive(self) -> bool:
        """Whether the process runs."""
        return self.process.is_alive()

    @property
    def pid(self) -> int:
        """The PID of the process."""
        return int(self.process.pid or 0)

    def kill(self) -> None:
        """Send SIGKILL, like a lost node."""
        self.process.kill()
        self.process.join(10 * SCALE)

    def stop(self) -> int:
        """Send SIGTERM. Return the exit code."""
        self.process.terminate()
        self.process.join(30 * SCALE)
        return -1 if self.process.exitcode is None else self.process.exitcode

    def end(self) -> None:
        """Kill it if it still runs. If it has failed, print the end of its log for the test's report."""
        if self.alive:
            self.kill()
        elif (self.process.exitcode or 0) > 0:
            print(f"{self.log.name}, exit code {self.process.exitcode}:\n{self.log.read_text()[-2000:]}")  # noqa: T201

    def scrape(self) -> str:
        """Return its metrics, "" while it does not respond."""
        with (
            contextlib.suppress(OSError),
            urllib.request.urlopen(f"http://127.0.0.1:{self.metrics}/metrics", timeout=10 * SCALE) as a,
        ):
            return str(a.read().decode())
        return ""


def begin(
    arguments: list[str], kubeconfig: Path, log: Path, metrics: int, reports: int, source: Path | None = None
) -> Operator:
    """Start a replica with these arguments. source: the folder of another version to run."""
    ports = ["--metrics-port", str(metrics), "--reports-port", str(reports), "--enrolment-port", "0"]
    log.touch()
    whole = [*ports, *arguments, "--kubeconfig", str(kubeconfig)]
    process = _FORKS.Process(target=_be, args=(whole, str(log), source), daemon=True)
    process.start()
    return Operator(process, log, metrics, reports)


def _be(arguments: list[str], log: str, source: Path | None) -> None:
    ctypes.CDLL(None).prctl(_DIE_WITH_PARENT, signal.SIGKILL)
    out = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.dup2(out, 1)
    os.dup2(out, 2)
    if source is not None:
        os.environ["PYTHONPATH"] = f"{source / 'operator'}:{source / 'runtime'}"
        os.execv(sys.executable, [sys.executable, "-m", "fedjob_operator", *arguments])
    from fedjob_operator.__main__ import main

    sys.exit(main(arguments))


@dataclass
class Kept:
    """A replica that is restarted whenever it exits, as by a kubelet. lives: all processes so far."""

    start: Callable[[], Operator]
    lives: list[Operator] = field(default_factory=list)
    _over: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        """Keep it running until `stop`."""
        while not self._over.is_set():
            self.lives.append(self.start())
            while self.now.alive and not self._over.wait(0.1):
                pass
            self._over.wait(1.0)  # a kubelet's first back-off is longer

    @property
    def now(self) -> Operator:
        """The current process."""
        return self.lives[-1]

    @property
    def leads(self) -> bool:
        """Whether the current process is the leader."""
        return bool(self.lives) and "fedjob_operator_leader 1.0" in self.now.scrape()

    def stop(self) -> None:
        """Stop restarting. The current process keeps running."""
        self._over.set()
