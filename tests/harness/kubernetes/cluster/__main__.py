"""Commands behind `make cluster-up` and `make cluster-down`: `python -m harness.kubernetes.cluster up NAME` and `down NAME`."""

from __future__ import annotations

import argparse
import os
import sys
import time
from pathlib import Path

from . import cluster, host


def main() -> int:
    """Run the command. Return the exit code: 2 if this machine lacks something."""
    parser = argparse.ArgumentParser("cluster", description="Start or remove Kubernetes clusters on this machine.")
    commands = parser.add_subparsers(dest="command", required=True)
    up = commands.add_parser("up", help="start a cluster, unless it runs already")
    up.add_argument("name")
    up.add_argument("--nodes", type=int, default=1, help="number of nodes; default: 1")
    up.add_argument("--image", action="append", default=[], type=Path, help="image archive to import; may be repeated")
    up.add_argument("--no-policies", dest="policies", action="store_false", help="do not enforce NetworkPolicies")
    down = commands.add_parser("down", help="remove a cluster")
    which = down.add_mutually_exclusive_group(required=True)
    which.add_argument("name", nargs="?")
    which.add_argument("--all", action="store_true", help="remove all clusters except those that running tests use")
    given = parser.parse_args()
    if given.command == "down":
        return _down(cluster.names() if given.all else [given.name])
    binaries = Path(os.environ.get("FEDJOB_CONTROL_PLANE", "."))
    if why := host.lacking(binaries, policies=given.policies):
        print(why, file=sys.stderr)
        return 2
    return _up(given.name, binaries, given.nodes, given.image, policies=given.policies)


def _up(name: str, binaries: Path, nodes: int, images: list[Path], *, policies: bool) -> int:
    began = time.monotonic()
    try:
        made = cluster.up(name, binaries, nodes, policies=policies)
    except (ValueError, cluster.InUseError) as e:
        print(e, file=sys.stderr)
        return 2
    print(f"Cluster {name} is ready ({time.monotonic() - began:.0f} s).")
    for archive in images:
        made.import_image(archive)
        print(f"Imported image {archive.name}.")
    print(f"""
To use the cluster:

  export KUBECONFIG={made.kubeconfig} PATH={binaries}:$PATH

  kubectl get nodes
  kubectl run try --image localhost/busybox:1 -it --rm -- sh     # then: nslookup kubernetes.default

NodePorts for other clusters: {", ".join(node.address for node in made.nodes)}
Logs of the control plane:    {made.layout.folder}/*.log
Logs of the first node:       {made.nodes[0].folder}/*.log
To remove the cluster:        make cluster-down NAME={name}""")
    return 0


def _down(names: list[str]) -> int:
    code = 0
    for name in names:
        try:
            print(f"Removed cluster {name}." if cluster.down(name) else f"There is no cluster {name}.")
        except cluster.InUseError as e:
            print(f"{e}; not removed", file=sys.stderr)
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
