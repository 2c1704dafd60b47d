"""`spec.tracking` in a local run: a process beside the job, which the job never waits for."""

from __future__ import annotations

import dataclasses
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Self

from ...api import FederatedJob
from ...api.limits import TRACKER_DRAIN_SECONDS
from ...base.text.formatting import plural
from ...errors import ConfigError
from ...telemetry.records import STATUS_FILE
from .follower import Progress
from .target import Target, targets_of

_LOG = Path("logs", "tracking.log")
_EXIT_SECONDS = 3  # beyond the drain, for the process to report
_INTERRUPTED_SECONDS, _QUIET_SECONDS = 5, 3


class Companion:
    """The trackers of a local run. Nothing that they do raises an error. say: prints a line."""

    def __init__(self, job: FederatedJob, run: Path, say: Callable[[str], object]) -> None:
        self._job, self._run, self._say, self._shown = job, run, say, Path(os.path.relpath(run))
        self._catch_up = f"catch up with: fedjob track {shlex.quote(str(self._shown))}"
        self.interrupted = False  # by the user, who then waits less
        self._targets: list[Target] = []
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start tracking. Call it once the run holds its folder."""
        for target in targets_of(self._job, self._shown):
            try:
                target.check()
                self._targets.append(target)
            except ConfigError as e:
                self._say(f"not tracking in {target.title}: {e}; then {self._catch_up}")
        self._process = _start(self._run, self._targets)

    def __enter__(self) -> Self:
        """Return the companion, not yet started."""
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait a short while for the trackers, and say what they have."""
        seconds = _INTERRUPTED_SECONDS if self.interrupted or kind is KeyboardInterrupt else TRACKER_DRAIN_SECONDS.value
        results = _drain(self._process, seconds, self._say) if self._process else []
        stopped = Progress(error=f"tracking was stopped (log: {self._shown / _LOG})")
        for index, target in enumerate(self._targets if (self._run / STATUS_FILE).exists() else ()):
            progress = results[index] if results else stopped
            self._say(summary(target, progress) + ("" if progress.complete else f"; {self._catch_up}"))


def summary(target: Target, progress: Progress) -> str:
    """Return what a tracker has, and where to look or what went wrong."""
    if not progress.complete:
        written = f" after {plural(progress.values, 'value')}" if progress.values else ""
        return f"{target.title}: incomplete{written}: {progress.waiting or progress.error or 'not finished in time'}"
    new = "" if progress.added >= progress.values else f", {progress.added:,} of them new"
    note = f" ({progress.note})" if progress.note else ""
    return f"{target.title}: {plural(progress.values, 'value')}{new}{note}: {progress.where}"


def _start(run: Path, targets: list[Target]) -> subprocess.Popen[bytes] | None:
    if not targets:
        return None
    listed = json.dumps([dataclasses.astuple(target) for target in targets])
    try:
        (run / _LOG).parent.mkdir(exist_ok=True)
        with (run / _LOG).open("ab") as log:
            return subprocess.Popen(
                # -P: no mlflow.py of the user's
                [sys.executable, "-P", "-m", "fedjob.results.trackers", str(run), listed],
                stdin=subprocess.PIPE,  # closes also if this process is killed
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,  # Ctrl-C is for the job
            )
    except OSError:
        return None


def _drain(process: subprocess.Popen[bytes], seconds: int, say: Callable[[str], object]) -> list[Progress]:
    try:
        try:
            said, _ = process.communicate(str(seconds).encode(), _QUIET_SECONDS)
        except subprocess.TimeoutExpired:
            say(f"waiting up to {seconds - _QUIET_SECONDS} s for the trackers; Ctrl-C skips this")
            said, _ = process.communicate(timeout=seconds - _QUIET_SECONDS + _EXIT_SECONDS)
        return [Progress(**each) for each in json.loads(said)]
    except subprocess.TimeoutExpired, KeyboardInterrupt, ValueError:
        return []
    finally:
        process.kill()
        process.wait()
