"""The steps of a local run that `fedjob run` and `fedjob.run` share, from the choice of its mode to its report."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

from rich.console import Console

from ..results import run_folder
from ..results.export.run_adapters import complete_adapters
from ..results.report.page import write_reports
from ..results.trackers.companion import Companion
from ..results.views.live import showing
from .debug_run import DebuggedScripts, debug_job
from .memory_need import NoMemory
from .mode import Mode
from .processes import prepared
from .run import Run
from .scripts import PerTaskScripts, PooledScripts, Scripts
from .snapshots import delete_own_snapshots
from .supervisor import supervise


def choose_mode(*, in_place: bool, has_generated_sites: bool, per_task: bool = False, debug: bool = False) -> Mode:
    """Return the mode for the options of a run without containers. The caller has checked their combination."""
    if debug:
        return DebuggedScripts(in_place=in_place, has_generated_sites=has_generated_sites)
    if per_task:
        return PerTaskScripts(in_place=in_place)
    if has_generated_sites:
        return PooledScripts(in_place=in_place)
    return Scripts(in_place=in_place)


def choose_directory(runs: Path, job: str, *, resume: bool) -> Path:
    """Return the job's latest run directory to resume it, or else a new one. Raises ConfigError and OSError."""
    return run_folder.latest(runs, job) if resume else run_folder.claim(runs, job)


def announce(run: Run, mode: Mode, shown: Path, say: Callable[[str], object], *, resume: bool) -> None:
    """Say which job runs where, and how. shown: the run directory as the user would write it."""
    say(f"{'resuming' if resume else 'running'} {run.job.metadata.name} in {shown}")
    if note := mode.describe(run.job.spec):
        say(note)


def execute(run: Run, mode: Mode, trackers: Companion, screen: Console, *, resume: bool) -> int:
    """Prepare a run, and show its progress until it ends; return its exit code.

    The trackers start once the run holds its directory. Raises FedJobError and KeyboardInterrupt.
    """
    code = _run_processes(run, mode, trackers, screen, resume=resume)
    if code == 0:
        delete_own_snapshots(run)
    return code


def _run_processes(run: Run, mode: Mode, trackers: Companion, screen: Console, *, resume: bool) -> int:
    if isinstance(mode, DebuggedScripts):  # no live view, as a debugger needs the terminal
        with prepared(run, mode, resume=resume):
            trackers.start()
            return debug_job(run, to_stderr=screen.stderr)
    with showing(run.status, screen, run.folder):
        try:
            with prepared(run, mode, resume=resume, awaits_scripts=True):
                trackers.start()
                return supervise(run)
        except NoMemory:
            if not resume:  # like any run that is rejected
                shutil.rmtree(run.folder, ignore_errors=True)
            raise


def write_results(run: Run, shown: Path) -> Path | None:
    """Complete the model's files and write the report of a run that has ended; return the report's path.

    A report that cannot be written does not change how the job ended: the result is None, and `run.unwritten` says why.
    shown: the run directory as the user would write it.
    """
    complete_adapters(shown, run.job.spec.model.base, is_local=True)
    try:
        return write_reports(shown)
    except (OSError, ValueError) as e:
        run.unwritten = run.unwritten or f"report.html: {getattr(e, 'strerror', None) or e}"
        return None
