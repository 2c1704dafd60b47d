"""The check that a restarted server finds the state of the rounds that its job has completed."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from ..api.config import COMPLETED_ROUNDS_VARIABLE
from ..base.text.formatting import plural
from ..errors import JobFailed
from .state import attempts


def check(found: int | None, folder: Path, warn: Callable[[str, str], None]) -> None:
    """Compare the rounds of the checkpoint (None: there is none) with those that the supervisor has seen complete.

    Raises JobFailed if there is no checkpoint. An older one, as after a power cut or from a snapshot, is a warning.
    """
    told = os.environ.get(COMPLETED_ROUNDS_VARIABLE, "")
    if not told.isdecimal() or ((last := attempts.read(folder)) and last.began_again):
        return
    rounds = plural(int(told), "completed round")
    if found is None:
        raise JobFailed(
            "StateLost", f"the state of {rounds} is missing from {folder}: the volume was emptied or replaced"
        )
    if found < int(told):
        warn("RoundsRepeated", f"the server's volume has only {found} of {rounds}; the others run again")
