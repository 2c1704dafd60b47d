"""Why a machine cannot run an assignment, whatever its policy allows.  PURE"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fedjob.api import SiteJobSpec
from fedjob.api.quantity import number
from fedjob.base.text.formatting import bytes_text
from fedjob.trust.policy import per_task

from .launcher.pod_spec import CPU, GPU, MEMORY, RESOURCES


@dataclass(frozen=True)
class Abilities:
    """What a site can give a job.

    enforced: the resources whose limits the engine enforces. cpus, memory_bytes: of the machine; None with Slurm.
    starts_per_task: the script is started again for each task.
    """

    engine: str
    enforced: frozenset[str]
    gpus: int
    cpus: float | None = None
    memory_bytes: float | None = None
    starts_per_task: bool = False

    def find_obstacles(self, spec: SiteJobSpec) -> Iterator[str]:
        """Yield each obstacle, with the job's field."""
        if spec.trainer.nodes > 1:
            yield f"trainer.nodes: got {spec.trainer.nodes}, but this site runs a script on one machine"
        yield from self._check_resources(spec)
        if self.starts_per_task:
            for obstacle in per_task.find_obstacles(spec.workflow, spec.privacy):
                yield f"{obstacle}, but this site uses {self.engine}, and starts the script again for each task"

    def _check_resources(self, spec: SiteJobSpec) -> Iterator[str]:
        resources = spec.trainer.resources
        requests = resources.limits | resources.requests
        for name in sorted(requests.keys() - set(RESOURCES)):
            yield f"trainer.resources: this site has no {name}, only {', '.join(RESOURCES)}"
        for name in sorted(({CPU, MEMORY} - self.enforced) & resources.limits.keys()):
            yield (
                f"trainer.resources.limits.{name}: {self.engine} cannot enforce it at this site; use "
                f"trainer.resources.requests.{name}, or ask the site to enable cgroups"
            )
        for name, most in ((CPU, self.cpus), (MEMORY, self.memory_bytes), (GPU, self.gpus)):
            if most is not None and number(requests.get(name, "0")) > most:
                has = bytes_text(most) if name == MEMORY else f"{most:g}"
                yield f"trainer.resources: {requests[name]} {name} exceeds the {has} of this site"
