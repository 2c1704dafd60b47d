"""The sidecar's first process: it keeps one sender running for each tracker, and ends only at SIGTERM.

The kubelet sends that when the server has ended. Senders are processes, as each has its own credentials, proxy and CA
in its environment, and may hang or crash.
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..api.config import inherited
from ..api.limits import TRACKER_DRAIN
from ..errors import ConfigError
from ..telemetry import logs, tracker_condition
from ..telemetry.records import STATUS_FILE, Condition, read_status
from ..telemetry.tracker_condition import CONFIG_MISSING, DELIVERED, INCOMPLETE, PENDING, SENDING, SIDECAR_FAILED
from .config import Destination, SidecarConfig, environment, read

log = logging.getLogger(__name__)

_PERIOD_SECONDS = 0.25
_SERVER_SECONDS = 30.0  # the longest head start of the server
_HANDOVER_SECONDS = 2.0  # drain after a server that has not ended the job: the next one waits for this pod
_LONGEST_PAUSE_SECONDS = 60.0
_BEST_LAST = (PENDING, SENDING, DELIVERED)


@dataclass
class Sender:
    """The process for one tracker. said: its reason and message."""

    config: SidecarConfig
    place: Destination
    report: Path
    said: tuple[str, str] = (PENDING, "")
    process: subprocess.Popen[bytes] | None = None
    _variables: dict[str, str] = field(default_factory=dict)
    _secrets: Sequence[str] = ()
    _next_start: float = 0.0
    _pause_seconds: float = 1.0

    def keep_running(self) -> None:
        """Start the process, also after a crash and with changed credentials."""
        try:
            variables, secrets = environment(self.place)
        except ConfigError as e:
            self.stop()
            self.said, self._variables = (CONFIG_MISSING, str(e)), {}
            return
        if variables != self._variables:
            self.stop()
            self.said, self._variables, self._next_start = (PENDING, ""), variables, 0.0
        self._secrets = secrets
        if self.process is None and time.monotonic() >= self._next_start:
            self._start()
        self.look()

    def look(self) -> None:
        """Update `said`, and notice the end of the process."""
        if self.process is None:
            return
        code, told = self.process.poll(), tracker_condition.read(self.report)
        if told.reason != PENDING:  # a crash stays visible until the next process gets further
            self.said = told.reason, _without(self._secrets, told.message)
        if code:
            how = "was killed, probably for lack of memory" if code == -signal.SIGKILL else f"ended with code {code}"
            self.said = SIDECAR_FAILED, f"its process {how}"
        if code is not None:
            self.stop()
            self._next_start = time.monotonic() + self._pause_seconds
            self._pause_seconds = min(2 * self._pause_seconds, _LONGEST_PAUSE_SECONDS)

    def drain(self) -> None:
        """Tell the process that the run is over. One that has crashed gets a last chance."""
        self._next_start = 0.0
        self.keep_running()
        if self.process and self.process.stdin:
            self.process.stdin.close()

    def stop(self) -> None:
        """Kill the process and what it has started."""
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError), self.process:
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process = None

    def _start(self) -> None:
        self.report.unlink(missing_ok=True)
        arguments = [self.config.server, self.config.run, self.place.type, self.place.project, str(self.report)]
        self.process = subprocess.Popen(
            [sys.executable, "-m", "fedjob.sidecar.sender", *arguments],
            stdin=subprocess.PIPE,
            env=inherited() | self._variables,
            start_new_session=True,
        )


def main(text: str) -> None:
    """Run the sidecar that the operator's JSON describes."""
    logs.as_text(logging.INFO, "%(asctime)s %(levelname)s %(message)s")
    config, stopped = read(text), list[int]()
    former = signal.signal(signal.SIGTERM, lambda number, _: stopped.append(number))
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as cleanup:
        cleanup.callback(signal.signal, signal.SIGTERM, former)
        senders = [Sender(config, place, Path(scratch, place.type)) for place in config.trackers]
        for sender in senders:
            cleanup.callback(sender.stop)
        said = _tell(config.report, senders, None)
        _await_server(Path(config.run, STATUS_FILE), stopped)
        while not stopped:
            for sender in senders:
                sender.keep_running()
            said = _tell(config.report, senders, said)
            _reap_orphans(senders)
            time.sleep(_PERIOD_SECONDS)
        _drain(senders, TRACKER_DRAIN.value if _has_result(Path(config.run, STATUS_FILE)) else _HANDOVER_SECONDS)
        _tell(config.termination, senders, said)


def _await_server(status: Path, stopped: Sequence[int]) -> None:
    """Wait until the server writes its status: until the server runs, a sidecar that runs out of memory holds it up."""

    def changed_at() -> int:
        with contextlib.suppress(OSError):
            return status.stat().st_mtime_ns
        return 0

    before, until = changed_at(), time.monotonic() + _SERVER_SECONDS
    while not stopped and changed_at() == before and time.monotonic() < until:
        time.sleep(_PERIOD_SECONDS)


def _has_result(path: Path) -> bool:
    with contextlib.suppress(OSError, ValueError):
        status = read_status(path)
        return status is not None and status.state in ("Complete", "Failed")
    return False


def _drain(senders: Sequence[Sender], seconds: float) -> None:
    until = time.monotonic() + seconds
    for sender in senders:
        sender.drain()
    while any(sender.process for sender in senders) and time.monotonic() < until:
        time.sleep(_PERIOD_SECONDS)
        for sender in senders:
            sender.look()
    for sender in senders:
        reason, message = sender.said
        if reason != DELIVERED:
            sender.said = (
                INCOMPLETE,
                f"not done {seconds:g} s after the server's end" if reason in _BEST_LAST else message,
            )


def _tell(file: str, senders: Sequence[Sender], before: Condition | None) -> Condition:
    """Write the reason of the tracker that fares worst, and the messages of all, if they have changed."""
    ordered = sorted(senders, key=lambda each: _BEST_LAST.index(each.said[0]) if each.said[0] in _BEST_LAST else -1)
    message = "; ".join(f"{each.place.destination}: {each.said[1]}" for each in ordered if each.said[1])
    now = Condition(tracker_condition.TYPE, ordered[0].said[0], message)
    if now != before:
        log.log(logging.INFO if now.reason in _BEST_LAST else logging.WARNING, "condition %s", now.text)
        tracker_condition.write(Path(file), now.reason, now.message)
    return now


def _without(secrets: Sequence[str], text: str) -> str:
    """Return a tracker's words without credentials: all who may read the job see its conditions."""
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, "***")
    return text


def _reap_orphans(senders: Sequence[Sender]) -> None:
    """Reap the helpers of dead senders, which a container's first process inherits."""
    own = {sender.process.pid for sender in senders if sender.process}
    with contextlib.suppress(ChildProcessError):
        while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and ended.si_pid not in own:
            os.waitpid(ended.si_pid, 0)
