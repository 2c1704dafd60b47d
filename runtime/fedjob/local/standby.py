"""The first server of `fedjob run`, which starts early, so that it and the command load their code side by side.

This module imports nothing slow. The other end is `server.standby`.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from ..base.environment import local_server_environment
from .subreaper import die_with_parent

_COMMAND = (sys.executable, "-P", "-m", "fedjob.server.standby")  # -P: the user's folder may contain a signal.py


@dataclass(frozen=True)
class Standby:
    """A server process that waits for its job."""

    process: subprocess.Popen[bytes]
    environment: Mapping[str, str]

    def assign(
        self, config: str, folder: Path, log: Path, environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes] | None:
        """Give the process its job and return it; None if it has had one, has died, or has another environment."""
        pipe = self.process.stdin
        if pipe is None or pipe.closed:
            return None
        with contextlib.suppress(BrokenPipeError), pipe:
            if environment == self.environment:
                pipe.write(b"\0".join(os.fsencode(str(path)) for path in (folder, log, config)))
                pipe.flush()
                return self.process
        return None


@contextlib.contextmanager
def standby_server() -> Iterator[Standby | None]:
    """Start a server, and kill it after the block. None if it cannot start early; the supervisor then starts one."""
    standby = _start(local_server_environment())
    if standby is None:
        yield None
        return
    with standby.process:
        try:
            yield standby
        finally:
            standby.process.kill()


def _start(environment: Mapping[str, str]) -> Standby | None:
    if (paths := environment.get("PYTHONPATH")) and not all(map(os.path.isabs, paths.split(os.pathsep))):
        return None  # a server resolves them in its run folder
    with contextlib.suppress(OSError), tempfile.TemporaryFile() as out:
        process = subprocess.Popen(
            _COMMAND,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            preexec_fn=die_with_parent,  # its fork hooks lose no Ctrl-C, as `cli.main` exits within the handler
        )
        return Standby(process, environment)
    return None
