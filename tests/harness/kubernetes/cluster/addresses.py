"""Folders, names and addresses of this machine's clusters.  PURE but for reading which numbers are taken

A cluster has a control plane and nodes, each in its own network namespace, so that ports never clash. One
bridge, in a namespace of its own, connects all of them in all clusters. The control plane also has a veth
pair to this machine, over which people and tests reach the API server. For the cluster NAME, number n:

    this machine ─ fj-NAME ═ host0 ─ fedjob-NAME ─ wan0 ═ fj-NAME ──────┐
      10.66.<n>.1      10.66.<n>.2                10.67.<n>.1            ├ bridge in fedjob-wan
                                     fedjob-NAME.1 ─ wan0 ═ fj-NAME.1 ──┘
                                                10.67.<n>.2
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path("/var/tmp/fedjob-clusters")  # on a disk, which containerd's overlays need
WAN = "fedjob-wan"
SERVICES = "10.96.0.0/12"
DOMAIN = "cluster.local"
MOST = 40  # concurrent clusters
MOST_NODES = 9  # per cluster: one digit, so that the name of a network interface has room for it

_NAME = re.compile(r"[a-z]([a-z0-9-]{0,8}[a-z0-9])?")
_PLACE = "place"


@dataclass(frozen=True)
class Machine:
    """One network namespace of a cluster. number: the cluster's. index: 0 for the control plane, from 1 for nodes."""

    cluster: str
    number: int
    index: int = 0

    @property
    def name(self) -> str:
        """The name of the cluster for the control plane, of the Kubernetes node for a node. Only a node's has a dot."""
        return f"{self.cluster}.{self.index}" if self.index else self.cluster

    @property
    def namespace(self) -> str:
        """The network namespace, and for a node also the cgroup."""
        return f"fedjob-{self.name}"

    @property
    def wire(self) -> str:
        """The bridge's end of its veth pair."""
        return f"fj-{self.name}"

    @property
    def address(self) -> str:
        """The address at which all machines of all clusters reach it."""
        return f"10.67.{self.number}.{1 + self.index}"

    @property
    def enter(self) -> tuple[str, ...]:
        """The command prefix that runs a program in its network. Not `ip netns exec`, which hides the cgroups."""
        return ("nsenter", f"--net=/var/run/netns/{self.namespace}", "--")


@dataclass(frozen=True)
class Node(Machine):
    """A machine that runs pods."""

    @property
    def folder(self) -> Path:
        """The folder of all its files."""
        return ROOT / self.cluster / self.name

    @property
    def pods(self) -> str:
        """The subnet of its pods."""
        return f"10.{200 + self.number}.{self.index}.0/24"

    @property
    def socket(self) -> Path:
        """containerd's socket."""
        return self.folder / "containerd.sock"


@dataclass(frozen=True)
class Layout:
    """The place of one cluster. number: a part of all its addresses. size: number of nodes."""

    name: str
    number: int
    size: int = 1

    @property
    def folder(self) -> Path:
        """The folder of all its files, with one folder per node."""
        return ROOT / self.name

    @property
    def control(self) -> Machine:
        """The machine of the control plane and of what serves the whole cluster."""
        return Machine(self.name, self.number)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """The nodes, which run its pods."""
        return tuple(Node(self.name, self.number, index) for index in range(1, self.size + 1))

    @property
    def machines(self) -> tuple[Machine, ...]:
        """All machines, the control plane first."""
        return (self.control, *self.nodes)

    @property
    def wire(self) -> str:
        """This machine's end of the veth pair to the control plane."""
        return f"fj-{self.name}"

    @property
    def outside(self) -> str:
        """This machine's address on that veth pair."""
        return f"10.66.{self.number}.1"

    @property
    def inside(self) -> str:
        """The control plane's address on it, at which this machine reaches the API server."""
        return f"10.66.{self.number}.2"

    @property
    def pods(self) -> str:
        """The network of the pods of all nodes."""
        return f"10.{200 + self.number}.0.0/16"


def names() -> list[str]:
    """Return the names of the clusters that have a folder, sorted."""
    return sorted(path.name for path in ROOT.glob("*") if path.is_dir())


def reserve(name: str, size: int) -> Layout:
    """Create a cluster's folder with the first free number. Call it under a lock.

    Raises ValueError for an invalid name or size, FileExistsError if the cluster exists. A name must fit
    into that of a network interface.
    """
    if not _NAME.fullmatch(name):
        raise ValueError(f"invalid cluster name {name!r}; use at most 10 of a-z, 0-9 and -, beginning with a letter")
    if not 1 <= size <= MOST_NODES:
        raise ValueError(f"invalid number of nodes {size}; use 1 to {MOST_NODES}")
    taken = {place.number for place in map(find, names()) if place is not None}
    number = min(set(range(MOST)) - taken)
    folder = ROOT / name
    folder.mkdir(parents=True)
    (folder / _PLACE).write_text(f"{number} {size}")
    return Layout(name, number, size)


def find(name: str) -> Layout | None:
    """Return the layout of a cluster, None if it has at most a folder, as after a kill during its creation."""
    try:
        number, size = map(int, (ROOT / name / _PLACE).read_text().split())
    except OSError, ValueError:
        return None
    return Layout(name, number, size)
