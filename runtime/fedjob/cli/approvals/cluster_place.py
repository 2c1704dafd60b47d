"""Where the approval commands find a site on a cluster."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ...base.program import program
from ...cluster.access import needs
from ...cluster.sites.cluster_site import ClusterSite
from ...cluster.sites.site import Site
from ..cluster.runner import from_cluster

if TYPE_CHECKING:
    from ...cluster.client import Connection


@dataclass(frozen=True)
class ClusterPlace:
    """A cluster and a namespace. None: the kubeconfig's default. Implements `Place`."""

    kubeconfig: Path | None
    context: str | None
    namespace: str | None

    def run[Result](self, work: Callable[[Site], Awaitable[Result]], *, decides: bool = False) -> Result:
        """See `Place.run`."""

        def work_on(cluster: Connection) -> Awaitable[Result]:
            return work(ClusterSite(cluster))

        needed = needs.approvals(decides=decides)
        return from_cluster(self.kubeconfig, self.context, self.namespace, work_on, "", needs=needed)

    def write_command(self, *words: str) -> str:
        """See `Place.write_command`."""
        options = {"-n": self.namespace, "--context": self.context, "--kubeconfig": self.kubeconfig}
        given = [word for option, value in options.items() if value is not None for word in (option, str(value))]
        return f"{program()} {shlex.join([*words, *given])}"
