"""fedjob without its bounds on the sites of a job and the connections to a server: `uncapped.py MODULE ARGUMENT…`."""

from __future__ import annotations

import resource
import runpy
import sys
from dataclasses import replace

from fedjob.api import FederatedJob, JobSpec, limits
from fedjob.api.config import ServerConfig


def lift() -> None:
    """Lift both bounds in this process, and its limit on open files."""
    sites = JobSpec.model_fields["sites"]
    sites.metadata = [rule for rule in sites.metadata if not hasattr(rule, "max_length")]
    for model in (JobSpec, FederatedJob, ServerConfig):
        model.model_rebuild(force=True)
    limits.CONNECTIONS = replace(limits.CONNECTIONS, value=1 << 16)  # type: ignore[misc]
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


if __name__ == "__main__":
    lift()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__")
