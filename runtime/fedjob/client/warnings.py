"""Warnings and defects of a site's process. Ranks without a connection leave theirs in the work folder, for rank 0."""

from __future__ import annotations

import contextlib
import logging
import os
import threading
import uuid
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, override

from google.protobuf.message import DecodeError

from ..api.config import SiteConfig
from ..api.defects import MOST_NAMES, Defect, find_unaccepted
from ..api.limits import SITE_WARNINGS
from ..base.files import atomic_write
from ..telemetry.warnings import Text, bounded, checked
from ..transport.wire import wire_pb2 as wire
from ..transport.wire.decode import read_message
from .observer import Observer

if TYPE_CHECKING:
    from .messages import Result

log = logging.getLogger("fedjob")
_REMEMBERED = 1000  # warnings; further ones are logged each time


class SiteWarnings(Observer):
    """Logs each warning once and passes it on. tell: sends an event to the server; None on other ranks than 0."""

    def __init__(self, config: SiteConfig, tell: Callable[[wire.Upward], None] | None) -> None:
        self._config = config
        self._tell = tell
        self._folder = config.work / "warnings"
        self._prefix = f"attempt-{config.attempt}-"  # a defect of an earlier attempt may have been corrected
        self._has_defect = False
        self._process = os.getpid()  # a fork, such as a data loader's worker, has no connection either
        self._lock = threading.Lock()
        self._logged: set[Text] = set()
        self._passed: set[Text] = set()

    def add(self, reason: str, message: str, *, leaves: bool) -> None:
        """Log a warning; pass it on if it leaves. Raises ValueError if the reason is not one CamelCase word."""
        text = checked(reason, message)
        with self._lock:
            if text in self._logged:
                return
            if len(self._logged) < _REMEMBERED:
                self._logged.add(text)
        log.warning("%s: %s", reason, message)
        if leaves:
            self._pass(text)

    def report_defect(self, defect: Defect) -> None:
        """Log the first defect that the job does not accept, and pass it on. The server then fails the job."""
        unaccepted = find_unaccepted(self._config.accept, replace(defect, site=self._config.site))
        if unaccepted is None or self._has_defect:
            return
        self._has_defect = True
        reason, message = checked(defect.reason, defect.message)
        log.error("%s: %s", reason, message)
        names = unaccepted.names if len(unaccepted.names) <= MOST_NAMES else ()
        self._send(wire.Log(defect=wire.SiteDefect(reason=reason, message=message, names=names)))

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Pass on what the other ranks have left since the last task."""
        self.collect()

    @override
    def on_encode(self, result: Result) -> None:
        """Pass on a defect of another rank before the result leaves."""
        self.collect()

    def collect(self) -> None:
        """Send the warnings and defects of the other processes, if this one has the connection."""
        for path in (
            sorted(self._folder.glob(f"{self._prefix}*")) if self._tell and self._process == os.getpid() else ()
        ):
            with contextlib.suppress(OSError, ValueError, DecodeError):  # the rank has logged it
                left = read_message(wire.Log, path.read_bytes())
                for warning in left.warnings:
                    self._pass(checked(warning.reason, warning.message))
                if left.HasField("defect"):
                    self._send(wire.Log(defect=left.defect))
                path.unlink()

    def _pass(self, text: Text) -> None:
        with self._lock:
            if text in self._passed:
                return
            text = bounded(text, len(self._passed), SITE_WARNINGS.value)
            if text in self._passed:
                return
            self._passed.add(text)
        self._send(wire.Log(warnings=[wire.SiteWarning(reason=text[0], message=text[1])]))

    def _send(self, report: wire.Log) -> None:
        if self._tell is not None and self._process == os.getpid():
            self._tell(wire.Upward(log=report))
            return
        with contextlib.suppress(OSError):
            self._folder.mkdir(parents=True, exist_ok=True)
            atomic_write(self._folder / f"{self._prefix}{uuid.uuid4().hex}", report.SerializeToString(), durable=False)
