"""Fixtures of a mounted file system with simulated power failures."""

from __future__ import annotations

import importlib.util
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.power.disk import Kept


class PowerDisk:
    """The mounted file system. See `harness.power.mount`."""

    def __init__(self, folder: Path, process: subprocess.Popen[str]) -> None:
        self.folder = folder
        self._process = process

    def _say(self, command: str) -> int:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{command}\n")
        self._process.stdin.flush()
        return int(self._process.stdout.readline())

    def new(self) -> None:
        """Empty the disk."""
        self._say("new")

    def fail_at(self, change: int) -> int:
        """Fail before this change, counted from now, or never if -1. Return the number of changes before."""
        return self._say(f"at {change}")

    def power_back(self, kept: Kept, seed: int) -> None:
        """Restore the power. kept: which unsynced changes survive, see `harness.power.disk`."""
        self._say(f"cut {kept} {seed}")


@pytest.fixture(scope="session")
def mounted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PowerDisk]:
    if not Path("/dev/fuse").exists():
        pytest.skip("this machine has no /dev/fuse")
    if importlib.util.find_spec("mfusepy") is None:
        pytest.skip("mfusepy is not installed")
    folder = tmp_path_factory.mktemp("disk")
    process = subprocess.Popen(
        [sys.executable, "-m", "harness.power.mount", str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[1])},
    )
    assert process.stdout is not None
    if process.stdout.readline() != "mounted\n":
        pytest.skip(
            f"cannot mount a file system (exit code {process.wait(10)}); requires Linux, root, /dev/fuse and libfuse3"
        )
    try:
        yield PowerDisk(folder, process)
    finally:
        subprocess.run(["umount", "-l", folder], check=False)
        process.kill()
        process.wait(10)


@pytest.fixture
def power(mounted: PowerDisk) -> PowerDisk:
    """The mounted file system, empty."""
    mounted.new()
    return mounted
