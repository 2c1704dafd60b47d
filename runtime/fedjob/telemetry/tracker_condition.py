"""The condition of the sidecar for `spec.tracking`, as a file. The server adds it to its reports to the hub."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

from ..base.text.sanitize import one_line
from .records import Condition, from_json

TYPE = "Tracking"
PENDING, SENDING, DELIVERED = "Pending", "Sending", "Delivered"
CONFIG_MISSING, TRACKER_FAILED, SIDECAR_FAILED, INCOMPLETE = (
    "ConfigMissing",
    "TrackerFailed",
    "SidecarFailed",
    "Incomplete",
)
_MESSAGE_BYTES = 1000
_FILE_BYTES = 4096  # as a termination message


def write(path: Path, reason: str, message: str) -> None:
    """Write the file, if the disk allows. It is overwritten in place, as a termination message cannot be renamed."""
    text = json.dumps(
        {"type": TYPE, "reason": reason, "message": one_line(message, _MESSAGE_BYTES)}, ensure_ascii=False
    )
    with contextlib.suppress(OSError):
        path.write_text(text, encoding="utf-8")


def read(path: Path) -> Condition:
    """Read the file. One that is missing, invalid or half written means Pending."""
    with contextlib.suppress(OSError, ValueError, RecursionError):
        if path.is_file():  # a pipe would block the server
            with path.open("rb") as file:
                return from_json(Condition, json.loads(file.read(_FILE_BYTES)))
    return Condition(TYPE, PENDING)
