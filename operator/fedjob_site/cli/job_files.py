"""What jobs leave on the machine: the logs of their scripts, their outputs, and audit logs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import sys
import time
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from fedjob.api.v1alpha1.fields import can_be_job
from fedjob.base.terminal import say
from fedjob.base.text.formatting import names_text
from fedjob.base.text.sanitize import one_line
from fedjob.cluster.errors import ClusterError, ExecFailed
from fedjob.cluster.events import listening
from fedjob.cluster.logs.log_merge import shorten
from fedjob.cluster.printer import Printer
from fedjob.cluster.sites import read_outputs, site_download
from fedjob.cluster.sites.audit_files import FILES_ON_CLAIM, read_segment, read_stream
from fedjob.errors import ConfigError
from fedjob.trust.audit import AUDIT_FOLDER, SEGMENT_LABEL
from fedjob.trust.audit.chain import LOG_FIELD
from fedjob.trust.audit.logs import Logs
from fedjob_operator import names

from ..home import NAMESPACE, Home

_BLOCK_BYTES: Final = 1 << 20
_LOOK_SECONDS: Final = 0.5
_AUDIT_LINE: Final = f'{{"{LOG_FIELD}":'


def print_logs(home: Home, job: str, *, follows: bool) -> None:
    """Print the logs of a job's containers. Raises ClusterError if it has none."""
    home.read_config()
    folder = home.logs / _check_name(job)
    if not (folder.is_dir() or follows):
        others = sorted(path.name for path in home.logs.glob("[a-z]*"))
        known = f"these have: {names_text(others, 10)}" if others else "no script has run yet"
        raise ClusterError(f"no job {job} has a log; {known}")
    printed: dict[int, int] = {}  # bytes by inode, which a log keeps when it is rotated
    while True:
        with contextlib.suppress(FileNotFoundError):  # rotated or cleaned up meanwhile
            for path in sorted(folder.glob("*"), key=lambda path: (path.stat().st_mtime_ns, path.suffix == ".log")):
                _print_new_lines(path, printed, waits_for_end=follows)
        if not follows:
            return
        time.sleep(_LOOK_SECONDS)


def _print_new_lines(path: Path, printed: dict[int, int], *, waits_for_end: bool) -> None:
    with path.open("rb") as file:
        found = os.fstat(file.fileno())
        if found.st_ino not in printed or found.st_size < printed[found.st_ino]:
            say(f"==> {path.name}", err=True)
            printed[found.st_ino] = 0
        file.seek(printed[found.st_ino])
        while line := file.readline(_BLOCK_BYTES):
            if waits_for_end and not line.endswith(b"\n") and len(line) < _BLOCK_BYTES:
                return
            printed[found.st_ino] += len(line)
            text = line.decode(errors="replace").removesuffix("\n")
            if not text.startswith(_AUDIT_LINE):  # `audit show` has these
                say(shorten(text))


def download(home: Home, job: str, to: Path | None, folder: str, most_bytes: int) -> None:
    """Copy a job's outputs. Raises ClusterError."""
    config = home.read_config()
    claim = config.policy.outputs.claim or ""
    name = _check_name(job)
    asked = site_download.Request(name, to or Path(name), folder, claim, "", most_bytes)
    with listening(Printer()):
        asyncio.run(site_download.copy(partial(_read_outputs, config.claims[claim]), asked, claim))


async def _read_outputs(top: Path, *arguments: object) -> AsyncGenerator[bytes]:
    """Run the program that reads a claim on a cluster."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-I", read_outputs.__file__, str(top), *map(str, arguments)),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        while data := await process.stdout.read(_BLOCK_BYTES):
            yield data
        words = await process.stderr.read()
        if exit_code := await process.wait():
            raise ExecFailed(exit_code, words.decode(errors="replace").strip())
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


def _check_name(given: str) -> str:
    """Return a job's name without its namespace at the hub."""
    name = given.rpartition("/")[2]
    if not can_be_job(name):
        raise ConfigError(f"JOB: {one_line(given, 80)} is not the name of a job; `fedjob-site status` lists them")
    return name


@dataclass(frozen=True)
class AuditSources:
    """All audit logs of a site. Implements `Sources`."""

    home: Home
    has_archives = True

    def read(self, *, may_be_empty: bool = False) -> Logs:
        """See `Sources.read`."""
        logs = Logs()
        with contextlib.closing(self.home.open_database()) as database:
            for segment in database.select(names.CONFIG_MAP.name, NAMESPACE, {SEGMENT_LABEL: "true"}):
                read_segment(logs, f"{self.home.database_file.name}/{segment['metadata']['name']}", segment)
        folder = self.home.read_config().audit_folder / AUDIT_FOLDER
        for writer, pattern in FILES_ON_CLAIM.items():
            for path in sorted(folder.glob(pattern)):
                _read_regular_file(logs, path, writer)
        if not (logs.chains or logs.problems or may_be_empty):
            raise ConfigError("the site has no audit entries yet; its service writes the first when it starts")
        return logs


def _read_regular_file(logs: Logs, path: Path, writer: str) -> None:
    """Add a log, unless a script has put a link or a pipe in its place."""
    if not stat.S_ISREG(path.lstat().st_mode):
        return
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        read_stream(logs, str(path), file, stored=True, writer=writer)
