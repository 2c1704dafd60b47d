"""A run folder as a tracker reads it: without writing to it, and while its files grow."""

from __future__ import annotations

import fcntl
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

from ...api import FederatedJob
from ...base.text.formatting import version_text
from ...base.text.sanitize import one_line
from ...errors import StateError
from ...jobfile import JobFileError
from ...jobfile.load import load_stored
from ...telemetry.records import (
    HISTORY_FILE,
    STATUS_FILE,
    VERSION,
    LoggedValue,
    RoundRecord,
    Status,
    from_json,
    read_status,
)

_JOB_FILE = "job.yaml"
_LOCK = Path("state", "lock")
_LOGGED_TYPES = (str, int, str, float, float, str)


class RunFolder:
    """The files of a run.

    alive: returns whether more may be written; by default, whether `fedjob run` holds the folder. job: by default that
    of the folder's job.yaml. name: of the run in a tracker; by default the folder's.
    """

    def __init__(
        self, path: Path, alive: Callable[[], bool] | None = None, job: FederatedJob | None = None, name: str = ""
    ) -> None:
        self.path, self.alive, self.name = path, alive or self._locked, one_line(name or path.resolve().name, 128)
        self._job = job
        self._loaded: tuple[int, FederatedJob | None] = (-1, None)

    def status(self) -> Status | None:
        """Return the job's status; None until the server has written one. Raises StateError and OSError."""
        try:
            return read_status(self.path / STATUS_FILE)
        except ValueError as e:
            raise StateError(str(e)) from e

    def job(self) -> FederatedJob | None:
        """Return the job; None if its file is missing or invalid, which leaves the run without parameters."""
        if self._job is not None:
            return self._job
        try:
            if (changed := (self.path / _JOB_FILE).stat().st_mtime_ns) != self._loaded[0]:
                self._loaded = changed, None
                self._loaded = changed, load_stored(self.path / _JOB_FILE)
        except OSError, JobFileError:
            return None
        return self._loaded[1]

    def started(self) -> float:
        """Return when the first round began, in seconds since the epoch; 0 if that is unknown. Raises as `Tail.read`."""
        first = next(Tail(self.path / HISTORY_FILE, RoundRecord).read(final=False), None)
        return first.time - first.seconds if first and first.time else 0.0

    def _locked(self) -> bool:
        try:
            with (self.path / _LOCK).open("rb") as lock:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except OSError:  # a download or a partial copy
            return False
        return False


class Replaced(Exception):  # noqa: N818 - what was found
    """A file no longer has the lines that were read from it."""


class Tail[Record: (RoundRecord, LoggedValue)]:
    """The records of a growing .jsonl file. damaged: number of lines that are no record."""

    def __init__(self, path: Path, kind: type[Record]) -> None:
        self._path = path
        self._kind: type[Record] = kind
        self._offset, self._last, self.damaged = 0, b"", 0

    def read(self, *, final: bool) -> Iterator[Record]:
        """Yield the records that are new. final: nothing more is written, so a last line needs no line end.

        Raises Replaced, OSError, and StateError for a record of a newer version.
        """
        try:
            file = self._path.open("rb")
        except FileNotFoundError:
            if self._offset:
                raise Replaced from None
            return
        with file:
            for line in self._lines(file, final=final):
                try:
                    record = parse(self._kind, line)
                except ValueError:
                    self.damaged += line.endswith(b"\n") and bool(line.strip())
                except StateError as e:
                    raise StateError(f"{self._path}: {e}") from None
                else:
                    yield record

    def _lines(self, file: BinaryIO, *, final: bool) -> Iterator[bytes]:
        end = file.seek(0, 2)
        file.seek(self._offset - len(self._last))
        if end < self._offset or file.read(len(self._last)) != self._last:
            raise Replaced
        # Not beyond that end: a restarted server replaces a torn line, whose start may be in the buffer.
        while (line := file.readline(end - self._offset)) and (final or line.endswith(b"\n")):
            self._offset, self._last = self._offset + len(line), line
            yield line


def parse[Record: (RoundRecord, LoggedValue)](kind: type[Record], line: bytes) -> Record:
    """Return the record of a line. Raises ValueError if it is none, and StateError if its version is another."""
    try:
        data = json.loads(line)
        if isinstance(data, dict) and data.get("version", VERSION) != VERSION:
            raise StateError(one_line(version_text(data["version"], VERSION), 200))
        if issubclass(kind, LoggedValue) and (usual := _usual_value(data)):
            return usual  # type: ignore[return-value, unused-ignore]
        return from_json(kind, data)
    except RecursionError as e:
        raise ValueError("nested too deeply") from e


def _usual_value(data: object) -> LoggedValue | None:
    """Return a logged value that needs no conversion, several times faster than `from_json` does."""
    if not isinstance(data, dict):
        return None
    fields = [data.get(name) for name in ("site", "round", "key", "value", "time", "process")]
    step = data.get("step", "")
    if tuple(map(type, fields)) != _LOGGED_TYPES or not (step is None or type(step) is int):
        return None
    site, key = one_line(data["site"]), one_line(data["key"])
    return LoggedValue(site, data["round"], step, key, data["value"], data["time"], data["process"])
