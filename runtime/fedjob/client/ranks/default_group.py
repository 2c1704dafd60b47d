"""torch's default process group, for a script that has none at its first task.

Such a script may use collectives in its rounds, or ask `is_initialized` whether it can, so it gets a group. That group
gives way as soon as the script or Lightning creates its own, whose backend and timeout then apply.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist

from ...api.config import Ranks

# Function that creates the default group -> packages that define it. Lightning's does nothing if there is a group.
_CREATORS = {"init_process_group": ("torch.",), "_init_dist_connection": ("lightning.", "lightning_fabric.")}


class DefaultGroup:
    """The group that fedjob provides, if any."""

    def __init__(self) -> None:
        self._group: Any = None
        self._undo: list[tuple[Any, str, Any, Any]] = []  # module, name, its value before, and since

    def provide(self, store: Any, ranks: Ranks) -> None:
        """Create the default group unless there is one. Every rank must call this."""
        if dist.is_initialized():
            return
        hook = sys.excepthook
        dist.init_process_group(_backend(ranks), store=store, rank=ranks.rank, world_size=ranks.world_size)
        self._group = dist.group.WORLD
        self._undo.append((sys, "excepthook", hook, sys.excepthook))  # each group would add the rank to tracebacks
        for module in list(sys.modules.values()):  # wherever they have been imported
            for name, packages in _CREATORS.items():
                create = getattr(module, "__dict__", {}).get(name)
                if callable(create) and str(getattr(create, "__module__", "")).startswith(packages):
                    setattr(module, name, replaced := self._giving_way(create))
                    self._undo.append((module, name, create, replaced))

    def _giving_way(self, create: Callable[..., Any]) -> Callable[..., Any]:
        def replace(*args: Any, **options: Any) -> Any:
            self.close()
            return create(*args, **options)

        return replace

    def close(self) -> None:
        """Destroy the group, unless the script has."""
        while self._undo:
            module, name, before, since = self._undo.pop()
            if getattr(module, name) is since:
                setattr(module, name, before)
        if self._group is not None and self._group is dist.group.WORLD:
            dist.destroy_process_group()
        self._group = None


def _backend(ranks: Ranks) -> str:
    """Return NCCL for CUDA tensors only if each process has a GPU of its own: it refuses to share one."""
    here = int(os.environ.get("LOCAL_WORLD_SIZE", ranks.world_size))
    return "cpu:gloo,cuda:nccl" if dist.is_nccl_available() and torch.cuda.device_count() >= here else "gloo"
