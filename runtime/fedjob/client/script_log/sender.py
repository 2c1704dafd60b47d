"""Sends the newest lines of a script to its server, once a second, on a connection of its own."""

from __future__ import annotations

import contextlib
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from ...api.config import ScriptLogSettings, SiteConfig, proxy_url, read_site, script_log, values_of
from ...api.limits import SCRIPT_LOG_BURST, SCRIPT_LOG_LINE
from ...base.files import atomic_write, make_folder, remove_temporary
from ...errors import AuditUnwritable, IdentityError, TransportError
from ...telemetry.script_log import Allowance, newest
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.channel import Channel
from ...transport.wire.status import PermissionDenied
from ...trust.security import certificates
from ..outbound.gate import LogGate
from .lines import Lines
from .masks import Masks

_PERIOD_SECONDS = 1.0
_RETRY_SECONDS = 5.0
_REFUSED_SECONDS = 300.0  # a revoked site may be admitted again
_SILENT_SECONDS = 60.0  # after which dropped lines are reported without any line
_RESERVE_BYTES = SCRIPT_LOG_BURST.value // 4  # for the traceback after a flood
_Batch = tuple[wire.ScriptLog, list[float]]  # with the monotonic time of each line


def send(lines: Lines, ended: threading.Event, stopped: threading.Event) -> None:
    """Send lines until the script has `ended`, or at once stop when it is `stopped`. Raises ConfigError, IdentityError."""
    config = read_site()
    if (settings := script_log()) is None:
        return
    key = certificates.read(config.tls).key_pem.decode()
    batches = _Batches(lines, Masks([*values_of(settings.secrets), proxy_url(), key]), config, settings)
    gate, unsent, pause = LogGate(_Link(config).send, config), list[_Batch](), 0.0
    while True:
        last, pause = ended.wait(pause), _PERIOD_SECONDS
        if last or not unsent:
            unsent += batches.next(last=last)
        try:
            while unsent and not stopped.is_set():
                batch, times = unsent[0]
                for line, at in zip(batch.lines, times, strict=True):
                    line.age_seconds = time.monotonic() - at
                gate.send(batch)
                del unsent[0]
            gate.flush()
        except PermissionDenied:
            pause = _REFUSED_SECONDS
        except TransportError, IdentityError, AuditUnwritable:  # the script's client reports these
            pause = _RETRY_SECONDS
        if last or stopped.is_set():
            break
    gate.flush(last=True)
    if stopped.is_set():
        with contextlib.suppress(TransportError, IdentityError):
            gate.send(wire.ScriptLog(node=settings.node, last=True, stopped=True))


class _Batches:
    """Makes batches within the pod's part of the site's allowance. Its folder keeps what earlier processes used."""

    def __init__(self, lines: Lines, masks: Masks, config: SiteConfig, settings: ScriptLogSettings) -> None:
        self._lines, self._masks, self._node = lines, masks, settings.node
        self._file = config.work / f"script-log-{settings.node}.bytes"
        self._made_at, self._process, self._number = time.monotonic(), uuid.uuid4().hex[:16], 0
        self._allowance = Allowance(SCRIPT_LOG_BURST.value, self._made_at, _used(self._file), settings.nodes)

    def next(self, *, last: bool) -> Iterator[_Batch]:
        """Yield a batch, if there is anything to tell. Lines wait while there is no room for a long one."""
        now = time.monotonic()
        room = self._allowance.room(now) - (0 if last else _RESERVE_BYTES)
        if room < SCRIPT_LOG_LINE.value and not last and now < self._made_at + _SILENT_SECONDS:
            return
        raw, dropped = self._lines.take(now, last=last)
        kept, cost, left_out = newest(raw, lambda line: self._masks.text(line.data, whole=line.whole), room)
        if kept or dropped or left_out or last or not self._number:
            self._made_at, self._number = now, self._number + 1
            if cost:
                self._allowance.spend(cost)
                with contextlib.suppress(OSError):  # the server counts too
                    make_folder(self._file.parent)
                    atomic_write(self._file, b"%d" % self._allowance.used, durable=False)
            batch = wire.ScriptLog(process=self._process, number=self._number, node=self._node, last=last)
            batch.dropped = dropped + left_out
            batch.lines.extend(wire.ScriptLine(text=text) for _, text in kept)
            yield batch, [line.at for line, _ in kept]


def _used(file: Path) -> int:
    with contextlib.suppress(OSError, ValueError):
        remove_temporary(file)
        return max(int(file.read_bytes()), 0)
    return 0


class _Link:
    """A channel to the server with the site's current certificate."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self._open: tuple[certificates.Credentials, Channel] | None = None

    def send(self, batch: wire.ScriptLog) -> None:
        """Return once the server has a batch. Raises TransportError and IdentityError."""
        held = certificates.read(self._config.tls)
        if self._open is not None and self._open[0] != held:
            self._close()
        self._open = self._open or (held, Channel(self._config.address, self._config.server_name, held, proxy_url()))
        try:
            for _ in self._open[1].attend(iter([wire.Upward(script_log=batch)])):
                pass
        except TransportError:
            self._close()  # a new channel does not back off
            raise

    def _close(self) -> None:
        if self._open is not None:
            self._open[1].close()
        self._open = None
