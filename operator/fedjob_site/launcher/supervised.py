"""A supervised container as the service sees it, whichever process has started it."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import shutil
import sys
from dataclasses import asdict, dataclass
from pathlib import Path

from fedjob.base.files import exists

from ..engines.engine import Invocation
from ..engines.programs import inherit_environment
from . import processes, supervisor
from .supervisor import Orders

_FAULT_PREFIX = "fault-"  # of an empty file, which even a full disk allows


@dataclass(frozen=True)
class Exit:
    """What the supervisor has recorded. is_interrupted: it was signalled, as when the machine shuts down."""

    exit_code: int
    is_interrupted: bool


@dataclass(frozen=True)
class Supervised:
    """The container whose supervisor has this folder. Its methods raise OSError."""

    folder: Path

    @property
    def has_started(self) -> bool:
        """Whether a supervisor may have been started. No folder gets a second one."""
        return exists(self.folder / supervisor.LOCK_FILE)

    @property
    def base_provider(self) -> Supervised:
        """The process that fetches the base model before the container starts. Its folder names its systemd scope."""
        return Supervised(self.folder / f"{self.folder.name}-base")

    @property
    def is_alive(self) -> bool:
        """Whether the supervisor runs. The kernel frees its lock however it ends, so no record can be stale."""
        try:
            with (self.folder / supervisor.LOCK_FILE).open("rb") as lock:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except FileNotFoundError:
            pass
        return False

    async def start(self, invocation: Invocation, grace_seconds: float, log: Path, route_file: Path | None) -> None:
        """Start the container. route_file: of its relay, None for no relay."""
        invocation.write_files()
        orders = Orders(
            arguments=list(invocation.arguments),
            environment={**inherit_environment(), **invocation.variables},
            kill=list(invocation.kill),
            grace_seconds=grace_seconds,
            log=str(log),
            route_file=str(route_file or ""),
        )
        (self.folder / supervisor.ORDERS_FILE).write_text(json.dumps(asdict(orders)), encoding="utf-8")

        # Taken here and passed on, so that no later service sees a moment without it.
        lock = os.open(self.folder / supervisor.LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if "MANAGERPID" in os.environ and shutil.which("systemd-run"):  # the account's systemd runs the service
                # In a scope of its own, a supervisor gets SIGTERM at a shutdown, and time to record that.
                unit = f"--unit=fedjob-supervisor-{self.folder.name}"
                scope = ("systemd-run", "--user", "--scope", "--quiet", "--collect", "--property=Delegate=yes", unit)
                await self._spawn(scope, lock, log)
            if (self.folder / supervisor.ORDERS_FILE).exists():  # no supervisor has taken them
                await self._spawn((), lock, log)
        finally:
            os.close(lock)

    async def _spawn(self, prefix: tuple[str, ...], lock: int, log: Path) -> None:
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *(*prefix, sys.executable, "-P", "-m", supervisor.__name__, str(self.folder)),
                env=inherit_environment(),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=errors,
                stderr=errors,
                pass_fds=[lock],
                start_new_session=True,
            )
        await process.wait()

    def stop(self, note: str = "") -> None:
        """Cut the container off from the hub, and have it ended. note: see `read_stop_note`."""
        if self.base_provider.is_alive:
            self.base_provider.stop()
        path = self.folder / supervisor.STOP_FILE
        if not path.exists():
            path.touch()  # which even a full disk allows
            with contextlib.suppress(OSError):
                path.write_text(note, encoding="utf-8")

    @property
    def was_told_to_stop(self) -> bool:
        """Whether `stop` was called."""
        return exists(self.folder / supervisor.STOP_FILE)

    def record_fault(self, fault: str) -> None:
        """Record which fault of the site has ended the container, "" for none. The first record stays."""
        if self.read_fault() is None:
            with contextlib.suppress(OSError):
                (self.folder / f"{_FAULT_PREFIX}{fault}").touch()

    def read_fault(self) -> str | None:
        """Return what `record_fault` was given, None before its first call."""
        return next((path.name.removeprefix(_FAULT_PREFIX) for path in self.folder.glob(f"{_FAULT_PREFIX}*")), None)

    def read_stop_note(self) -> str:
        """Return the note of the first call of `stop`, also by an earlier service."""
        return self._read(supervisor.STOP_FILE)

    def read_exit(self) -> Exit | None:
        """Return how the container has ended; None if its supervisor was killed, or the power has failed."""
        try:
            recorded = json.loads(self._read(supervisor.EXIT_FILE))
        except ValueError:
            return None
        return Exit(recorded["exitCode"], recorded["interrupted"])

    def kill_leftovers(self) -> None:
        """Kill the processes that a killed supervisor has left."""
        processes.kill_identified(self._read(supervisor.ENGINE_FILE))

    def _read(self, name: str) -> str:
        try:
            return (self.folder / name).read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:
            return ""
