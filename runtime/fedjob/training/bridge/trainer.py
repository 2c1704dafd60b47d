"""The trainer's process for one task. On Linux, it ends with the bridge, and its descendants end with it."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ...api.config import DATA_VARIABLE, OUTPUT_VARIABLE
from ...local import subreaper
from .errors import BridgeError

_GRACE_SECONDS = 5
_WRAPPER, _KILL = (subreaper.COMMAND, subreaper.END_NOW) if sys.platform == "linux" else ((), signal.SIGKILL)


def check_program(program: str) -> None:
    """Raise BridgeError unless a program can be started."""
    if shutil.which(program) is None:
        fix = "install it where the bridge runs, or name a script's interpreter, as in: -- Rscript train.R"
        raise BridgeError(f"cannot start the trainer {program!r}: not found, or not executable; {fix}")


class Trainer:
    """A run of the command, with the task's folder as its last argument."""

    def __init__(self, command: Sequence[str], task: Path) -> None:
        public = (DATA_VARIABLE, OUTPUT_VARIABLE)  # with the others, a batch job could join as the site by mistake
        variables = {k: v for k, v in os.environ.items() if k in public or not k.startswith("FEDJOB_")}
        self._program = command[0]
        self._process = subprocess.Popen(
            [*_WRAPPER, *command, str(task)], env=variables, stdin=subprocess.DEVNULL, process_group=0
        )

    def has_finished(self) -> bool:
        """Return whether the command has exited with code 0. Raises BridgeError if it has failed."""
        if code := self._process.poll():
            how = f"exited with code {code}" if code > 0 else f"was killed by signal {-code}"
            raise BridgeError(f"the trainer {self._program!r} {how}; its output is in the site's log")
        return code == 0

    def stop(self) -> None:
        """End the command if it runs: with SIGTERM, and after a grace period with SIGKILL."""
        for number in (signal.SIGTERM, _KILL):
            if self._process.poll() is None:
                with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(self._process.pid, number)
                    self._process.wait(_GRACE_SECONDS)
