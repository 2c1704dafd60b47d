"""The faults of a site. A job waits for their end, and uses up no restart.  PURE"""

from __future__ import annotations

from typing import Final

from ..engines.engine import Remains

# The reasons of a waiting container, and of the condition DisruptionTarget.
DATA: Final = "DataUnavailable"
DISK: Final = "DiskFull"
ENGINE: Final = "EngineUnavailable"
GPU: Final = "GpuUnavailable"
RESTART: Final = "MachineRestarted"
SHUTDOWN: Final = "MachineShutdown"
STOP: Final = "ContainerStopped"

MESSAGES: Final = {
    DATA: "the job's data is unavailable",
    DISK: "a disk of the site is full or read-only",
    ENGINE: "the site's container engine has failed or restarted",
    GPU: "a GPU of the site is unavailable",
    RESTART: "the site's machine has restarted, or the container's supervisor was killed",
    SHUTDOWN: "the site's machine has shut down, or has stopped the container's supervisor",
    STOP: "the container was stopped or removed at the site",
}
UNCLEAR_EXIT_CODES: Final = (126, 127, 255)
"""Engines exit with these both for a wrong command and for failures of their own."""
_ENGINE_ERROR: Final = 125


def judge_remains(remains: Remains | None, exit_code: int) -> str:
    """Return the fault that an engine's record proves, "" for none. exit_code: of the engine's process."""
    if remains is None or remains.out_of_memory:
        return ""
    if remains.was_stopped:
        return STOP
    if remains.has_started:
        return "" if remains.exit_code == exit_code else ENGINE
    if exit_code in UNCLEAR_EXIT_CODES:
        return ""
    return ENGINE if remains.exists or exit_code == _ENGINE_ERROR else STOP


def needs_probe(remains: Remains | None, exit_code: int) -> bool:
    """Return whether only another container can tell if the engine or the job's command has failed."""
    has_started = remains is not None and remains.has_started
    return exit_code in UNCLEAR_EXIT_CODES and not has_started
