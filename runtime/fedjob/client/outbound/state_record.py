"""A site's record of its last training results, which tells whether its state directory is up to date.

The server only says which result has counted last. A script need not keep state with every result, so the files of
`kept_state` alone cannot tell a result without state from one whose state is lost.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import astuple, dataclass
from pathlib import Path

from ...base.files import atomic_write, make_folder, remove_temporary
from ...transport.wire import wire_pb2 as wire

FILE = "results.json"  # within the site's work folder
_EARLIER = 2  # entries beside the newest, as `kept_state` has states


@dataclass(frozen=True)
class Entry:
    """One result. Rounds are counted from 1, like `Task.counted`.

    round: of its task. results: how many of the site's results had counted before it.
    kept: the round of the script's state that applies after it; 0 if the script has kept none, None if that is unknown.
    """

    round: int
    results: int
    kept: int | None


def find_last(entries: Sequence[Entry], task: wire.Task, *, is_asynchronous: bool) -> Entry | None:
    """Return the entry of the last result that has counted before a task; None if the record lacks it.  PURE"""
    earlier = [entry for entry in entries if entry.round <= task.counted]
    if not earlier:
        return None
    last = earlier[-1]
    # A restarted server counts an asynchronous result in the round that has taken it, which may be a later one.
    is_current = task.rounds <= last.results + 1 if is_asynchronous else last.round == task.counted
    return last if is_current else None


def expect_kept(entries: Sequence[Entry], found: int, task: wire.Task, *, is_asynchronous: bool) -> int | None:
    """Return the round of the state that the script must get with a task; 0 for none, None if nothing tells.  PURE

    found: the round of its newest state on disk that has counted, 0 without one.
    """
    if found == task.counted:
        return found
    if last := find_last(entries, task, is_asynchronous=is_asynchronous):
        return last.kept
    if found and not entries:  # fedjob 0.5 kept no record
        return found
    keeps_state = found or any(entry.kept for entry in entries)
    return task.counted if keeps_state else None


def with_entry(entries: Sequence[Entry], entry: Entry, counted: int) -> list[Entry]:
    """Return a record with a further result, and without those that have not counted.  PURE"""
    earlier = [each for each in entries if each.round <= counted and each.round != entry.round]
    return [*earlier[-_EARLIER:], entry]


def read(folder: Path) -> list[Entry]:
    """Return the record, oldest entry first; empty if it is missing or damaged."""
    try:
        rows = json.loads((folder / FILE).read_bytes())
        return [Entry(int(number), int(results), kept and int(kept)) for number, results, kept in rows]
    except OSError, ValueError, TypeError, OverflowError, RecursionError:
        return []


def write(folder: Path, entries: Sequence[Entry], *, durable: bool) -> None:
    """Replace the record. Raises OSError."""
    make_folder(folder)
    remove_temporary(folder / FILE)
    atomic_write(folder / FILE, json.dumps([astuple(entry) for entry in entries]).encode(), durable=durable)
