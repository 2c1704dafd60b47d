"""Network of a cluster: a namespace per machine, connected by veth pairs to a shared bridge and to this machine."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator

from .addresses import SERVICES, WAN, Layout, Machine, Node


def ip(*arguments: str) -> str:
    """Run the command `ip` and return its output. Raises RuntimeError with its error message."""
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"ip {' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout


def namespaces() -> set[str]:
    """Return the names of this machine's network namespaces."""
    return {line.split()[0] for line in ip("netns", "list").splitlines()}


def create_bridge() -> None:
    """Create the bridge, unless another cluster has."""
    if WAN not in namespaces():
        ip("netns", "add", WAN)
        ip("-n", WAN, "link", "add", "wan", "type", "bridge")
        ip("-n", WAN, "link", "set", "wan", "up")


def create(of: Layout) -> None:
    """Create the network of the control plane."""
    control = of.control
    _add(of, control)
    ip("link", "add", of.wire, "type", "veth", "peer", "name", "host0", "netns", control.namespace)
    ip("address", "add", f"{of.outside}/30", "dev", of.wire)
    ip("link", "set", of.wire, "up")
    ip("-n", control.namespace, "address", "add", f"{of.inside}/30", "dev", "host0")
    ip("-n", control.namespace, "link", "set", "host0", "up")
    ip("route", "add", of.pods, "via", of.inside)
    _forward(control)


def create_node(of: Layout, node: Node) -> None:
    """Create the network of a node. Traffic of its pods that leaves the cluster gets the node's address."""
    _add(of, node)
    # A Service's address needs a route, or packets of the node's processes are dropped before the address is rewritten.
    ip("-n", node.namespace, "route", "add", SERVICES, "dev", "wan0")
    ours = {of.pods, *(machine.address for machine in of.machines)}
    rules = f"""
table ip fedjob {{
  chain leaving {{
    type nat hook postrouting priority srcnat;
    ip saddr {node.pods} ip daddr != {{ {", ".join(sorted(ours))} }} masquerade
  }}
}}
"""
    _run(node, "nft", "--file", "-", given=rules)
    ip("-n", node.namespace, "route", "add", of.outside, "via", of.control.address)  # this machine reaches pods
    _forward(node)


@contextlib.contextmanager
def beside(of: Layout, index: int) -> Iterator[Machine]:
    """Yield a machine outside the cluster that reaches its nodes. index: above that of every node."""
    machine = Machine(of.name, of.number, index)
    delete_machine(machine)  # of a killed run
    _add(of, machine)
    try:
        yield machine
    finally:
        delete_machine(machine)


def _add(of: Layout, machine: Machine) -> None:
    """Create a machine's namespace, its veth pair to the bridge, and its routes to the pods of other nodes."""
    name = machine.namespace
    ip("netns", "add", name)
    ip("-n", name, "link", "set", "lo", "up")
    ip("-n", WAN, "link", "add", machine.wire, "type", "veth", "peer", "name", "wan0", "netns", name)
    ip("-n", WAN, "link", "set", machine.wire, "master", "wan", "up")
    ip("-n", name, "address", "add", f"{machine.address}/16", "dev", "wan0")
    ip("-n", name, "link", "set", "wan0", "up")
    for node in of.nodes:
        if node != machine:
            ip("-n", name, "route", "add", node.pods, "via", node.address)


def _forward(machine: Machine) -> None:
    _run(machine, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")


def _run(machine: Machine, *command: str, given: str = "") -> None:
    done = subprocess.run([*machine.enter, *command], input=given, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} in {machine.namespace}: {done.stderr.strip()}")


def connect(machine: Machine, *, up: bool) -> None:
    """Disconnect a machine from all others, or reconnect it."""
    ip("-n", WAN, "link", "set", machine.wire, "up" if up else "down")


def delete_machine(machine: Machine) -> None:
    """Remove a machine's namespace, and with it its veth pairs."""
    with contextlib.suppress(RuntimeError):
        ip("-n", WAN, "link", "delete", machine.wire)  # first, so that the address is free at once
    if machine.namespace in namespaces():
        ip("netns", "delete", machine.namespace)


def delete(of: Layout, *, last: bool) -> None:
    """Remove the control plane's network, and after the last cluster the bridge."""
    with contextlib.suppress(RuntimeError):
        ip("link", "delete", of.wire)
    delete_machine(of.control)
    if last and WAN in namespaces():
        ip("netns", "delete", WAN)
