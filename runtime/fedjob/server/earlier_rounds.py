"""The check that a restarted server finds the state of the rounds that its job has completed."""

from __future__ import annotations

import logging
import os
from pathlib import Path

from ..api.config import COMPLETED_ROUNDS_VARIABLE
from ..base.text.formatting import plural
from ..errors import JobFailed
from .state import attempts

log = logging.getLogger("fedjob.server")


def check(found: int | None, folder: Path) -> None:
    """Compare the rounds of the checkpoint (None: there is none) with those that the supervisor has seen complete.

    Raises JobFailed if there is no checkpoint. An older one, as after a power cut or from a snapshot, only costs time.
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
        log.warning("the server's volume has only %d of %s; the others run again", found, rounds)
