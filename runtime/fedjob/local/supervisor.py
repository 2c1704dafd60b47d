"""Supervisor of a local run: starts, restarts and stops the processes that `processes` defines."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import queue
import re
import shutil
import signal
import subprocess
import threading
import time
from dataclasses import replace
from pathlib import Path

from ..api import FailureRule, endings
from ..api.restart_policy import End, decide, delay_seconds
from ..api.result import JobResult
from ..errors import ConfigError
from ..security import certificates
from ..telemetry.records import STATUS_FILE, Status, write_status
from ..text.last_error import TERMINATION_VARIABLE
from . import disk_check, subreaper
from .child import SERVER, Process, Started
from .log_tail import last_error_of
from .memory_need import NoMemory
from .processes import SPOOLS, prepared, usable
from .run import Run

_SERVER_REFUSES, _SERVER_STOPPED = 2, 143  # exit codes after which the server is not restarted
_NO_ROOM = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.ENOSPC, errno.EDQUOT}  # transient
_CANNOT_START = 126
_GRACE_SECONDS = 10.0
_LEAVING_SECONDS = 0.5  # for the server to notice by itself that a script has ended, before it is told
_ROOM_SECONDS = 2.0  # between two checks of the disk
_OVERTIME_SECONDS = 120.0  # after the job's deadlines, before a server counts as hung
_OUTSIDE = re.compile(r"can't open file|FileNotFoundError.*\.\./")  # Python misses the script, or a file further up
_OWN_FOLDERS = (
    "each site runs in its own copy of the job file's folder; use an absolute path, or run the job with --in-place"
)

Exits = queue.SimpleQueue[tuple[Process, int | None]]  # with the exit code; None: it is a site's turn to start
log = logging.getLogger("fedjob.local")


def run_job(run: Run, *, resume: bool) -> int:
    """Prepare and supervise a run; return its exit code. Raises ConfigError and KeyboardInterrupt."""
    try:
        with prepared(run, resume=resume):
            return supervise(run)
    except NoMemory:
        if not resume:  # like any run that is refused
            shutil.rmtree(run.folder, ignore_errors=True)
        raise


def supervise(run: Run) -> int:
    """Start all processes and restart them as needed until the job has ended.

    Returns the exit code: 0 if the job completed, 1 if it failed. On Ctrl-C, stops all processes and raises
    KeyboardInterrupt.
    """
    exits: Exits = queue.SimpleQueue()
    until = time.monotonic() + run.longest_seconds + _OVERTIME_SECONDS
    try:
        for process in run.processes.values():
            if process.serves or not run.pooled:
                _start(run, process, exits)
        if run.pooled and not _start_pool(run, exits):
            return 1
        while True:
            code = _step(run, exits, until)
            if code is not None:
                return code
    finally:
        _stop(run)
        if run.pool is not None:
            run.pool.close()
        run.over = True
        run.notices.close()
        if (end := run.result()) and end.state == "Complete":
            shutil.rmtree(run.folder / SPOOLS, ignore_errors=True)
        if status := run.status():
            _write_status(run, status)


def _start_pool(run: Run, exits: Exits) -> bool:
    """Start the sites in turns. Returns False if the job has failed, as its script does not start."""
    from .pool.site_pool import SitePool

    with usable("TMPDIR"):
        run.pool = SitePool(
            [process for process in run.processes.values() if not process.serves],
            turn_to_start=lambda site: exits.put((site, None)),
            at_once=run.at_once,
            start_deadline_seconds=run.job.spec.start_deadline_seconds,
            keys=run.keys,
            logs=run.folder / "logs",
        )
    failed = run.pool.start_all(lambda site: _start(run, site, exits))
    for site in failed:
        assert site.started is not None
        site.given_up = _last_death(run, site, _how(run, site, site.started.wait()), "before it joined the job")
    if failed:
        _stop(run)  # first, as a stopping server writes the state Interrupted
        why = f"{failed[0].name} ended with {failed[0].given_up}; so did the second site, and no other was started"
        _end(run, run.result() or JobResult("Failed", "QuorumUnreachable", why))
    return not failed


def _step(run: Run, exits: Exits, until: float) -> int | None:
    """Wait for the next exit or due restart and handle it. Returns the job's exit code once the job has ended.

    until: monotonic time at which a server that has not ended the job counts as hung.
    """
    due = min((p.due for p in run.processes.values() if p.due is not None), default=until)
    try:
        process, code = exits.get(timeout=min(max(min(due, until) - time.monotonic(), 0.0), _ROOM_SECONDS))
    except queue.Empty:
        _tell_room(run)
        if run.pool is not None:
            run.pool.check_memory()
        if time.monotonic() >= until:
            why = "the server did not end the job at its deadline; see logs/server.log"
            _end(run, run.result() or JobResult("Failed", "DeadlineExceeded", why))
            return 1
        for process in run.processes.values():
            if process.due is not None and process.due <= time.monotonic():
                _start_again(run, process, exits)
        return None
    if code is None:
        _start_again(run, process, exits, has_turn=True)
        return None
    process.started = None
    if process.name == SERVER:
        return _server_ended(run, exits, process, code)
    if process.serves:
        return _again(run, process, code)
    if (end := run.result()) is not None:
        _ended_late(run, process, code, end)
        process.due = time.monotonic() + _LEAVING_SECONDS
        return None
    if code == 0:
        seen = os.path.relpath(_log_path(run, process.name))
        log.warning("%s ended with exit code 0 before the job ended; see %s", process.name, seen)
        _say_final(run, process, endings.SCRIPT_ENDED)
        return None
    return _again(run, process, code)


def _tell_room(run: Run) -> None:
    """Log once that the disk is full, and once that it has space again."""
    why, before = disk_check.lacking(run.folder), run.no_room
    run.no_room = why
    if why and not before:
        step = "the job waits for disk space; to stop it, press Ctrl-C, and continue later with --resume"
        log.warning("%s: %s; %s", run.folder, why, step)
    elif before and not why:
        log.warning("%s: disk space available again", run.folder)


def _start_again(run: Run, process: Process, exits: Exits, *, has_turn: bool = False) -> None:
    """Restart a process. If the job has ended meanwhile, tell the server instead not to wait for it."""
    process.due = None
    if not process.serves and run.result() is not None:
        _leave_turn(run, process)
        _say_final(run, process, endings.SCRIPT_ENDED)
    elif run.no_room and not (process.serves or has_turn):
        process.due = time.monotonic() + _ROOM_SECONDS
    elif process.serves or run.pool is None or has_turn:
        _start(run, process, exits)
    else:
        run.pool.ask_to_start(process)


def _leave_turn(run: Run, process: Process) -> None:
    if run.pool is not None:
        run.pool.note_end(process)


def _ended_late(run: Run, process: Process, code: int, end: JobResult) -> None:
    """Log the error of a script that failed after the job completed. It does not change the result."""
    if code != 0 and end.state == "Complete":
        how = _how(run, process, code)
        told = f"ended with {how.status} after the job completed"
        if how.error:
            told += f": {how.error}"
        log.warning("%s %s; see %s", process.name, told, _log_path(run, process.name))


def _server_ended(run: Run, exits: Exits, server: Process, code: int) -> int | None:
    """Return the job's exit code, None if the server is to be restarted.

    Only a conclusion on disk ends the job: exit code 1 alone may also be a crash.
    """
    end = run.result()
    if code in (0, 1) and end is not None:
        _await_sites(run, exits, end)
        return 0 if end.state == "Complete" else 1
    if code == _SERVER_REFUSES:
        _end(
            run,
            JobResult(
                "Failed",
                "ServerNotStarted",
                f"{last_error_of(_log_path(run, SERVER), server.said)}; see logs/server.log",
            ),
        )
        return code
    if code == _SERVER_STOPPED:
        _await_sites(run, exits, end)
        return code
    return _again(run, server, code)


def _again(run: Run, process: Process, code: int) -> int | None:
    """Schedule a restart if the failure policy allows one, or apply a matching rule."""
    role = "Server" if process.serves else "Client"
    ends, rules = [End(code if code >= 0 else 128 - code)], run.job.spec.failure_policy.rules
    try:
        completed = run.completed_rounds()
    except (OSError, ValueError):
        completed = 0  # the budget is not refilled
    decision = decide(ends, rules, role, process.budget, completed)
    if decision.rule is not None and decision.action in ("FailSite", "FailJob"):
        return _by_rule(run, process, code, decision.rule)
    how = _how(run, process, code)
    if not (process.serves or run.no_room):
        _tell_room(run)
    # A full disk is the likely cause, which the log could not take. Space may have been freed while the script exited.
    if run.no_room and not process.serves:
        log.warning("%s ended with %s while the disk is full; it restarts once there is space", process.name, how)
        process.restarts, process.due = process.restarts + 1, time.monotonic() + _ROOM_SECONDS
        return None
    if decision.action == "Exhausted":
        process.given_up = _last_death(run, process, how, endings.spent(process.budget.allowed))
        if process.serves:
            _stop(run)  # first, as a stopping server writes the state Interrupted
            why = f"the {process.name} ended with {process.given_up}; see logs/{process.name}.log"
            end = run.result() or JobResult("Failed", "RestartBudgetExhausted", why)
            _end(run, end)
            return 0 if end.state == "Complete" else 1
        _say_final(run, process, "RestartBudgetExhausted", process.given_up)
        return None
    process.budget, process.restarts = decision.budget, process.restarts + 1
    used = decision.budget.used if decision.action == "Restart" else process.restarts
    process.due = time.monotonic() + delay_seconds(used)
    log.warning("%s ended with %s; restarting it (restart %d)", process.name, how, process.restarts)
    return None


def _by_rule(run: Run, process: Process, code: int, rule: FailureRule) -> int | None:
    """Fail the site or the job, as the rule says. Returns the job's exit code if the job has ended."""
    process.given_up = _last_death(run, process, _how(run, process, code), endings.by_rule(rule))
    if rule.action == "FailSite":
        _say_final(run, process, "SiteFailedByRule", process.given_up)
        return None
    _stop(run)  # first, as the stopping server writes the state Interrupted
    end = run.result() or JobResult("Failed", "FailedByRule", f"{process.name}: {process.given_up}")
    _end(run, end)
    return 0 if end.state == "Complete" else 1


def _last_death(run: Run, process: Process, how: endings.Exit, fate: str) -> str:
    """Log the last end of a process, with its log file; return the cause for status and history."""
    log.warning("%s ended with %s (%s); see %s", process.name, how, fate, os.path.relpath(_log_path(run, process.name)))
    return endings.for_good(how.status if process.withholds_words else how.cause, fate)


def _say_final(run: Run, site: Process, reason: str, message: str = "") -> None:
    """Notify the server, on behalf of a site, that its script will not be restarted."""
    site.final = True
    credentials = certificates.read(run.keys / site.name)
    run.notices.say(run.address_for(site.name), credentials, run.attempt, reason, message)


def _end(run: Run, end: JobResult) -> None:
    """Write the job's end to the status, in place of a server that cannot."""
    status = run.status() or run.first_status()
    _write_status(run, replace(status, state=end.state, reason=end.reason, message=end.message))


def _write_status(run: Run, status: Status) -> None:
    """Write the status. A failure is reported at the end and does not affect the job."""
    try:
        write_status(run.folder / STATUS_FILE, status)
    except OSError as e:
        run.unwritten = f"{STATUS_FILE}: {e.strerror}"


def _await_sites(run: Run, exits: Exits, end: JobResult | None) -> None:
    """Give the scripts a grace period in which to notice the job's end and exit."""
    until = time.monotonic() + _GRACE_SECONDS
    scripts = [process for process in run.processes.values() if not process.serves]
    while any(script.started for script in scripts) and (left := until - time.monotonic()) > 0:
        try:
            process, code = exits.get(timeout=left)
        except queue.Empty:
            return
        process.started = None
        if code is None:
            _leave_turn(run, process)
        elif end is not None:
            _ended_late(run, process, code, end)
        if run.pooled:  # the next script gets its turn only now
            until = time.monotonic() + _GRACE_SECONDS


# ------------------------------------------------------------------------------------------------- processes


def _start(run: Run, process: Process, exits: Exits) -> None:
    process.due = None
    try:
        if first_error := process.environment.get(TERMINATION_VARIABLE):
            Path(first_error).unlink(missing_ok=True)
        with _log_path(run, process.name).open("ab") as out:
            process.said = out.tell()
            started = _preloaded(run, process) or subprocess.Popen(
                process.command,
                cwd=process.directory,
                env=dict(process.environment),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # only the runner gets Ctrl-C; it stops the others in order
                preexec_fn=subreaper.die_with_parent,
            )
    except OSError as e:
        if process.restarts and e.errno in _NO_ROOM:
            log.warning("cannot start %s: %s", process.name, e.strerror)
            _leave_turn(run, process)
            exits.put((process, _CANNOT_START))
            return
        raise ConfigError(f"{process.name}: cannot start {process.command[0]!r}: {e.strerror}") from e
    process.started = started
    if run.pool is not None and not process.serves:
        run.pool.note_start(process, started.pid)
    threading.Thread(target=_await_end, args=(run, process, started, exits), daemon=True).start()


def _await_end(run: Run, process: Process, started: Started, exits: Exits) -> None:
    """Wait for the exit, kill what remains of the process group, and report the exit code."""
    code = started.wait()
    with contextlib.suppress(ProcessLookupError):
        os.killpg(started.pid, signal.SIGKILL)
    _leave_turn(run, process)
    exits.put((process, code))


def _preloaded(run: Run, process: Process) -> Started | None:
    """Start a process from one that has loaded its code already; None if there is none."""
    log_path = _log_path(run, process.name)
    if run.standby and process.name == SERVER:
        return run.standby.assign(process.command[-1], process.directory, log_path, process.environment)
    return run.pool.fork(process, log_path) if run.pool and not process.serves else None


def _stop(run: Run) -> None:
    """Stop all running processes and their groups: with SIGTERM, then, after a grace period, with SIGKILL."""
    started = [(p.started, _last_signal(p)) for p in run.processes.values() if p.started is not None]
    running = [popen for popen, _ in started if popen.poll() is None]
    for polite, patience in ((True, _GRACE_SECONDS), (False, _GRACE_SECONDS)):
        for popen, last in started:
            if popen.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(popen.pid, signal.SIGTERM if polite else last)
        until = time.monotonic() + patience
        for popen in running:
            with contextlib.suppress(subprocess.TimeoutExpired):
                popen.wait(max(until - time.monotonic(), 0.01))


def _last_signal(process: Process) -> signal.Signals:
    """Return the signal that kills a process. `subreaper` needs another one, as it must first kill its descendants."""
    held = tuple(process.command[: len(subreaper.COMMAND)]) == subreaper.COMMAND
    return subreaper.END_NOW if held and isinstance(process.started, subprocess.Popen) else signal.SIGKILL


def _how(run: Run, process: Process, code: int) -> endings.Exit:
    """Return how a process ended, with a hint if Python did not find a file."""
    first_error = process.environment.get(TERMINATION_VARIABLE)
    said = (first_error and last_error_of(Path(first_error))) or last_error_of(
        _log_path(run, process.name), process.said
    )
    hint = f"; {_OWN_FOLDERS}" if _OUTSIDE.search(said) and not run.in_place else ""
    return endings.Exit(code if code >= 0 else 128 - code, said + hint)


def _log_path(run: Run, name: str) -> Path:
    return run.folder / "logs" / f"{name}.log"
