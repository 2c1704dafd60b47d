"""Checks of what a container needs from its machine. Each raises MissingError with one of the reasons in `faults`."""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import tempfile
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from ..config import Config
from ..engines import probe
from ..engines.engine import Engine, EngineError, Launch, Remains
from . import faults
from .volumes import MissingError

log = logging.getLogger(__name__)

LEAST_FREE_BYTES: Final = 16 << 20


async def require_space(folders: Iterable[Path]) -> None:
    """Check that files can be written to these folders."""
    for folder in folders:
        if await asyncio.to_thread(is_full, folder):
            raise _report(faults.DISK, folder)


def is_full(folder: Path) -> bool:
    """Return whether a folder takes no more data. Unlike the count of free blocks, an attempt also finds a quota."""
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            os.posix_fallocate(file.fileno(), 0, LEAST_FREE_BYTES)
    except OSError as e:
        return e.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
    return False


async def require_gpus(config: Config, gpus: tuple[str, ...]) -> None:
    """Check that the driver has these GPUs."""
    try:
        await probe.require_gpus(gpus, config.file.engine)
    except EngineError as e:
        raise _report(faults.GPU, e) from e


async def ask_engine(engine: Engine, name: str) -> Remains | None:
    """Check that the engine answers, and return its record of a container."""
    try:
        return await engine.inspect(name)
    except EngineError as e:
        raise _report(faults.ENGINE, e) from e


async def require_start(engine: Engine, launch: Launch, folder: Path) -> None:
    """Check that a probe runs, first without its GPUs. Raises OSError too."""
    attempts = {faults.ENGINE: replace(launch, gpus=())}
    if launch.gpus:
        attempts[faults.GPU] = launch
    for fault, attempt in attempts.items():
        try:
            await engine.remove(attempt.name)  # which a killed service may have left
            await probe.run(engine, attempt, folder)
        except EngineError as e:
            raise _report(fault, e) from e


def _report(fault: str, detail: object) -> MissingError:
    log.error("%s: %s", faults.MESSAGES[fault], detail)
    return MissingError(f"{faults.MESSAGES[fault]}; see the site's log", fault)
