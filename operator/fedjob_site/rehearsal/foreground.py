"""One container of a rehearsal, as a process of the local run: `python -m fedjob_site.rehearsal.foreground FOLDER`.

Unlike a site's supervisor, it ends with its parent, and can be started again. It imports nothing slow.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from fedjob.local.subreaper import PR_SET_PDEATHSIG

from ..launcher import supervisor
from ..launcher.supervisor import Orders

_PLAN_FILE: Final = "plan.json"
_COMMAND_SECONDS: Final = 120.0


@dataclass(frozen=True)
class Plan:
    """A container, and the commands that run before its start and after its end."""

    orders: Orders
    before: list[list[str]]
    after: list[list[str]]


def write_plan(plan: Plan, folder: Path) -> list[str]:
    """Store a plan in a private folder, and return the command that carries it out. Raises OSError."""
    (folder / _PLAN_FILE).write_text(json.dumps(asdict(plan)), encoding="utf-8")
    return [sys.executable, "-P", "-m", __name__, str(folder)]


def main(folder: str) -> int:
    """Run the container of a folder, and return its exit code."""
    signalled = supervisor.catch_signals()
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGTERM))  # SIGKILL would leave the container running
    os.chdir(folder)
    plan = json.loads(Path(_PLAN_FILE).read_bytes())
    orders = Orders(**plan["orders"])
    Path(supervisor.SOCKET_FILE).unlink(missing_ok=True)
    _run_commands(plan["before"], orders)
    try:
        return supervisor.supervise(orders, signalled)
    finally:
        _run_commands(plan["after"], orders)


def _run_commands(commands: list[list[str]], orders: Orders) -> None:
    for command in commands:
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(command, env=orders.environment, capture_output=True, timeout=_COMMAND_SECONDS, check=False)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
