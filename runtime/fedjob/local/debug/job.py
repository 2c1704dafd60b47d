"""A job whose server and sites run in this process, from its prepared run folder to its last status."""

from __future__ import annotations

import json
import math
import sys
import traceback
from bdb import BdbQuit
from dataclasses import replace
from pathlib import Path
from types import TracebackType

from ...api.config import CONFIG_VARIABLE, ServerConfig, read_site
from ...api.endings import Exit
from ...base.terminal import say, say_error
from ...base.text.sanitize import one_line
from ...client.client import error_text
from ...results.views.live import GatheredLines
from ...results.views.warning_lines import WarningLines
from ...server import EXIT_COMPLETE
from ...server.conclusion import conclude
from ...server.job_run import limits_of, new_run, task_kinds_of
from ...server.rounds.coordinator import Coordinator
from ...server.rounds.site_events import SiteEvents
from ...server.status import status
from ...telemetry.events import Event, JobEnded, RoundCompleted, to_all
from ...telemetry.records import STATUS_FILE, RoundRecord, Status, write_status
from .output import Output
from .site_process import SiteProcess
from .sites import ScriptFailed, ScriptNetwork, ScriptSite

_CAUSE_BYTES = 300


class DebugJob:
    """sites_file: from `local.debug_run`. source: the job file's folder."""

    def __init__(self, config: ServerConfig, sites_file: Path, source: Path, output: Output) -> None:
        spec = config.job.spec
        self._network = ScriptNetwork(output)
        self._coordinator = Coordinator(
            [site.name for site in spec.sites],
            frozenset(spec.required_sites),
            limits_of(spec),
            config.state,
            attempt=config.attempt,
            kinds=task_kinds_of(config),
            clock=self._network,
            evaluators=spec.evaluators,
        )
        run = new_run(config, self._coordinator)
        self._run = replace(run, emit=to_all(run.emit, self._follow))
        self._shown: Status | None = None
        self._warnings = WarningLines()
        self._sites = []
        for each in json.loads(sites_file.read_bytes()):
            process = SiteProcess(each["words"], Path(each["directory"]), each["environment"], source)
            settings = read_site(each["environment"][CONFIG_VARIABLE])
            self._sites.append(ScriptSite(settings, self._network, process, run.emit))

    def run(self) -> BaseException | None:
        """Run the job to its end or its first crash; return the exception of a crash. Raises KeyboardInterrupt."""
        for site in self._sites:
            site.connect(SiteEvents(self._coordinator))
        self._show()
        try:
            if conclude(self._run) == EXIT_COMPLETE:
                self._show()
                return self._finish_scripts()
        except ScriptFailed as failed:
            cause = self._report(failed)
            self._run.emit(JobEnded("Failed", "ScriptFailed", f"{failed.site.config.site}: {cause}"))
            return failed.error
        finally:
            self._close()
        return None

    def run_exit_handlers(self) -> None:
        """Call those of all sites. The first site has those of the libraries too, so it comes last."""
        for site in reversed(self._sites):
            with self._network.at(site):
                site.process.run_exit_handlers()

    def _finish_scripts(self) -> BaseException | None:
        """Run the code after each loop, up to the first crash, whose exception is returned."""
        try:
            self._network.drain(lambda: None)
        except ScriptFailed as failed:
            self._report(failed)
            say_error(f"{failed.site.config.site} failed after the job completed; stopping the other scripts")
            return failed.error
        return None

    def _report(self, failed: ScriptFailed) -> str:
        """Print a script's exception as Python would; return the cause for the job's status."""
        error = failed.error
        if isinstance(error, BdbQuit):
            raise KeyboardInterrupt
        if isinstance(error, SystemExit) and isinstance(error.code, int):
            return Exit(error.code).status
        with self._network.at(failed.site):
            if isinstance(error, SystemExit):
                say_error(str(error.code))
            else:
                traceback.print_exception(type(error), error, _from_script(error.__traceback__), file=sys.stderr)
        return Exit(1).status if failed.site.config.withhold_words else one_line(error_text(error), _CAUSE_BYTES)

    def _close(self) -> None:
        self._network.close()
        if not status(self._run.progress, self._coordinator).ended and isinstance(sys.exception(), KeyboardInterrupt):
            self._run.emit(JobEnded("Interrupted", "", "stopped; a run with --resume continues"))
        self._coordinator.warnings.save()
        for line in self._warnings.last(self._show()):
            say(line)

    def _follow(self, event: Event) -> None:
        if isinstance(event, RoundCompleted):
            self._show(event.record)

    def _show(self, *records: RoundRecord) -> Status:
        """Write the status and print what has changed. No script runs now, so no debugger's prompt is disturbed."""
        now = status(self._run.progress, self._coordinator)
        write_status(self._run.config.run / STATUS_FILE, now)
        for line in GatheredLines().lines(self._shown, now, math.inf, records):
            say(line)
        self._shown = now
        return now


def _from_script(trace: TracebackType | None) -> TracebackType | None:
    """Return a traceback without the frames of this package at its start."""
    while trace is not None and trace.tb_frame.f_globals.get("__package__") == __package__:
        trace = trace.tb_next
    return trace
