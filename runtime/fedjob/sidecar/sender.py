"""The process that sends a run to one tracker: `python -m fedjob.sidecar.sender CONFIG RUN TYPE PROJECT REPORT`.

It follows the run until its standard input closes, and keeps its condition in the file REPORT.
"""

from __future__ import annotations

import os
import sys
import threading
from pathlib import Path

from ..api.config import read_server
from ..errors import ConfigError
from ..results.trackers.follower import Follower
from ..results.trackers.source import RunFolder
from ..results.trackers.target import Target
from ..telemetry import tracker_condition
from ..telemetry.tracker_condition import DELIVERED, PENDING, SENDING, SIDECAR_FAILED, TRACKER_FAILED

_PERIOD_SECONDS = 0.2


def main(server: str, run: str, kind: str, project: str, report: str) -> None:
    """Send the run, and end when the tracker has all of it or the follower has given up."""
    target, closed = Target(kind, project=project), threading.Event()
    try:
        target.check()
        job = read_server(Path(server)).job
    except ConfigError as e:
        tracker_condition.write(Path(report), SIDECAR_FAILED, str(e))
        return

    def await_the_end() -> None:
        sys.stdin.buffer.read()
        closed.set()

    threading.Thread(target=await_the_end, daemon=True).start()
    follower = Follower(RunFolder(Path(run), lambda: not closed.is_set(), job, job.metadata.name), target)
    follower.start()
    said, running = None, True
    while running:
        follower.join(_PERIOD_SECONDS)
        running, progress = follower.is_alive(), follower.progress
        healthy = DELIVERED if progress.complete else SENDING if progress.where else PENDING
        now = (TRACKER_FAILED, progress.error) if progress.error else (healthy, progress.waiting or progress.where)
        if now != said:
            tracker_condition.write(Path(report), *now)
            said = now


if __name__ == "__main__":
    main(*sys.argv[1:])
    os._exit(0)  # client libraries leave threads and exit handlers that wait for the network
