"""The folder that the bridge shares with its trainer: status.json, and a subfolder for each task.

A task's name has the digest of all its inputs, by which a restarted bridge finds it, and a random part, so that an
earlier run of the trainer cannot write into the folder of a later one.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import logging
import os
import re
import secrets
import shutil
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from blake3 import blake3

from ...base.files import atomic_writer
from ...tensors.dtypes import Bytes
from .errors import BridgeError
from .reading import RESULT, names
from .result import INIT, VERSION
from .tensors import encoded

log = logging.getLogger("fedjob")
_TASK, _CANCELLED = "task.json", "cancelled"
_NAME = re.compile(r"(init|train|evaluate)-[0-9a-f]{32}-[0-9a-f]{8}")


class SiteFolder:
    """A site's part of the shared folder, locked until the process ends. Raises BridgeError and OSError."""

    def __init__(self, shared: Path, site: str, job: Mapping[str, str]) -> None:
        self.path, self._job = shared.absolute() / site, job
        self.path.mkdir(parents=True, exist_ok=True)
        # The shared folder's permissions say who the trainer may be, whatever the umask.
        self._mode = stat.S_IMODE(shared.stat().st_mode) & ~stat.S_ISVTX | stat.S_IRWXU
        _permit(self.path, self._mode & ~0o022)
        lock = os.open(self.path / ".lock", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o666)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise BridgeError(f"{self.path} is in use by another bridge; give each job its own --folder") from None
        except OSError as e:  # some parallel file systems have no locks
            log.warning("cannot lock %s: %s; use it for one job at a time", self.path, e.strerror)

    def announce(self, state: str, task: Path | None = None) -> None:
        """Write status.json."""
        status = {"version": VERSION, "job": self._job, "state": state, "task": task.name if task else None}
        self._write(self.path / "status.json", [_json(status)])

    def prepare(self, task: Mapping[str, Any], trees: Mapping[str, Any], *, finished_only: bool) -> Path:
        """Return the folder of a task: that of an earlier run of the bridge if it is usable, else a new one.

        task: the fields of task.json. trees: by file name. finished_only: a folder without a result is not usable.
        """
        digest = blake3(_json({"task": task, "files": list(trees)}))
        for tree in trees.values():
            for chunk in encoded(tree):
                digest.update(chunk)
        prefix = f"{task['kind']}-{digest.hexdigest(length=16)}-"
        needed = {_TASK, RESULT} if finished_only else {_TASK}
        for path in self._tasks():
            if path.name.startswith(prefix) and needed <= (found := names(path)) and _CANCELLED not in found:
                return path
        self._make_room(task["kind"])
        (path := self.path / f"{prefix}{secrets.token_hex(4)}").mkdir()
        _permit(path, self._mode)
        for name, tree in trees.items():
            self._write(path / name, encoded(tree))
        self._write(path / _TASK, [_json({"version": VERSION, "id": path.name, **task})])
        return path

    def cancel(self, task: Path, reason: str) -> None:
        """Tell the trainer that no result in a task's folder will count."""
        try:
            if not (task / _CANCELLED).exists():
                self._write(task / _CANCELLED, [f"{reason}\n".encode(errors="replace")])
        except OSError:  # as on a full disk; the next run must not find the result
            remove(task)

    def clear(self) -> None:
        """Delete all tasks."""
        for path in self._tasks():
            remove(path)

    def _make_room(self, kind: str) -> None:
        """Delete earlier tasks, except the initial model, which a restart needs, and the last one, for debugging."""
        old = [path for path in self._tasks() if kind == INIT or not _is_initial(path)]
        old.sort(key=lambda path: path.stat().st_mtime_ns)
        for path in old[:-1]:
            remove(path)
        if old:
            self.cancel(old[-1], "another task has replaced this one")

    def _tasks(self) -> list[Path]:
        return [path for path in self.path.iterdir() if _NAME.fullmatch(path.name)]

    def _write(self, path: Path, chunks: Iterable[Bytes]) -> None:
        with atomic_writer(path) as file:
            _permit(file.fileno(), self._mode & 0o644)
            file.writelines(chunks)


def remove(task: Path) -> None:
    """Delete a task's folder. What cannot be deleted is no longer a task."""
    with contextlib.suppress(OSError):
        (task / _TASK).unlink()
    shutil.rmtree(task, ignore_errors=True)
    if task.exists():
        log.warning("cannot delete %s: the trainer has open files or folders of its own there", task)


def _is_initial(task: Path) -> bool:
    return task.name.startswith(INIT) and not (task / _CANCELLED).exists()


def _permit(file: Path | int, mode: int) -> None:
    with contextlib.suppress(OSError):  # an SMB share has the permissions of its mount
        os.chmod(file, mode)  # noqa: PTH101 - also a descriptor


def _json(document: Mapping[str, Any]) -> bytes:
    return json.dumps(document, indent=2, sort_keys=True).encode() + b"\n"
