"""A server that loads its code before its job is known: `python -m fedjob.server.standby`, see `local.standby`.

Its stdin brings three paths, separated by NUL: the working folder, the log and the configuration. Until then, stdout and
stderr are one temporary file.
"""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path

from ..base.imports import gc_paused


def main() -> int:
    """Load the server, wait for a job and run it; return the exit code."""
    try:
        with gc_paused(freeze=True):
            from ..api.config import ServerConfig
            from .__main__ import main as serve

            ServerConfig.model_rebuild()
    finally:  # the error of an import belongs in the job's log too
        _await_job()
    return serve()


def _await_job() -> None:
    """Take the folder, output and argument that `python -m fedjob.server` would have. Exit if no job comes."""
    if not (paths := sys.stdin.buffer.read()):
        sys.exit(0)
    folder, log, config = map(os.fsdecode, paths.split(b"\0"))
    early_output = os.pread(1, os.fstat(1).st_size, 0)
    with Path(log).open("ab") as out:
        os.dup2(out.fileno(), 1)
        os.dup2(out.fileno(), 2)
    with contextlib.suppress(OSError):  # a full disk
        os.write(1, early_output)
    os.chdir(folder)
    sys.argv[1:] = [config]


if __name__ == "__main__":
    sys.exit(main())
