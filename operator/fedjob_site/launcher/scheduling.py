"""Whether a machine has room for a pod, and which GPUs the pod gets.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from .pod_spec import CPU, GPU, MEMORY, Resources


@dataclass(frozen=True)
class Capacity:
    """What a machine has for jobs."""

    cpus: float
    memory_bytes: float
    gpus: tuple[str, ...]


@dataclass(frozen=True)
class Placement:
    """What a pod has reserved."""

    resources: Resources
    gpus: tuple[str, ...]


@dataclass(frozen=True)
class NoRoom:
    """What other pods hold at present."""

    lacking: tuple[str, ...]

    @property
    def message(self) -> str:
        """The words of Kubernetes' scheduler, from which a hub learns that the job should wait for its turn."""
        insufficient = ", ".join(f"Insufficient {name}" for name in self.lacking)
        return f"other jobs are using the machine: {insufficient}"


def place(resources: Resources, placed: Sequence[Placement], capacity: Capacity) -> Placement | NoRoom:
    """Return what a pod gets beside those that are placed."""
    taken = {gpu for other in placed for gpu in other.gpus}
    free_gpus = [gpu for gpu in capacity.gpus if gpu not in taken]
    free = {
        CPU: capacity.cpus - sum(other.resources.request(CPU) for other in placed),
        MEMORY: capacity.memory_bytes - sum(other.resources.request(MEMORY) for other in placed),
        GPU: len(free_gpus),
    }
    lacking = tuple(name for name, amount in free.items() if resources.request(name) > max(amount, 0))
    if lacking:
        return NoRoom(lacking)
    return Placement(resources, tuple(free_gpus[: int(resources.request(GPU))]))
