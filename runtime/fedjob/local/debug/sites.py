"""Simulated sites that run unchanged scripts, and the network that switches between their processes."""

from __future__ import annotations

import contextlib
import logging
import math
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import override

from greenlet import greenlet

from ... import client
from ...api.config import SiteConfig
from ...api.endings import SCRIPT_ENDED
from ...client.link import uplink
from ...errors import LocalProtocolError
from ...telemetry import logs
from ...telemetry.events import Emit, ValuesLogged
from ...telemetry.records import LoggedValue
from ...transport.wire import wire_pb2 as wire
from ..simulation.faults import Faults
from ..simulation.network import Network
from ..simulation.site import Site
from .output import Output
from .site_process import SiteProcess


class ScriptFailed(BaseException):
    """Carries a script's exception past the server, which would take it for one of its own."""

    def __init__(self, site: ScriptSite, error: BaseException) -> None:
        self.site = site
        self.error = error


class ScriptNetwork(Network):
    """A network whose sites each run in the state of their own process. No time passes while they work."""

    def __init__(self, output: Output) -> None:
        super().__init__(Faults())
        self._output = output
        self._owners: dict[greenlet, ScriptSite] = {}
        self._running: ScriptSite | None = None

    @contextlib.contextmanager
    def at(self, site: ScriptSite) -> Iterator[None]:
        """Run a block at a site."""
        self._running = site
        self._output.site = site.config.site
        try:
            with site.process.entered():
                yield
        finally:
            self._running = None
            self._output.site = ""

    @override
    def start(self, work: Callable[[], None], after: float = 0.0) -> greenlet:
        assert self._running is not None
        run = super().start(work, after)
        self._owners[run] = self._running
        return run

    @override
    def pause(self, ready: Callable[[], bool], until: float = math.inf) -> None:
        if threading.current_thread() is not threading.main_thread():
            raise LocalProtocolError("--debug needs the loop in the script's main thread; move it, or omit --debug")
        super().pause(ready, until)

    @override
    def _choose[T](self, ready: Sequence[T]) -> T:
        return ready[0]

    @override
    @contextlib.contextmanager
    def _resuming(self, run: greenlet) -> Iterator[None]:
        site = self._owners[run]
        with self.at(site), super()._resuming(run):
            yield
        if site.error is not None and not self.closed:
            raise ScriptFailed(site, site.error)


class ScriptSite(Site):
    """A site whose script joins with the ordinary client. emit: takes the values that it logs."""

    def __init__(self, config: SiteConfig, network: ScriptNetwork, process: SiteProcess, emit: Emit) -> None:
        super().__init__(config, network, frozenset())
        self.process = process
        self.error: BaseException | None = None  # that has ended the script
        self._emit = emit
        process.give(uplink, "connect", self._open_uplink)
        with network.at(self):
            self.start(self._run)

    @override
    def send_event(self, event: wire.Upward) -> None:
        super().send_event(event)
        if event.HasField("value"):
            said = event.value
            step = said.step if said.step >= 0 else None
            self._emit(ValuesLogged([LoggedValue(self.config.site, said.round, step, said.key, said.value, said.time)]))

    def _open_uplink(self, *_: object) -> uplink.Uplink:
        if self.config.noise is not None:
            logs.show_info(logging.getLogger("fedjob"))
        return uplink.Uplink(self, self.key, open_peer_link=lambda: self, credentials=lambda: None, end=lambda: None)

    def _run(self) -> None:
        try:
            self.process.run_script()
        except (Exception, SystemExit) as e:  # noqa: BLE001 - the network raises it; a debugger would stop here
            has_succeeded = isinstance(e, SystemExit) and e.code in (None, 0)
            if not has_succeeded:
                self.error = e
                return
        if not self._ended:
            client.shutdown()
            self.close(wire.Farewell(reason=SCRIPT_ENDED))  # if it has never joined
