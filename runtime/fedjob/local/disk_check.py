"""Check for a full disk, which the server cannot report itself: its status and log are on the same disk."""

from __future__ import annotations

import tempfile
from pathlib import Path

from ..telemetry.records import STATUS_FILE
from ..transport.objects import disk_space

_LEAST_BYTES = 4096  # one page, the smallest unit that a file takes


def lacking(run: Path) -> str:
    """Return the system's error if the run folder has no space for the server's next status; "" if it has."""
    try:
        with tempfile.TemporaryFile(dir=run / "state") as probe:  # unnamed, so that a kill leaves no file
            probe.write(bytes(max(_size(run / STATUS_FILE), _LEAST_BYTES)))
            probe.flush()
    except OSError as e:  # the server reports other errors better itself
        return (e.strerror or str(e)) if disk_space.is_full(e) else ""
    return ""


def _size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
