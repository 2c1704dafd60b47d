"""The audit log of a site's client: what left the site, recorded before it leaves.

Each entry continues the last one in the file, under a lock, so that restarts of the script and a process that is being
replaced keep one chain. In a cluster, entries also go to the pod's log.
"""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import logging
import os
import secrets
import sys
import threading
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ...api.config import SiteConfig, audit_file, audit_head_file
from ...api.limits import AUDIT_ENTRY
from ...base.files import make_folder, read_at, sync_descriptor, sync_folder, write_at
from ...errors import AuditUnwritable
from ...trust.audit import chain
from ..process import first_error

log = logging.getLogger("fedjob")
_REQUIRED = (
    "cannot write the site's audit log: {}; nothing leaves the site without it, as the SitePolicy sets audit.claim. "
    "The site must give that claim free space, and make it writable for the pod's group"
)
_STDERR = 2  # whatever the script has done to `sys.stderr` and to its loggers
_lock = threading.RLock()  # a file lock excludes only other processes; a signal handler may leave the job


class ClientAudit:
    """The chain of one site in one job. Records nothing in a process that is given no log, as in `fedjob.testing`."""

    def __init__(self, config: SiteConfig) -> None:
        self._config = config
        self._file = audit_file() if config.server else None  # a simulated site has no server
        self._in_pod = config.log == "json"
        self._failed = False
        self._head = self._new_chain()
        self._last: chain.Entry | None = None
        self._written = b""  # the line of that entry in the file, between its line ends
        self._final = False
        if self._file and (file := audit_head_file()):
            atexit.register(self._leave_head, Path(file), os.getpid())  # runs after the client has left the job

    def record(self, event: str, /, **facts: Any) -> None:
        """Append an entry. Any thread may call this.

        facts: JSON values, or digests as bytes. Raises AuditUnwritable if the site requires a log and the entry is
        not stored; what it describes must then not leave.
        """
        if self._config.require_audit and not self._file:
            raise AuditUnwritable(_REQUIRED.format("this process was started without it"))
        if self._file is None:
            return
        facts = {"job": self._config.job, "attempt": self._config.attempt, **facts}
        with _lock:
            if self._file and not self._failed:
                try:
                    self._append(Path(self._file), event, facts)
                    return
                except OSError as e:
                    self._fail(f"{self._file}: {e.strerror or e}")
            self._tell(chain.following(self._head, datetime.now(UTC), event, facts))

    def finish(self) -> None:
        """Note that the script has done its part, so that the last entry may become the termination message."""
        self._final = True

    def _leave_head(self, file: Path, process: int) -> None:
        """Give the last entry to the site's operator, as the pod's termination message.

        After a failure an empty file stays so, and the kubelet takes the end of the log, which has that entry too.
        """
        if process != os.getpid() or self._last is None:
            return
        first_error.leave()
        has_succeeded = self._final and not hasattr(sys, "last_value")
        with contextlib.suppress(OSError):
            if has_succeeded or file.stat().st_size:
                with file.open("a", encoding="ascii") as out:
                    out.write(self._last.log_line)

    def _new_chain(self) -> chain.Head:
        return chain.Head(f"client/{self._config.site}/{self._config.uid}/{secrets.token_hex(4)}")

    def _fail(self, cause: str) -> None:
        """Raise AuditUnwritable, or go on without the file if the site has not asked for a log."""
        if self._config.require_audit:
            raise AuditUnwritable(_REQUIRED.format(cause))
        rest = "later entries are only in this log" if self._in_pod else "later entries are lost"
        log.warning("cannot write the audit log: %s; %s", cause, rest)
        self._failed, self._head = True, self._new_chain()  # the next process continues the chain of the file

    def _append(self, path: Path, event: str, facts: Mapping[str, Any]) -> None:
        fd = _open(path)  # for each entry: NFS shows others' writes only then
        try:
            with contextlib.suppress(OSError):  # a file system without locks
                fcntl.lockf(fd, fcntl.LOCK_EX)
            size = os.fstat(fd).st_size
            end, head = (size, self._head) if self._is_last(fd, size) else _last_entry(fd, size)
            own = self._head
            if own.seq and (head is None or (head.chain == own.chain and head.seq < own.seq)):
                head = own  # the file was rotated or cut; a new chain would hide what is missing
            now, entries = datetime.now(UTC), []
            if end < size:
                torn = {"job": self._config.job, "bytes": size - end}
                entries.append(chain.following(head or self._new_chain(), now, "torn", torn))
                head = entries[0].head
            entries.append(chain.following(head or self._new_chain(), now, event, facts))
            lines = [entry.line.encode() for entry in entries]
            separator = b"\n" if end and read_at(fd, 1, end - 1) != b"\n" else b""
            self._write(fd, separator + b"".join(lines), end, size)
        finally:
            os.close(fd)
        if not end:
            sync_folder(path.parent)
        for entry in entries:
            self._tell(entry)
        self._written = b"\n" + lines[-1]

    def _is_last(self, fd: int, size: int) -> bool:
        """Return whether the file ends with this process's last entry, which then need not be parsed."""
        length = len(self._written)
        return 0 < length <= size and read_at(fd, length, size - length) == self._written

    def _write(self, fd: int, data: bytes, end: int, size: int) -> None:
        try:
            if end < size:
                os.ftruncate(fd, end)
            write_at(fd, data, end)
            if self._in_pod or self._config.require_audit:  # a local trial does not wait for the disk in each round
                sync_descriptor(fd)
        except OSError:  # a full disk may take half a line
            with contextlib.suppress(OSError):
                os.ftruncate(fd, end)
            raise

    def _tell(self, entry: chain.Entry) -> None:
        self._head, self._last, self._written = entry.head, entry, b""
        if self._in_pod:
            with contextlib.suppress(OSError):
                os.write(_STDERR, entry.log_line.encode())


def _open(path: Path) -> int:
    try:
        return os.open(path, os.O_RDWR)
    except OSError:
        make_folder(path.parent)
        return os.open(path, os.O_RDWR | os.O_CREAT, 0o666)


def _last_entry(fd: int, size: int) -> tuple[int, chain.Head | None]:
    """Return where the next entry belongs, and the head that it continues, None for a new chain.

    Only what an interrupted write leaves is given up: a last line without its end, or with blocks of zeros. Other
    damage stays for `fedjob audit verify` to find.
    """
    end = size
    for window in (4096, 2 * AUDIT_ENTRY.value + 2):  # most entries are short
        tail = read_at(fd, min(window, size), max(size - window, 0))
        if size <= window or tail.count(b"\n") > 2:
            break
    lines = tail.splitlines(keepends=True)
    if lines and _head_of(lines[-1]) is None and (not lines[-1].endswith(b"\n") or b"\0" in lines[-1]):
        end -= len(lines.pop())
    return end, _head_of(lines[-1]) if lines else None


def _head_of(line: bytes) -> chain.Head | None:
    try:
        return chain.read(line).head
    except chain.InvalidEntry:
        return None
