"""A real Kubernetes cluster: a control plane and nodes with their own network, DNS, Services and volumes.

`up` starts a cluster that outlives the program, `running` one that ends with the block. Both record all
that they start in the cluster's folder first, so that `down` can remove it even after a crash.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from tempfile import NamedTemporaryFile

from fedjob.jobfile.load import dumped
from fedjob_operator.names import VOLUME_CLAIM

from ..control_plane import ADMIN, API_SERVER, USERS, ControlPlane
from ..kube import Kube, Raw, RefusedError, until
from ..processes import Processes, kill, owner, recorded
from . import addresses, busybox, cgroups, containerd, dns, firewall, host, kubelet, network, storage
from .addresses import Layout, Node
from .node import install, switch_off, switch_on

PORT, ETCD_PORT = 6443, 2379
NODE_SECONDS = 60.0

_SCHEDULER = "scheduler-token"
_READY = "ready"  # file in the folder, written once the cluster is up


class InUseError(AssertionError):
    """Another process uses the cluster and will remove it."""


@dataclass(frozen=True)
class Cluster:
    """A cluster. layout: its place on this machine. plane: its control plane. processes: those of each node."""

    layout: Layout
    plane: ControlPlane
    processes: Mapping[Node, Processes]

    @property
    def nodes(self) -> tuple[Node, ...]:
        """The nodes, which run its pods."""
        return self.layout.nodes

    def node(self, name: str) -> Node:
        """Return the node of a name, such as a pod's `spec.nodeName`. Raises StopIteration if there is none."""
        return next(node for node in self.nodes if node.name == name)

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.layout.folder / "kubeconfig"

    @cached_property
    def admin(self) -> Kube:
        """The API server, as the administrator."""
        return self.plane.user(ADMIN)

    def check(self) -> None:
        """Check that all processes run. Raises AssertionError with the end of a process's log if it has exited."""
        for processes in (self.plane.processes, *self.processes.values()):
            processes.check()

    def apply(self, *objects: Raw) -> None:
        """Run `kubectl apply` on objects. Raises CalledProcessError with the message in stderr."""
        with NamedTemporaryFile("w", dir=self.layout.folder, suffix=".yaml") as file:
            file.write("---\n".join(dumped(each) for each in objects))
            file.flush()
            self.plane.kubectl("apply", "--server-side", "--filename", file.name)

    def import_image(self, archive: Path) -> None:
        """Import the images of an OCI archive on every node."""
        for node in self.nodes:
            containerd.import_image(node, archive)

    def inside(self, pod: Raw) -> tuple[str, ...]:
        """Return the command prefix that runs a program in a pod's network."""
        node = self.node(pod["spec"]["nodeName"])
        pid = min(cgroups.pids(node.namespace, pod["metadata"]["uid"]))
        return ("nsenter", f"--net=/proc/{pid}/ns/net", "--")

    def volume(self, namespace: str, claim: str) -> Path | None:
        """Return the folder of a claim on this machine, None before it has one."""
        found = self.admin.get(VOLUME_CLAIM, namespace, claim) or {}
        volume = found.get("spec", {}).get("volumeName")
        if volume is None:
            return None
        return Path(self.admin.call("GET", f"/api/v1/persistentvolumes/{volume}")["spec"]["hostPath"]["path"])


def up(name: str, binaries: Path, nodes: int = 1, *, policies: bool = True) -> Cluster:
    """Start a cluster that outlives this program. Return it, also if it runs already.

    policies: whether it enforces NetworkPolicies.
    Raises ValueError for an invalid name or number of nodes, InUseError, and AssertionError if a component
    does not start.
    """
    with _locked():
        _check_use(name)
        if (there := _existing(name, binaries)) is not None:
            if len(there.nodes) != nodes:
                raise ValueError(f"cluster {name} exists with {len(there.nodes)} nodes, not {nodes}; remove it first")
            return there
        _remove(name)
        of = _reserve(name, nodes)
    return _start(_place(of, binaries, lasting=True), policies=policies)


@contextlib.contextmanager
def running(name: str, binaries: Path, nodes: int = 1) -> Iterator[Cluster]:
    """Run a cluster inside the block. Removes clusters that killed programs have left first."""
    sweep()
    with _locked():
        _check_use(name)
        _remove(name)
        made = _place(_reserve(name, nodes), binaries, lasting=False)
        made.plane.processes.claim()
    try:
        containerd.keep_images_in_memory(made.layout)
        yield _start(made)
    finally:
        down(name)


def down(name: str) -> bool:
    """Stop a cluster and remove all its traces from this machine. Return whether it existed.

    Raises InUseError if another live process uses it.
    """
    with _locked():
        _check_use(name)
        return _remove(name)


def _reserve(name: str, nodes: int) -> Layout:
    """Reserve addresses and create the bridge that all clusters share. Call it with the lock."""
    of = addresses.reserve(name, nodes)
    host.prepare()
    network.create_bridge()
    return of


def _check_use(name: str) -> None:
    user = owner(addresses.ROOT / name)
    if user is not None and user.alive() and user.pid != os.getpid():
        raise InUseError(f"cluster {name} is in use by process {user.pid}")


def names() -> list[str]:
    """Return the names of this machine's clusters, sorted."""
    return addresses.names()


@contextlib.contextmanager
def _locked() -> Iterator[None]:
    """Lock out other processes that start or remove clusters."""
    addresses.ROOT.mkdir(parents=True, exist_ok=True)
    with (addresses.ROOT / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def sweep() -> None:
    """Remove the clusters that killed programs have left."""
    with _locked():
        for name in names():
            user = owner(addresses.ROOT / name)
            if user is not None and not user.alive():
                _remove(name)


def _existing(name: str, binaries: Path) -> Cluster | None:
    of = addresses.find(name)
    if of is None or not (of.folder / _READY).exists():
        return None
    records = [recorded(folder) for folder in (of.folder, *(node.folder for node in of.nodes))]
    if not all(found and all(record.alive() for record in found) for found in records):
        return None
    return _place(of, binaries, lasting=True)


def _place(of: Layout, binaries: Path, *, lasting: bool) -> Cluster:
    plane = _plane(of, binaries, Processes(of.folder, of.control.enter, lasting))
    return Cluster(of, plane, {node: Processes(node.folder, node.enter, lasting) for node in of.nodes})


def _plane(of: Layout, binaries: Path, processes: Processes) -> ControlPlane:
    scheduler = {_SCHEDULER: ("system:kube-scheduler", "")}
    address = of.control.address
    more = {
        API_SERVER: (
            "--bind-address=0.0.0.0",
            f"--advertise-address={address}",
            "--allow-privileged",
            "--enable-aggregator-routing",  # to reach webhooks, as the control plane has no kube-proxy
        ),
        "kube-controller-manager": ("--node-monitor-period=2s", "--node-monitor-grace-period=16s"),
    }
    users = {**USERS, **scheduler, **kubelet.users(of.nodes), **firewall.USERS, **storage.USERS}
    return ControlPlane(of.folder, binaries, processes, of.inside, ETCD_PORT, PORT, users, more)


def _start(made: Cluster, *, policies: bool = True) -> Cluster:
    of, plane = made.layout, made.plane
    network.create(of)
    authority = plane.start((of.inside, of.control.address, f"kubernetes.default.svc.{addresses.DOMAIN}"))
    shutil.copy(plane.kubeconfig(ADMIN), made.kubeconfig)
    binaries = plane.binaries
    plane.run(str(binaries / "kube-scheduler"), f"--kubeconfig={plane.kubeconfig(_SCHEDULER)}", "--leader-elect=false")
    for node in made.nodes:
        install(of, node, authority)
        switch_on(of, node, plane, made.processes[node])
    busybox.write(of.folder / "busybox.tar")
    made.import_image(of.folder / "busybox.tar")
    made.apply(*dns.objects(plane), *firewall.RIGHTS, *storage.OBJECTS)
    storage.start(of, plane, plane.processes)

    for node in made.nodes:
        until(f"the node {node.name} to be ready", partial(ready, made, node), NODE_SECONDS)
        if policies:
            firewall.start(of, node, plane, made.processes[node])
    until("DNS to be ready", lambda: dns.ready(made.admin, len(made.nodes)), NODE_SECONDS)
    (of.folder / _READY).touch()
    return made


def ready(made: Cluster, node: Node) -> bool:
    """Whether a node can run pods. Raises AssertionError with the end of a process's log if it has exited."""
    made.check()
    try:
        seen = made.admin.call("GET", f"/api/v1/nodes/{node.name}")
        made.admin.call("GET", "/api/v1/namespaces/default/serviceaccounts/default")  # without it, pods are rejected
    except RefusedError:
        return False
    return any(c["type"] == "Ready" and c["status"] == "True" for c in seen["status"].get("conditions", ()))


def _remove(name: str) -> bool:
    """Remove a cluster. Supervisors end before what they would restart, and mounts before their folder."""
    if name not in names():
        return False
    host.prepare()
    if (of := addresses.find(name)) is not None:
        kill(of.folder)
        for node in of.nodes:
            switch_off(node)
            for link in kubelet.log_links(node):
                link.unlink()
        host.unmount(of.folder)  # the images, and disks that tests have mounted
        network.delete(of, last=set(names()) <= {name})
    shutil.rmtree(addresses.ROOT / name)
    return True


def failure(made: Cluster) -> str:
    """Return diagnostics for a failed test: pods, endpoint slices, events, and the ends of the nodes' logs."""
    with contextlib.suppress(subprocess.SubprocessError, OSError):  # the cluster may be gone
        pods = made.plane.kubectl("get", "pods", "--all-namespaces", "--output", "wide")
        slices = made.plane.kubectl("get", "endpointslices", "--all-namespaces")
        events = made.plane.kubectl("get", "events", "--all-namespaces", "--sort-by", ".lastTimestamp")
        said = "".join(
            f"{path.name}:\n{path.read_text()[-3000:]}\n"
            for node in made.nodes
            for path in sorted(node.folder.glob("kube*.log"))
        )
        return f"{pods}\n{slices}\n{events[-6000:]}\n{said}"
    return ""
