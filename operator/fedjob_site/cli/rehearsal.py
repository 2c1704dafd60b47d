"""Runs the checks of `join` and `apply` as the service will run: under its manager, with its groups and variables.

The command starts this module as a process, sends it a line with the request, and reads a line with the findings.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from fedjob.base.terminal import emit
from fedjob.errors import FedJobError
from fedjob.jobfile import JobFileError

from .. import config as configuration
from .. import systemd
from ..config import Config
from ..home import Home
from ..trial import Finding
from . import checks

_UNDER_MANAGER: Final = (
    "systemd-run", "--user", "--pipe", "--wait", "--quiet", "--collect",
    "--property=KillMode=process", "--property=Delegate=yes",  # as in the unit
)  # fmt: skip
_NO_MANAGER: Final = (
    "the trial has run in this shell, because `systemd-run --user` fails; "
    "log in with ssh or `machinectl shell`, as sudo and su start no user session"
)


@dataclass(frozen=True)
class _Request:
    """text: of site.yaml. variables: to add for the checks. shell: the command's variables that engines read."""

    home: str
    text: str
    queue_seconds: float
    variables: Mapping[str, str]
    shell: Mapping[str, str]


def check(text: str, config: Config, home: Home, queue_seconds: float) -> list[Finding]:
    """Return what is wrong with a machine for the settings in a text. Raises OSError."""
    has_manager = systemd.is_running() and bool(systemd.ask(*_UNDER_MANAGER, "echo", "yes"))
    variables = systemd.find_variables(home, config)
    request = _Request(str(home.path), text, queue_seconds, variables, checks.select_engine_variables(os.environ))
    command = [sys.executable, "-P", "-m", __name__]
    if has_manager:
        for_python = [f"--setenv={name}={variables[name]}" for name in systemd.PYTHON_VARIABLES if name in variables]
        command = [*_UNDER_MANAGER, *for_python, *command]
    findings = _exchange(command, request)
    if systemd.is_running() and not has_manager:
        findings.append(Finding(_NO_MANAGER, is_fatal=False, leaves_doubt=True))
    return findings


def _exchange(command: list[str], request: _Request) -> list[Finding]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            process.stdin.write(json.dumps(asdict(request)).encode() + b"\n")
        answer = process.stdout.readline()
    if not answer:
        remedy = f"if Python needs {' or '.join(systemd.PYTHON_VARIABLES)}, add that to `environment` in site.yaml"
        return [Finding(f"the trial has ended with exit code {process.returncode}; {remedy}")]
    return [Finding(**fields) for fields in json.loads(answer)]


def _main() -> None:
    signal.signal(signal.SIGINT, lambda *_: None)  # the command closes the pipe, which also works under systemd
    os.umask(0o077)
    request = _Request(**json.loads(sys.stdin.readline()))
    os.environ.update(request.variables)
    with contextlib.suppress(asyncio.CancelledError, BrokenPipeError):
        findings = asyncio.run(_answer(request))
        emit(json.dumps(list(map(asdict, findings))) + "\n")


async def _answer(request: _Request) -> list[Finding]:
    _cancel_when_input_closes()
    home = Home(Path(request.home))
    config = configuration.parse(request.text, "site.yaml", home.path)
    try:
        before = home.read_config()
    except FedJobError, JobFileError:
        before = None
    try:
        findings = await checks.check_machine(config, home, before, request.queue_seconds)
    except OSError as e:
        findings = [Finding(f"{e.filename}: {e.strerror}" if e.filename else str(e))]
    has_failed = not all(finding.has_passed for finding in findings)
    return [*findings, *checks.compare_with_shell(request.shell, has_failed=has_failed)]


def _cancel_when_input_closes() -> None:
    """Have an interrupted trial remove its container and its batch job."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None

    def cancel() -> None:
        loop.remove_reader(sys.stdin)
        task.cancel()

    loop.add_reader(sys.stdin, cancel)


if __name__ == "__main__":
    _main()
