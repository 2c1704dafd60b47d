"""CPU seconds and proportional memory (PSS) of all descendants, sampled at the same cost however many they are.

PSS divides each page among the processes that share it, so its sum counts forks and shared memory once. Reading it
walks a process's page tables. Therefore memory is sampled as often as a fixed share of a core allows.

`disk_peak` samples the disk space of a server in a similar way.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from processes import descendants
from usage import cpu_seconds

SHARE_OF_A_CORE = 0.03
_NOT_THE_SERVERS = ("sites", "aggregators")  # in the state folder of a local run
_CPU_PERIOD_SECONDS, _LOOK_PERIOD_SECONDS = 0.2, 1.0


@dataclass
class Footprint:
    """What the processes have used. role_of: returns the role of a process from its name and command line.

    before: CPU seconds that running processes have used already, which do not count.
    peak: bytes by role, of the sample with the largest sum. cost_seconds: CPU time of the sampling.
    sample_now: set it to have memory sampled ahead of its time.
    """

    role_of: Callable[[str], str]
    before: dict[int, float]
    roles: dict[int, str] = field(default_factory=dict)
    seconds: dict[int, float] = field(default_factory=dict)
    peak: Counter[str] = field(default_factory=Counter)
    samples: int = 0
    cost_seconds: float = 0.0
    sample_now: threading.Event = field(default_factory=threading.Event)

    def cpu(self) -> dict[str, float]:
        """Return the CPU seconds of each role, largest first."""
        found: Counter[str] = Counter()
        for pid, seconds in self.seconds.items():
            found[self.roles[pid]] += seconds
        return dict(found.most_common())

    def watch(self, stop: threading.Event) -> None:
        """Sample until `stop`."""
        began, looked, running = time.monotonic(), 0.0, set[int]()
        while not stop.wait(_CPU_PERIOD_SECONDS):
            if time.monotonic() - looked >= _LOOK_PERIOD_SECONDS:
                looked, running = time.monotonic(), self._look()
            for pid in running:
                with contextlib.suppress(OSError):  # the process has exited
                    self.seconds[pid] = max(cpu_seconds([pid]) - self.before.get(pid, 0.0), self.seconds.get(pid, 0.0))
            if self.sample_now.is_set() or time.thread_time() <= SHARE_OF_A_CORE * (time.monotonic() - began):
                self.sample_now.clear()
                self._sample_memory(running)
        self.cost_seconds = time.thread_time()

    def _look(self) -> set[int]:
        found = descendants()
        for pid in found:
            with contextlib.suppress(OSError):
                name, command = (Path(f"/proc/{pid}/{file}").read_bytes() for file in ("comm", "cmdline"))
                if command:  # a zombie has none
                    self.roles[pid] = self.role_of((name + command.replace(b"\0", b" ")).decode(errors="replace"))
        return found & self.roles.keys()

    def _sample_memory(self, pids: set[int]) -> None:
        now: Counter[str] = Counter()
        for pid in pids:
            with contextlib.suppress(OSError, IndexError):  # the process has exited
                now[self.roles[pid]] += (
                    int(Path(f"/proc/{pid}/smaps_rollup").read_bytes().split(b"\nPss:")[1].split()[0]) << 10
                )
        self.peak, self.samples = max(self.peak, now, key=Counter.total), self.samples + 1


@contextlib.contextmanager
def sampled(role_of: Callable[[str], str]) -> Iterator[Footprint]:
    """Sample all descendants during the block."""
    footprint, stop = Footprint(role_of, {pid: cpu_seconds([pid]) for pid in descendants()}), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        watch = pool.submit(footprint.watch, stop)
        try:
            yield footprint
        finally:
            stop.set()
        watch.result()


@contextlib.contextmanager
def disk_peak(run: Path, period_seconds: float) -> Iterator[Counter[str]]:
    """Sample the server's files in a run folder during the block. Yields bytes by file, of the largest sample."""
    peak, stop = Counter[str](), threading.Event()

    def watch() -> None:
        while not stop.wait(period_seconds):
            # A look takes time, and may see a file and its successor. Only what two looks find existed at once.
            first, second = _server_files(run.resolve()), _server_files(run.resolve())
            now = Counter(
                {name: min(size, second[inode][1]) for inode, (name, size) in first.items() if inode in second}
            )
            if now.total() > peak.total():
                peak.clear()
                peak.update(now)

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield peak
        finally:
            stop.set()
        watching.result()


def _server_files(run: Path) -> dict[int, tuple[str, int]]:
    """Return a name and the allocated bytes by inode, including deleted files that a descendant has open."""
    paths = [Path(folder, name) for folder, _, names in os.walk(run / "state") for name in names]
    paths += run.glob("*.safetensors*")
    for pid in descendants():
        with contextlib.suppress(OSError):  # the process has exited
            paths += Path(f"/proc/{pid}/fd").iterdir()
    found: dict[int, tuple[str, int]] = {}
    for path in paths:
        with contextlib.suppress(OSError, ValueError):  # it is gone, or elsewhere
            name, facts = (path.readlink() if path.is_symlink() else path).relative_to(run), path.stat()
            if len(name.parts) < 2 or (name.parts[0] == "state" and name.parts[1] not in _NOT_THE_SERVERS):
                found.setdefault(facts.st_ino, (str(name), facts.st_blocks * 512))
    return found
