"""Calls of the programs of engines and of Slurm."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from collections.abc import Mapping

from fedjob.base.text.sanitize import one_line

from ..config import WITHHELD_VARIABLES
from .engine import EngineError

_SECONDS = 120.0
_ERROR_BYTES = 600


def inherit_environment() -> dict[str, str]:
    """Return the variables of this process that such a program gets."""
    return {name: value for name, value in os.environ.items() if not WITHHELD_VARIABLES.fullmatch(name)}


async def call(*words: str, variables: Mapping[str, str] | None = None, seconds: float = _SECONDS) -> str:
    """Run a program and return its output. Raises EngineError. Cancelling the call kills the program."""
    try:
        process = await asyncio.create_subprocess_exec(
            *words,
            env={**inherit_environment(), **(variables or {})},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
    except FileNotFoundError:
        raise EngineError(f"{words[0]} is not installed, or not in PATH") from None
    except OSError as e:
        raise EngineError(f"cannot start {words[0]}: {e.strerror}") from e
    try:
        async with asyncio.timeout(seconds):
            output, errors = await process.communicate()
    except TimeoutError:
        raise EngineError(f"{words[0]} has not answered within {seconds:.0f} s") from None
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    if process.returncode:
        raise EngineError(_summarize(errors or output) or f"{words[0]} exited with code {process.returncode}")
    return output.decode(errors="replace")


def _summarize(output: bytes) -> str:
    """Return the end of a program's output, where the cause is."""
    lines = output.decode(errors="replace").strip().splitlines()
    causes = [line for line in lines if re.match(r"(?i)(\S+: )?(error|fatal)", line)]
    return one_line(" ".join(causes[-2:] or lines[-2:]), _ERROR_BYTES)
