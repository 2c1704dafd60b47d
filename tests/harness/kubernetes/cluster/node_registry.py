"""A registry of this machine, served to a node."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..kube import until
from ..processes import Processes
from .cluster import Cluster


@contextmanager
def on_the_node(cluster: Cluster, folder: Path, address: str) -> Iterator[None]:
    """Serve the registry of a folder at the same address in the node's network, where containerd expects no TLS."""
    config = json.loads((folder / "config.yml").read_text())
    own = folder / "node"
    own.mkdir()
    (own / "config.yml").write_text(json.dumps({**config, "http": {"addr": address}}))
    processes = Processes(own, cluster.nodes[0].enter)
    processes.start("docker-registry", "serve", str(own / "config.yml"))
    try:
        until("the registry to listen", lambda: "listening on" in (own / "docker-registry.log").read_text())
        yield
    finally:
        processes.stop()
