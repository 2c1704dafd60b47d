"""Supervisor of a local run: starts, restarts and stops the processes that its mode defines."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import queue
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

from ..api import FailureRule, endings
from ..api.restart_policy import End, decide, delay_seconds
from ..api.result import Absence, JobResult
from ..base import interrupts
from ..base.text.absences import grouped
from ..base.text.formatting import names_text
from ..base.text.last_error import TERMINATION_VARIABLE
from ..client.process import local_exit
from ..errors import ConfigError, JobFailed, NotAdmitted, ServerLost, StaleAttempt, Superseded
from ..telemetry.records import STATUS_FILE, Status, write_status
from ..trust.security import certificates
from . import disk_check, subreaper
from .after_job import AfterJob
from .child import SERVER, Process, Started
from .log_tail import last_error_of, last_traceback_of
from .paths import SPOOLS, usable
from .run import Run

_SERVER_REFUSES, _SERVER_STOPPED = 2, 143  # exit codes after which the server is not restarted
_NO_ROOM = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.ENOSPC, errno.EDQUOT}  # transient
_CANNOT_START = 126
_MISTAKES = (1, 2)  # Python's exit codes for an uncaught exception and for a wrong command line
_NOT_ITS_FAULT = {error.exit_code for error in (JobFailed, NotAdmitted, ServerLost, StaleAttempt, Superseded)}
_BEFORE_JOINING = "before it joined the job"
_GRACE_SECONDS = 10.0
_LEAVING_SECONDS = 0.5  # for the server to notice by itself that a script has ended, before it is told
_ROOM_SECONDS = 2.0  # between two checks of the disk
_OVERTIME_SECONDS = 120.0  # after the job's deadlines, before a server counts as hung
_OWN_RECORDS = ('{"audit":', '{"line":')  # which the client in a container logs, also after a traceback

Exits = queue.SimpleQueue[tuple[Process, int | None]]  # with the exit code; None: it is a site's turn to start
log = logging.getLogger("fedjob.local")


def supervise(run: Run) -> int:
    """Start all processes and restart them as needed until the job has ended.

    Returns the exit code: 0 if the job completed, 1 if it failed. On Ctrl-C, stops all processes and raises
    KeyboardInterrupt, unless the job has ended already.
    """
    exits: Exits = queue.SimpleQueue()
    until = time.monotonic() + run.longest_seconds + _OVERTIME_SECONDS
    try:
        for process in run.processes.values():
            if not process.takes_turns:
                _start(run, process, exits)
        if any(script.takes_turns for script in run.scripts) and not _start_pool(run, exits):
            return 1
        while True:
            interrupts.raise_if_pending()
            code = _step(run, exits, until)
            if code is not None:
                return code
    except KeyboardInterrupt:
        run.interrupted = True
        if (end := run.result()) is None:
            raise
        if running := [script.name for script in run.scripts if script.started]:
            log.warning("stopping the script at %s; the job's result is kept", names_text(running))
        return 0 if end.state == "Complete" else 1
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
            run.scripts,
            turn_to_start=lambda site: exits.put((site, None)),
            at_once=run.at_once,
            start_deadline_seconds=run.job.spec.start_deadline_seconds,
            keys=run.keys,
            logs=run.folder / "logs",
        )
    failed = run.pool.start_all(lambda site: _start(run, site, exits))
    for site in failed:
        assert site.started is not None
        site.given_up = _last_death(run, site, _how(run, site, site.started.wait()), _BEFORE_JOINING)
    if failed:
        why = f"{failed[0].name} ended with {failed[0].given_up}; so did the second site, and no other was started"
        _give_up_start(run, why)
    return not failed


def _step(run: Run, exits: Exits, until: float) -> int | None:
    """Wait for the next exit or due restart and handle it. Returns the job's exit code once the job has ended.

    until: monotonic time at which a server that has not ended the job counts as hung.
    """
    if (end := run.result()) is not None and _watch_last_scripts(run, end):
        until = max(until, time.monotonic() + _OVERTIME_SECONDS)
    due = min((p.due for p in run.processes.values() if p.due is not None), default=until)
    try:
        process, code = exits.get(timeout=min(max(min(due, until) - time.monotonic(), 0.0), _ROOM_SECONDS))
    except queue.Empty:
        _tell_room(run)
        if run.pool is not None:
            run.pool.check_memory()
        if why := _describe_hang(run, until, has_ended=end is not None):
            end = run.result() or JobResult("Failed", "DeadlineExceeded", f"{why}; see logs/server.log")
            _end(run, end)
            return 0 if end.state == "Complete" else 1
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
    _note_stages(run, process)
    if (end := run.result()) is not None:
        _ended_late(run, process, code, end)
        process.due = time.monotonic() + _LEAVING_SECONDS
        return None
    if code == 0 and local_exit.LAST_ROUND in _stages(run, process):
        _say_final(run, process, endings.SCRIPT_ENDED)
        return None
    process.has_failed = True
    if code == 0:
        seen = _shown_log(run, process)
        log.warning("%s ended with exit code 0 before the job ended; see %s", process.name, seen)
        _say_final(run, process, endings.SCRIPT_ENDED)
        return None
    return _again(run, process, code)


def _describe_hang(run: Run, until: float, *, has_ended: bool) -> str:
    """Return why the server counts as hung; "" if it does not. until: as in `_step`."""
    now = time.monotonic()
    if now >= until:
        return "the server did not end the job at its deadline"
    if not has_ended and run.has_hung_server(now):
        return "the server has made no progress for a day"
    return ""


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
    """Log the error of a script that failed after the job's end. It does not change the result."""
    if code == 0 or process.final:
        return
    process.has_failed |= code not in _NOT_ITS_FAULT
    how = _how(run, process, code)
    traceback = _traceback(run, process, how)
    if traceback:
        sequel = f" after the job {'completed' if end.complete else 'failed'}; see {_shown_log(run, process)}"
        run.crashes.tell(process, how, traceback, sequel, is_last=end.complete)
    elif end.complete:
        told = f"ended with {how.status} after the job completed"
        if how.error:
            told += f": {how.error}"
        log.warning("%s %s; see %s", process.name, told, _shown_log(run, process))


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
    except OSError, ValueError:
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
        return _give_up(run, process, how)
    is_mistake = code in _MISTAKES and decision.rule is None and not (process.serves or process.has_joined)
    process.failed_start = how if is_mistake else None
    if is_mistake and _cannot_start(run):
        return _fail_at_start(run, process, how)
    process.budget, process.restarts = decision.budget, process.restarts + 1
    used = decision.budget.used if decision.action == "Restart" else process.restarts
    process.due = time.monotonic() + delay_seconds(used)
    sequel = f"; restarting it (restart {process.restarts})"
    run.crashes.tell(process, how, _traceback(run, process, how), sequel, is_last=False)
    return None


def _give_up(run: Run, process: Process, how: endings.Exit) -> int | None:
    """Leave a process without restarts stopped. Returns the job's exit code if that ends the job."""
    process.given_up = _last_death(run, process, how, endings.spent(process.budget.allowed))
    if process.serves:
        _stop(run)  # first, as a stopping server writes the state Interrupted
        why = f"the {process.name} ended with {process.given_up}; see logs/{process.name}.log"
        end = run.result() or JobResult("Failed", "RestartBudgetExhausted", why)
        _end(run, end)
        return 0 if end.state == "Complete" else 1
    _say_final(run, process, "RestartBudgetExhausted", process.given_up)
    return None


def _cannot_start(run: Run) -> bool:
    """Return whether the script has failed at every site before it joined, so that restarts would only repeat that."""
    return all(script.failed_start and not _stages(run, script) for script in run.scripts)


def _fail_at_start(run: Run, last: Process, how: endings.Exit) -> int:
    """End a job whose script starts at no site; return its exit code."""
    _last_death(run, last, how, _BEFORE_JOINING)
    for script in run.scripts:
        assert script.failed_start is not None
        script.given_up = script.given_up or _cause(script, script.failed_start, _BEFORE_JOINING)
    why = grouped((script.name, Absence("RestartBudgetExhausted", script.given_up)) for script in run.scripts)
    _give_up_start(run, f"the script starts at no site; {why}")
    return 1


def _give_up_start(run: Run, why: str) -> None:
    run.failure = JobResult("Failed", "QuorumUnreachable", why)
    _stop(run)  # first, as a stopping server writes the state Interrupted
    _end(run, run.result() or run.failure)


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
    sequel = f" ({fate}); see {_shown_log(run, process)}"
    run.crashes.tell(process, how, _traceback(run, process, how), sequel, is_last=True)
    return _cause(process, how, fate)


def _cause(process: Process, how: endings.Exit, fate: str) -> str:
    return endings.for_good(how.status if process.withholds_words else how.cause, fate)


def _say_final(run: Run, site: Process, reason: str, message: str = "") -> None:
    """Notify the server, on behalf of a site, that its script will not be restarted."""
    site.final = True
    credentials = certificates.read(run.keys / site.name)
    run.notices.say(site.server, credentials, run.attempt, reason, message)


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
    """Wait for the scripts that outlive the server."""
    while _watch_last_scripts(run, end):
        try:
            process, code = exits.get(timeout=_ROOM_SECONDS)
        except queue.Empty:
            continue
        process.started = None
        if code is None:
            _leave_turn(run, process)
        elif end is not None:
            _note_stages(run, process)
            _ended_late(run, process, code, end)


def _watch_last_scripts(run: Run, end: JobResult | None) -> bool:
    """Say which scripts the run waits for after the job's end, and stop the others in time. Returns whether any runs."""
    now = time.monotonic()
    run.after_job = run.after_job or AfterJob(now)
    running = {script.name: script for script in run.scripts if script.started and not script.final}
    is_complete = end is not None and end.complete
    finishing = [name for name, script in running.items() if is_complete and _has_left_loop(run, script)]
    if line := run.after_job.announce(finishing, now):
        log.warning("%s", line)
    if run.after_job.is_overdue(running, finishing, now) and running:
        if is_complete:
            log.warning("stopping the script at %s: the job has completed without it", names_text(list(running)))
        for script in running.values():
            script.final = True
        _stop(run, list(running.values()))
        return False
    return bool(running)


def _has_left_loop(run: Run, script: Process) -> bool:
    """A script that counts its rounds never asks whether the job has ended."""
    stages = _stages(run, script)
    if local_exit.JOINED in stages and local_exit.HEARD not in stages:  # any answer was that of an earlier process
        return False
    return script.name in run.last_contributors or local_exit.LEFT_LOOP in stages


def _note_stages(run: Run, script: Process) -> None:
    """Record how far an ended script has got, and log if its exit had to be forced."""
    stages = _stages(run, script)
    script.has_joined |= local_exit.JOINED in stages
    if local_exit.STUCK in stages:
        log.warning(
            "%s had finished, but a thread, child process or exit handler still ran %.0f s later and was stopped; see %s",
            script.name,
            local_exit.EXIT_SECONDS,
            _shown_log(run, script),
        )


def _stages(run: Run, script: Process) -> list[str]:
    """Return the stages that the site's latest process has reached."""
    try:
        return local_exit.stages_file(run.keys / script.name).read_text(encoding="utf-8", errors="replace").split()
    except OSError:
        return []


# ------------------------------------------------------------------------------------------------- processes


def _start(run: Run, process: Process, exits: Exits) -> None:
    process.due = None
    try:
        if first_error := process.environment.get(TERMINATION_VARIABLE):
            Path(first_error).unlink(missing_ok=True)
        if not process.serves:
            local_exit.stages_file(run.keys / process.name).write_bytes(b"")
        with _log_path(run, process.name).open("ab") as out:
            process.said = out.tell()
            started = _preloaded(run, process) or _spawn(process, out)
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


def _spawn(process: Process, out: BinaryIO) -> Started:
    """Start a process's command. An interrupt waits until the process is recorded, so that it is stopped too."""
    with interrupts.deferred():
        process.started = subprocess.Popen(
            process.command,
            cwd=process.directory,
            env=dict(process.environment),
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # only the runner gets Ctrl-C; it stops the others in order
            preexec_fn=subreaper.die_with_parent,
        )
    return process.started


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


def _stop(run: Run, only: Sequence[Process] = ()) -> None:
    """Stop all or only some processes and their groups: with SIGTERM, then, after a grace period, with SIGKILL."""
    started = [(p.started, _last_signal(p)) for p in only or run.processes.values() if p.started is not None]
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
    """Return how a process ended, with a hint if its surroundings may be the cause."""
    first_error = process.environment.get(TERMINATION_VARIABLE)
    said = (first_error and last_error_of(Path(first_error))) or last_error_of(
        _log_path(run, process.name), process.said
    )
    hint = process.explain(said)
    return endings.Exit(code if code >= 0 else 128 - code, f"{said}; {hint}" if hint else said)


def _traceback(run: Run, process: Process, how: endings.Exit) -> str:
    """Return the traceback of a script's own error, or "". It names the files that the user edits, not their copies."""
    if process.serves or not how.error or how.code in _NOT_ITS_FAULT:
        return ""
    text = last_traceback_of(_log_path(run, process.name), process.said, how.error)
    originals = "" if run.job.spec.trainer.files else f"{run.source}/"
    advice = process.explain(how.said)
    hint = f"\nfedjob: {advice}" if text and advice else ""
    if text and how.error.startswith("bdb.BdbQuit"):
        hint = "\nfedjob: to stop at a breakpoint, add --debug"
    text = "\n".join(line for line in text.split("\n") if not line.startswith(_OWN_RECORDS))
    copy = process.code_directory or process.directory
    return text.replace(f'File "{copy}/', f'File "{originals}') + hint


def _shown_log(run: Run, process: Process) -> str:
    return os.path.relpath(_log_path(run, process.name))


def _log_path(run: Run, name: str) -> Path:
    return run.folder / "logs" / f"{name}.log"
