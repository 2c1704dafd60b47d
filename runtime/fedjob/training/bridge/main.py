"""The process of `fedjob bridge`: options, signals and exit code. It needs no typer, which training images lack."""

from __future__ import annotations

import argparse
import logging
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from ... import client as api
from ...api.config import is_site
from ...client.process import first_error
from ...errors import FedJobError
from ...telemetry import logs
from . import LATENCY_SECONDS
from .errors import BridgeError
from .folder import SiteFolder
from .loop import Bridge
from .support import refusal
from .trainer import check_program

log = logging.getLogger("fedjob")


class _Terminated(BaseException):
    """SIGTERM has arrived."""


def main(arguments: list[str]) -> int:
    """Run the bridge with the arguments after `fedjob bridge`; return its exit code."""
    usage = "%(prog)s [--folder PATH] [--init] [--latency-wait SECONDS] [-- COMMAND...]"
    parser = argparse.ArgumentParser("fedjob bridge", usage, allow_abbrev=False)
    parser.add_argument("--folder")
    parser.add_argument("--init", action="store_true")
    parser.add_argument("--latency-wait", type=int, default=LATENCY_SECONDS)
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:end])
    return run(arguments[end + 1 :], options.folder, options.latency_wait, init=options.init)


def run(command: Sequence[str], folder: str | None, latency_seconds: int, *, init: bool) -> int:
    """Run the bridge; return its exit code, which is that of a training script, or 2 for wrong options."""
    logs.show_info(log)
    if problem := _misuse(command, folder, latency_seconds):
        log.error("fedjob bridge: %s", problem)
        return 2
    try:
        with api.init() as client:
            previous = signal.signal(signal.SIGTERM, _terminate)
            try:
                _serve(client, command, folder, latency_seconds, init=init)
            except _Terminated:
                # The trainer has stopped. End as any script does, without a farewell: a restart may follow.
                signal.signal(signal.SIGTERM, previous)
                signal.raise_signal(signal.SIGTERM)
                return 128 + signal.SIGTERM
            finally:
                signal.signal(signal.SIGTERM, previous)
    except FedJobError as e:
        log.error("%s: %s", type(e).__name__, e)
        first_error.leave(e)
        return e.exit_code
    return 0


def _misuse(command: Sequence[str], folder: str | None, latency_seconds: int) -> str:
    if not (command or folder):
        return "expected a command, as in `-- Rscript train.R`, or --folder for a trainer that another system starts"
    if latency_seconds < 0:
        return f"--latency-wait is {latency_seconds}, expected 0 or more seconds"
    return "" if is_site() else "no job has started it; put it in spec.trainer.command, then use `fedjob run job.yaml`"


def _serve(client: api.Client, command: Sequence[str], folder: str | None, latency_seconds: int, *, init: bool) -> None:
    if why := refusal(client.config, client.ranks.world_size):
        raise BridgeError(why)
    if command:
        check_program(command[0])
    shared = Path(folder).expanduser() if folder else client.config.work / "bridge"
    try:
        tasks = SiteFolder(shared, client.config.site, client.get_config()["job"])
        Bridge(client, tasks, command, latency_seconds).serve(init=init)
    except OSError as e:
        fix = "the bridge needs a writable --folder with free space, in which only it deletes tasks"
        raise BridgeError(f"{e.filename or shared}: {e.strerror}; {fix}") from None


def _terminate(*_: object) -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a second one must not cut the trainer's grace period short
    raise _Terminated
