"""Injection of faults into a running job. Functions return an observation for the table, or raise Violation."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from pathlib import Path

from fedjob.errors import FedJobError
from fedjob.trust.security import certificates
from harness.chaos import processes
from harness.chaos.damage import MUST_RECOVER, Damaged, damage
from harness.chaos.intruder import intrude
from harness.chaos.job_fixture import Federation
from harness.chaos.plan import (
    NOTICE_SECONDS,
    RUNNER,
    SERVER,
    Action,
    Cut,
    Damage,
    Delay,
    Flip,
    Freeze,
    HalfClose,
    Intrude,
    Kill,
    Lose,
    SpoilBase,
    Stall,
    Throttle,
    Vanish,
)

_ERROR_SECONDS = 60.0  # a run that cannot continue must fail within this time


class Violation(AssertionError):  # noqa: N818 - a verdict, not a fault
    """A property that must always hold was violated."""


class NotStruck(Exception):  # noqa: N818
    """The fault could not be injected, as the job had ended or no data was sent."""


async def strike(job: Federation, action: Action) -> str:
    """Inject a fault. Raises NotStruck if it had no target, and Violation."""
    match action:
        case Kill():
            return await _kill(job, action)
        case Freeze():
            return await _freeze(job, action)
        case Cut() | Flip() | Lose():
            return await _arm(job, action)
        case HalfClose(targets=(site,), direction=direction):
            job.lines[site].half_close(direction)
            return ""
        case Delay() | Throttle():
            return await _hinder(job, action)
        case Stall(targets=(site,), seconds=seconds):
            return await _stall(job, site, seconds)
        case Vanish(targets=(site,)):
            return await _vanish(job, site)
        case Intrude(targets=(site,), what=what):
            return await _intrude(job, site, what)
        case Damage():
            return await _damage(job, action)
        case SpoilBase():
            return _spoil_base(job, action)
    raise TypeError(f"unknown action {action!r}")


async def _kill(job: Federation, kill: Kill) -> str:
    if RUNNER in kill.targets:
        await _kill_runner(job)
        job.start("--resume")
        return "resumed"
    pids = await job.all_of(*kill.targets)
    processes.send(pids.values(), signal.SIGKILL)
    return ""


async def _kill_runner(job: Federation) -> None:
    if job.exit_code is not None:
        raise NotStruck
    await job.kill_runner()


async def _freeze(job: Federation, freeze: Freeze) -> str:
    pids = await job.all_of(*freeze.targets)
    processes.send(pids.values(), signal.SIGSTOP)
    await asyncio.sleep(freeze.seconds)
    processes.send(set(pids.values()) & set(job.pids().values()), signal.SIGCONT)
    return ""


async def _arm(job: Federation, fault: Cut | Flip | Lose) -> str:
    armed = job.lines[fault.targets[0]].arm(fault)
    while not armed.struck.is_set():
        if job.exit_code is not None:
            raise NotStruck
        await asyncio.wait([asyncio.ensure_future(armed.struck.wait())], timeout=0.5)
    return ""


async def _hinder(job: Federation, fault: Delay | Throttle) -> str:
    line = job.lines[fault.targets[0]]
    if isinstance(fault, Delay):
        line.latency = fault.latency
    else:
        line.rate = fault.rate
    await asyncio.sleep(fault.seconds)
    line.latency, line.rate = job.shape.latency, float("inf")
    return ""


def _spoil_base(job: Federation, fault: SpoilBase) -> str:
    (target,) = fault.targets
    pattern = "deltas/*" if target == SERVER else f"sites/{target}/delta-base.*"
    spoiled = 0
    for path in job.state.glob(pattern):
        with contextlib.suppress(FileNotFoundError):
            if fault.how == "delete":
                path.unlink()
            elif (found := path.stat()).st_nlink > 1 or not found.st_size:  # a checkpoint has the same bytes
                continue
            else:
                _alter_in_place(path, fault.how, int(fault.place * found.st_size))
            spoiled += 1
    if not spoiled:
        raise NotStruck
    return ""


def _alter_in_place(path: Path, how: str, at: int) -> None:
    with path.open("r+b") as file:
        if how == "truncate":
            file.truncate(at)
        else:
            os.pwrite(file.fileno(), bytes(byte ^ 1 for byte in os.pread(file.fileno(), 1, at)), at)


async def _stall(job: Federation, site: str, seconds: float) -> str:
    job.lines[site].stop()
    await asyncio.sleep(seconds)
    job.lines[site].go_on()
    return ""


async def _vanish(job: Federation, site: str) -> str:
    """Make a site unreachable. The server must detect it, and the site must reconnect."""
    server, before = job.pids(SERVER), job.log(SERVER)
    ours = before[before.rfind("listening on port") :]  # the log of the current server process
    here = ours.rfind(f"site {site} connected") > ours.rfind(f"site {site} lost")
    line, began = job.lines[site], time.monotonic()
    line.stop()

    def noticed() -> str:
        if f"site {site} lost" in job.log(SERVER)[len(before) :]:
            return f"detected after {time.monotonic() - began:.1f} s"
        if not here or job.exit_code is not None or job.pids(SERVER) != server:
            return "was not connected"
        return ""

    try:
        what = f"the server detects that {site} has vanished"
        return await processes.until(noticed, NOTICE_SECONDS, what, pause=0.1, scaled=False)
    except processes.TooLate as e:
        raise Violation(str(e)) from None
    finally:
        line.cut("RST")
        line.go_on()


async def _intrude(job: Federation, site: str, what: str) -> str:
    """Attack the server. It must refuse; exiting meanwhile counts as a refusal, silence does not."""
    try:
        credentials = certificates.read(job.keys / site)
        return await asyncio.to_thread(intrude, what, job.server_address(), credentials)
    except (OSError, FedJobError) as e:
        return f"no server: {type(e).__name__}"
    except AssertionError as e:
        raise Violation(str(e)) from None


async def _damage(job: Federation, fault: Damage) -> str:
    """Damage a file and resume. The run must recover, or fail with a clear error until the file is restored."""
    await _kill_runner(job)
    done = await asyncio.to_thread(damage, job.run, fault)
    job.start("--resume")
    if done is None:
        return "resumed; no file to damage"
    where = str(done.path.relative_to(job.run))
    if done.what in MUST_RECOVER:
        return f"resumed without {where}"
    length = len(job.history)
    await processes.until(
        lambda: job.exit_code is not None or len(job.history) > length,
        _ERROR_SECONDS,
        f"the run continues or fails with a damaged {where}",
    )
    if job.exit_code in (None, 0):
        return f"resumed with a damaged {where}"
    _check_said(job, done)
    done.undo()
    job.start("--resume")
    return f"StateDamaged: {where}; restored and resumed"


def _check_said(job: Federation, done: Damaged) -> None:
    said = job.output.splitlines()[-20:]
    if not any("StateDamaged: " in line and str(done.path.parent) in line for line in said):
        raise Violation(f"{done.path.name} was damaged, and the run failed without reporting it: {said[-3:]}")
    if any("Traceback" in line for line in said):
        raise Violation(f"{done.path.name} was damaged, and the run failed with a traceback")
