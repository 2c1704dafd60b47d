"""Damage to the state files of a stopped job, as by a bad disk or a power failure."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.chaos.plan import STATE_FILES, Damage

MUST_RECOVER = ("partial answer", "answer", "history", "status")  # the job may fail on the others, with a clear error


@dataclass(frozen=True)
class Damaged:
    """A damaged file. what: its kind, one of `STATE_FILES`. before: its original content."""

    path: Path
    what: str
    before: bytes

    def undo(self) -> None:
        """Restore the file."""
        self.path.write_bytes(self.before)


def damage(run: Path, fault: Damage) -> Damaged | None:
    """Damage a file of the fault's kind or, if there is none, of the next kind. Return None if there is no file."""
    first = STATE_FILES.index(fault.targets[0])
    for what in (*STATE_FILES[first:], *STATE_FILES[:first]):
        for path in sorted(_FINDERS[what](run)):
            try:
                before = path.read_bytes()
            except FileNotFoundError:  # a killed process can finish its last deletion after it has left /proc
                continue
            after = altered(before, fault, whole_lines=what == "history")
            if after != before:
                path.write_bytes(after)
                return Damaged(path, what, before)
    return None


def altered(before: bytes, fault: Damage, *, whole_lines: bool = False) -> bytes:
    """Return the damaged content. whole_lines: only append a torn line, as complete lines are synced."""
    at = int(fault.place * len(before))
    if whole_lines or fault.how == "append":
        return before + b'{"torn'
    if fault.how == "truncate":
        return before[:at]
    return before[:at] + bytes([before[at] ^ 1 << at % 8]) + before[at + 1 :] if before else before


def _accepted(run: Path) -> set[Path]:
    """Return the result files that the journal of the open round lists."""
    found = set()
    for journal in run.glob("state/round-*/journal.jsonl"):
        for line in journal.read_bytes().splitlines():
            record = json.loads(line.partition(b" ")[2] or b"{}") if line.endswith(b"}") else {}
            found |= {journal.parent / part["file"] for part in record.get("parts", {}).values()}
    return found


def _partial(run: Path) -> set[Path]:
    return {p for p in run.glob("state/round-*/Train.*") if p.stat().st_size} - _accepted(run)


_FINDERS: dict[str, Callable[[Path], set[Path]]] = {
    "partial answer": _partial,
    "answer": _accepted,
    "journal": lambda run: set(run.glob("state/round-*/journal.jsonl")),
    "checkpoint": lambda run: set(run.glob("state/checkpoint/*.safetensors")),
    "manifest": lambda run: set(run.glob("state/checkpoint/checkpoint.json")),
    "history": lambda run: set(run.glob("history.jsonl")),
    "status": lambda run: set(run.glob("status.json")),
}
