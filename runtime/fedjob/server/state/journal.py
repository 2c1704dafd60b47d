"""Journal of one round: its tasks, results, refusals and closing, each written before it takes effect.

A round is replayed, not restored. After a kill, the workflow runs again from its last checkpoint, sends the
same tasks, and finds here the results that had arrived, so that no site trains twice. Running time is
journalled too: a deadline survives a restart without the wall clock.

A kill loses nothing. A power cut may lose lines, or results that they name; the server requests these again.

The journal of a closed round is kept until the next round closes, since a site whose receipt was lost may
ask for it again.

Each line is the CRC-32 of a JSON object, then the object. A torn last line, left by a killed process, is
dropped; a bad line before good ones is damage, and an error.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...api.limits import INLINE_SUMS_BYTES
from ...base.files import exists, sync_descriptor, sync_file, sync_folder, take_recycled, write_at
from ...base.text.formatting import version_text
from ...errors import StateError

if TYPE_CHECKING:
    from ...transport.objects.enclosed import EnclosedFile

VERSION = 1
FILE = "journal.jsonl"
_ENCLOSED_FILE = "enclosed"
_CLOSED_FILE = "closed.jsonl"
log = logging.getLogger(__name__)


class Journal:
    """The journal in a round's folder, created if it does not exist. records: its entries, in order. now: a clock.

    Raises StateError if it is damaged or of another version.
    """

    def __init__(self, folder: Path, now: Callable[[], float] = time.monotonic) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        path = folder / FILE
        self.records, good = _read(path)
        if self.records and self.records[0].get("version") != VERSION:
            raise StateError(f"{path}: {version_text(self.records[0].get('version'), VERSION)}")
        self._before = max((r["at"] for r in self.records), default=0.0)
        self._now, self._since = now, now()
        self._enclosed: EnclosedFile | None = None
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT, 0o666)
        try:
            os.ftruncate(self._fd, good)
            self._end = good
            if not self.records:
                self.append("opened", version=VERSION)
        except OSError:
            os.close(self._fd)
            raise

    def elapsed_seconds(self) -> float:
        """Return the running time of this round, over all processes that have run it."""
        return self._before + self._now() - self._since

    def append(self, event: str, **facts: Any) -> None:
        """Write one record, which survives a kill of this process. Raises OSError if it cannot be written."""
        record = {"event": event, "at": round(self.elapsed_seconds(), 3), **facts}
        text = json.dumps(record, separators=(",", ":")).encode()
        line = b"%08x %b\n" % (zlib.crc32(text), text)
        try:
            write_at(self._fd, line, self._end)
        except OSError:  # a full disk may take half a line, which a later record would turn into damage
            os.ftruncate(self._fd, self._end)
            raise
        self._end += len(line)
        self.records.append(record)

    def enclose(self, pieces: Sequence[bytes], recycled: Path | None) -> dict[str, Any]:
        """Store a part of a result beside the journal, and return its place for a record. Raises OSError.

        recycled: see `files.recycle`.
        """
        if self._enclosed is None:
            take_recycled(recycled, self.folder / _ENCLOSED_FILE, INLINE_SUMS_BYTES.value)
        return {"file": _ENCLOSED_FILE, "offset": self.enclosed().append(pieces), "size": sum(map(len, pieces))}

    def enclosed(self) -> EnclosedFile:
        """Return the file to which `enclose` writes. Raises OSError."""
        if self._enclosed is None:
            # `fedjob run` imports this module, and needs no numpy
            from ...transport.objects.enclosed import EnclosedFile

            end = max((part["offset"] + part["size"] for part in self._accepted_parts() if "offset" in part), default=0)
            self._enclosed = EnclosedFile(self.folder / _ENCLOSED_FILE, end)
        return self._enclosed

    def _accepted_parts(self) -> Iterator[Mapping[str, Any]]:
        return (part for record in self.records if record["event"] == "accepted" for part in record["parts"].values())

    def reopen_last_task(self) -> None:
        """Give the server's last task a new deadline unless it has closed, and ask the sites that were left out again."""
        own = [record for record in self.records if len(record.get("ask", ())) == 2]
        last = next((record["ask"] for record in reversed(own) if record["event"] == "asked"), None)
        entries = [record for record in own if record["ask"] == last]
        if entries and entries[-1]["event"] != "closed":
            self.append("lost", ask=last, sites=sorted({each["site"] for each in entries if each["event"] == "out"}))

    def sync(self) -> None:
        """Flush the journal to disk, after all results that it names. Raises OSError."""
        for name in {part["file"] for part in self._accepted_parts() if "file" in part}:
            with contextlib.suppress(FileNotFoundError):  # lost in an earlier power cut
                sync_file(self.folder / name)
        sync_descriptor(self._fd)
        sync_folder(self.folder)
        sync_folder(self.folder.parent)

    def close(self) -> None:
        """Close the file."""
        self._enclosed = None
        os.close(self._fd)


def archive_closed_round(folder: Path) -> None:
    """Move the journal of a closed round out of its folder, in place of the previous one."""
    with contextlib.suppress(FileNotFoundError):
        (folder / FILE).rename(folder.with_name(_CLOSED_FILE))


def forget(state: Path) -> None:
    """Delete the journal of the last closed round, once no round follows it."""
    (state / _CLOSED_FILE).unlink(missing_ok=True)


def accepted(state: Path) -> frozenset[tuple[str | int, ...]]:
    """Return the results that the last closed round accepted: the entry of the task, the site, ID of the upload."""
    try:
        records, _ = _read(state / _CLOSED_FILE)
    except (StateError, OSError) as e:  # only a lost receipt depends on it
        log.warning("cannot read which results the last round accepted: %s", e)
        return frozenset()
    return accepted_in(records)


def accepted_in(records: Iterable[Mapping[str, Any]]) -> frozenset[tuple[str | int, ...]]:
    """Return the results that these records accept, in the form of `accepted`."""
    return frozenset((*r["ask"], r["site"], r["upload"]) for r in records if r["event"] == "accepted")


def _read(path: Path) -> tuple[list[dict[str, Any]], int]:
    """Return the valid records and how many bytes they take."""
    lines = path.read_bytes().split(b"\n") if exists(path) else [b""]
    records: list[dict[str, Any]] = []
    good = 0
    for i, line in enumerate(lines):
        check, _, text = line.partition(b" ")
        if not line or check != f"{zlib.crc32(text):08x}".encode() or i == len(lines) - 1:
            if any(lines[i + 1 :]):
                raise StateError(f"{path}: line {i + 1} is damaged")
            break
        try:
            record = json.loads(text)
            if not isinstance(record["event"], str) or not isinstance(record["at"], int | float):
                raise TypeError("event and at are not a word and a number")
        except (ValueError, RecursionError, KeyError, TypeError) as e:
            raise StateError(f"{path}: line {i + 1} cannot be read: {e!r}") from e
        records.append(record)
        good += len(line) + 1
    return records, good
