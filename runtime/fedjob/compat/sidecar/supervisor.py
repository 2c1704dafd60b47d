"""The tracking sidecar, as operators import it: `fedjob.sidecar.supervisor`."""

from fedjob.results.sidecar.supervisor import main

__all__ = ["main"]
