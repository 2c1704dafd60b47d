"""Keeps status.json up to date while the job runs."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from ..base.files import remove_temporary
from ..telemetry.records import write_status
from .rounds.coordinator import Coordinator
from .status import JobProgress, status

log = logging.getLogger("fedjob.server")
_LEAST_PAUSE_SECONDS = 0.2


async def keep_status_current(path: Path, progress: JobProgress, coordinator: Coordinator) -> None:
    """Rewrite the status after a change, at most five times a second. No write follows this task's cancellation.

    While a checkpoint is synced, replacing even a small file can take seconds. On the event loop, that would stop
    every transfer.
    """
    with contextlib.suppress(OSError):  # the first write reports a folder that cannot be changed
        remove_temporary(path)
    loop = asyncio.get_running_loop()
    pause = min(max(_LEAST_PAUSE_SECONDS, len(coordinator.clients) / 100), 1.0)  # its cost grows with the sites
    written = None
    is_failing = False
    with ThreadPoolExecutor(1, "status") as writer:
        while True:
            now = status(progress, coordinator)
            if replace(now, updated_at=0.0) != written:
                try:
                    await loop.run_in_executor(writer, write_status, path, now)
                except OSError as e:  # the job continues with an outdated status.json
                    if not is_failing:
                        log.warning("cannot write the status: %s; retrying", e)
                    is_failing = True
                else:
                    if is_failing:
                        log.info("the status can be written again")
                    written = replace(now, updated_at=0.0)
                    is_failing = False
            await asyncio.sleep(pause)
