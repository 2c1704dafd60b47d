"""Warnings of a site's process. Ranks without a connection leave theirs in the site's work folder, for rank 0."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import threading
import uuid
from collections.abc import Callable
from pathlib import Path

from typing_extensions import override

from ..api.limits import SITE_WARNINGS
from ..base.files import atomic_write
from ..telemetry.warnings import Text, bounded, checked
from ..transport.wire import wire_pb2 as wire
from .observer import Observer

log = logging.getLogger("fedjob")
_REMEMBERED = 1000  # warnings; further ones are logged each time


class SiteWarnings(Observer):
    """Logs each warning once and passes it on. tell: sends an event to the server; None on other ranks than 0."""

    def __init__(self, work: Path, tell: Callable[[wire.Upward], None] | None) -> None:
        self._folder, self._tell = work / "warnings", tell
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

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Pass on what the other ranks have left since the last task."""
        self.collect()

    def collect(self) -> None:
        """Send the warnings of the other processes, if this one has the connection."""
        for path in sorted(self._folder.glob("[!.]*")) if self._tell and self._process == os.getpid() else ():
            with contextlib.suppress(OSError, ValueError, TypeError):  # the rank has logged it
                self._pass(checked(*json.loads(path.read_bytes())))
                path.unlink()

    def _pass(self, text: Text) -> None:
        with self._lock:
            if text in self._passed:
                return
            text = bounded(text, len(self._passed), SITE_WARNINGS.value)
            if text in self._passed:
                return
            self._passed.add(text)
        if self._tell is not None and self._process == os.getpid():
            self._tell(wire.Upward(log=wire.Log(warnings=[wire.SiteWarning(reason=text[0], message=text[1])])))
            return
        with contextlib.suppress(OSError):
            self._folder.mkdir(parents=True, exist_ok=True)
            atomic_write(self._folder / uuid.uuid4().hex, json.dumps(text).encode(), durable=False)
