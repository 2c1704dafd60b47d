"""The process that tracks a local run: it follows the folder until its stdin closes, then prints its progress."""

from __future__ import annotations

import argparse
import dataclasses
import json
import logging
import os
import sys
import threading
import time
from pathlib import Path
from typing import NoReturn

from ...api.limits import TRACKER_DRAIN_SECONDS
from ...base.text.formatting import cause
from ...telemetry import logs
from .follower import Follower
from .source import RunFolder
from .target import Target

log = logging.getLogger("fedjob.trackers")


def main() -> NoReturn:
    """Follow a run. The last line on stdin may give the seconds that are left for the trackers."""
    parser = argparse.ArgumentParser(prog="python -m fedjob.results.trackers", description=__doc__)
    parser.add_argument("run", type=Path)
    parser.add_argument("targets", type=json.loads, help='such as [["TensorBoard", "FOLDER", ""]]')
    arguments = parser.parse_args()
    logs.as_text(logging.WARNING, "%(asctime)s %(message)s")
    results = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)  # libraries print
    ended = threading.Event()
    folder = RunFolder(arguments.run, lambda: not ended.is_set())
    followers = [Follower(folder, Target(*each)) for each in arguments.targets]
    for follower in followers:
        follower.start()
    threading.Thread(target=_log_errors, args=(followers,), daemon=True).start()
    seconds = float(sys.stdin.read().strip() or TRACKER_DRAIN_SECONDS.value)
    until = time.monotonic() + seconds
    ended.set()
    for follower in followers:
        follower.join(max(until - time.monotonic(), 0))
    try:
        results.write(json.dumps([dataclasses.asdict(follower.progress) for follower in followers]))
        results.flush()
    finally:
        os._exit(0)  # a library's exit handler would wait for its tracker


def _log_errors(followers: list[Follower]) -> NoReturn:
    told = dict.fromkeys(followers, "")
    while True:
        for follower, before in told.items():
            if cause(error := follower.progress.waiting or follower.progress.error) != before:
                told[follower] = cause(error)
                log.warning("%s: %s", follower.target.title, error or "writing again")
        time.sleep(0.5)


if __name__ == "__main__":
    main()
