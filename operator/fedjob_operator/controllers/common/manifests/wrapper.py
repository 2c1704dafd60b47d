"""Commands that run a function of the image's fedjob before a job's own command, if the image has it.  PURE"""

from __future__ import annotations

import re
from collections.abc import Sequence

from .pod import literal

_PYTHON = re.compile(r"(.*/)?python[0-9.]*")
_ANY_PYTHON = 'command -v python3 >/dev/null && exec python3 -c "$0" "$@"; '
# The job's files must not shadow fedjob's modules. An image with an earlier fedjob runs the command by itself.
_LAUNCH = """import os, sys
sys.path[:] = filter(None, sys.path)
try:
    from fedjob.training.launch import main
except ImportError:
    import signal
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execvp(sys.argv[2], sys.argv[2:])
main(sys.argv[1:])"""


def launch(command: Sequence[str], processes: int = 1) -> list[str]:
    """Return a command that starts in a writable copy of its code, with its share of the CPUs as threads."""
    return [*run_python(_LAUNCH, command[0], otherwise='shift; exec "$@"'), str(processes), *command]


def run_python(code: str, program: str, otherwise: str) -> list[str]:
    """Return the words that run Python code in the image of a program. otherwise: for the shell, if it finds no Python."""
    if _PYTHON.fullmatch(program):
        return [program, "-c", code]
    return ["/bin/sh", "-c", literal(_ANY_PYTHON + otherwise), code]
