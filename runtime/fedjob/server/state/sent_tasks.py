"""The check that a restarted workflow sends the tasks that it sent before, for workflows that fedjob has not written.

Results are matched to tasks by their position in the round. Those in the journal, and those on which sites are still
working, would otherwise pass for answers to another task.
"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

from ...base.files import atomic_write, exists, list_matches

_DIVERGED_FILE = "diverged"


def record(folder: Path, name: str, content: object) -> bool:
    """Record a task in its round's folder; return False if an earlier process has sent another. Raises OSError."""
    digest = hashlib.sha256(json.dumps(content, sort_keys=True).encode()).digest()
    path = folder / f"task.{name}.sent"
    earlier = path.read_bytes() if exists(path) else b""
    if not any(earlier):  # a power cut may leave the file empty, or fill it with zeros
        atomic_write(path, digest, durable=False)
    elif earlier != digest:
        atomic_write(folder / _DIVERGED_FILE, b"")
        return False
    return True


def have_diverged(state: Path) -> bool:
    """Return whether the open round must start again, because `record` has found another task."""
    return any(list_matches(state, f"round-*/{_DIVERGED_FILE}"))
