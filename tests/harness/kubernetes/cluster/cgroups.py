"""A cgroup for each node. Kubelets that share a root cgroup kill each other's pods."""

from __future__ import annotations

import contextlib
import os
import signal
from functools import partial
from pathlib import Path

from harness import proc

from ..kube import until

MOUNT = Path("/sys/fs/cgroup")


def _hierarchies() -> list[Path]:
    """Return the roots of the cgroup trees: one per controller in version 1, a single one in version 2."""
    if (MOUNT / "cgroup.controllers").exists():
        return [MOUNT]
    return [path for path in sorted(MOUNT.iterdir()) if path.is_dir() and not path.is_symlink()]


def create(name: str) -> None:
    """Create the cgroup. In version 1, it inherits its parent's cores, as a cpuset without cores accepts no process."""
    for hierarchy in _hierarchies():
        made = hierarchy / name
        made.mkdir(exist_ok=True)
        for setting in ("cpuset.cpus", "cpuset.mems"):
            if hierarchy != MOUNT and (made / setting).exists():
                (made / setting).write_text((hierarchy / setting).read_text())


def pids(name: str, pod: str) -> set[int]:
    """Return this machine's PIDs of a pod's processes, including the one that holds its namespaces. pod: its UID."""
    return {pid for root in _hierarchies() for pid in proc.cgroup_members(root / name, f"pod{pod}")}


def delete(name: str) -> None:
    """Kill the processes in the cgroup, and remove it."""
    roots = [hierarchy / name for hierarchy in _hierarchies()]
    until(f"the processes of the cgroup {name} to end", lambda: not _kill(roots), 30)
    for root in roots:
        if root.exists():
            until(f"{root} to go", partial(_remove, root), 30)


def _kill(roots: list[Path]) -> set[int]:
    """Send SIGKILL to all processes in the cgroups. Return those that were still there."""
    found = {pid for root in roots for pid in proc.cgroup_members(root)}
    for pid in found:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return found


def _remove(root: Path) -> bool:
    """Remove a tree of cgroups, leaves first. Return whether all of it is gone."""
    for folder, _, _ in os.walk(root, topdown=False):
        with contextlib.suppress(OSError):
            Path(folder).rmdir()
    return not root.exists()
