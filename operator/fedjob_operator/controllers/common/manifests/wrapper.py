"""Commands that check the release of an image's fedjob, and then call it.  PURE"""

from __future__ import annotations

import re
from collections.abc import Sequence
from textwrap import indent

from fedjob.base.releases import OLDEST_SUPPORTED

from ....resources.image_rejection import RECORD
from .pod import literal

_PYTHON = re.compile(r"(.*/)?python[0-9.]*")
_ANY_PYTHON = 'command -v python3 >/dev/null && exec python3 -c "$0" "$@"; '
_OLDEST = ".".join(map(str, OLDEST_SUPPORTED))
_FOR_THE_LOG = f"the version of fedjob in this image is %s, expected {_OLDEST} or later; rebuild the image"
_RUN_BY_ITSELF = """import signal
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
os.execvp(sys.argv[2], sys.argv[2:])"""


def launch(command: Sequence[str], processes: int = 1) -> list[str]:
    """Return a command that starts in a writable copy of its code, with its share of the CPUs as threads.

    A command that has its fedjob elsewhere, such as in a conda environment, runs by itself. The server then checks the
    release of its client.
    """
    code = call_main("fedjob.training.launch", without_fedjob=_RUN_BY_ITSELF)
    return [*run_python(code, command[0], otherwise='shift; exec "$@"'), str(processes), *command]


def call_main(module: str, without_fedjob: str) -> str:
    """Return Python code that passes its arguments to `main` of a module, unless fedjob's release is unsupported.

    without_fedjob: code that replaces the process if this Python cannot import fedjob.
    """
    return f"{check_release(without_fedjob)}\nfrom {module} import main\nmain(sys.argv[1:])"


def check_release(without_fedjob: str = "pass") -> str:
    """Return Python code that exits unless it finds a supported fedjob. `resources.image_rejection` reads its output."""
    # The job's files must not shadow fedjob's modules. `os._exit` skips the exit handlers of fedjob, which could write
    # another termination message.
    return f"""import os, sys
sys.path[:] = filter(None, sys.path)
try:
    from fedjob import __version__ as version
except ImportError:
    version = ""
{indent(without_fedjob, "    ")}
if [int(number) for number in version.split(".")[:2] if number] < {list(OLDEST_SUPPORTED)}:
    print({RECORD!r} % version, file=sys.stderr)
    print({_FOR_THE_LOG!r} % (version or "none"), file=sys.stderr, flush=True)
    os._exit(1)"""


def run_python(code: str, program: str, otherwise: str) -> list[str]:
    """Return the words that run Python code in the image of a program. otherwise: for the shell, if it finds no Python."""
    if _PYTHON.fullmatch(program):
        return [program, "-c", code]
    return ["/bin/sh", "-c", literal(_ANY_PYTHON + otherwise), code]
