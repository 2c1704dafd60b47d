"""containerd of one node, with its own folder, socket and pod network. Images are imported from archives."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import grpc
import psutil

from fedjob.trust.policy.allow_list import repository_of
from harness import proc
from harness.patience import SCALE

from ..kube import until
from ..processes import Processes
from .addresses import Layout, Node

START_SECONDS = 30.0
IMPORT_SECONDS = 180.0
_VERSION = "/runtime.v1.RuntimeService/Version"  # of the CRI
_VERSION_SECONDS = 5.0
_STORES = "image-stores"  # in the cluster's folder, as a node that is switched off loses the mounts below its own
_STORE_FACTOR = 4  # a node keeps the layers of an archive, and unpacks them
_SPARE_BYTES = 8 << 30  # for everything else that tests run


def keep_images_in_memory(of: Layout) -> None:
    """Mount a tmpfs for the nodes' images, if there is memory to spare. On a disk, they take minutes to unpack."""
    archives = Path(os.environ.get("FEDJOB_IMAGES", "build/images")).glob("*.oci.tar")
    store_bytes = _STORE_FACTOR * sum(archive.stat().st_size for archive in archives)
    if psutil.virtual_memory().available >= _SPARE_BYTES + store_bytes * len(of.nodes):
        (of.folder / _STORES).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=700", "tmpfs", of.folder / _STORES], check=True)


def write(of: Layout, node: Node, pause: str) -> None:
    """Write its configuration. pause: image of the container that holds a pod's namespaces."""
    (node.folder / "containerd.toml").write_text(_configuration(of, node, pause))
    network = node.folder / "cni"
    network.mkdir()
    (network / "10-pods.conflist").write_text(json.dumps(_pod_network(node)))


def start(node: Node, processes: Processes) -> None:
    """Start it, and return when it can serve a kubelet. By then it has recovered the containers that still run."""
    processes.start("containerd", "--config", str(node.folder / "containerd.toml"))

    def serves() -> bool:
        processes.check()
        return node.socket.exists() and _answers_kubelets(node)

    until("containerd to serve a kubelet", serves, START_SECONDS)


def _answers_kubelets(node: Node) -> bool:
    """Whether the CRI serves, or a kubelet would exit. `ctr` works earlier, before containerd has found its pods."""
    with grpc.insecure_channel(f"unix:{node.socket}") as channel:
        try:
            channel.unary_unary(_VERSION)(b"", timeout=_VERSION_SECONDS)
        except grpc.RpcError:
            return False
    return True


def import_image(node: Node, archive: Path) -> None:
    """Import the images of an OCI archive, by tag and by digest. Raises RuntimeError."""
    done = _ctr(node, "images", "import", "--snapshotter", "overlayfs", str(archive))
    if done.returncode:
        raise RuntimeError(f"cannot import {archive}: {done.stderr.strip()}")
    _name_digests(node)


def tag(node: Node, image: str, name: str) -> None:
    """Give an image a further name, by tag and by digest."""
    _ctr(node, "images", "tag", "--force", image, name).check_returncode()
    _name_digests(node)


def _name_digests(node: Node) -> None:
    """Name each tagged image by its digest too, as a pull does. The kubelet finds a digest in no other way."""
    rows = [line.split() for line in _ctr(node, "images", "list").stdout.splitlines()[1:]]
    digests = {name: digest for name, _, digest, *_ in rows if "/" in name}
    for name, digest in digests.items():
        if (pinned := f"{repository_of(name)}@{digest}") not in digests:
            _ctr(node, "images", "tag", "--force", name, pinned).check_returncode()


def images(node: Node) -> set[str]:
    """Return the names of the imported images."""
    return set(_ctr(node, "images", "list", "--quiet").stdout.split())


def _ctr(node: Node, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = ["ctr", "--address", str(node.socket), "--namespace", "k8s.io", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=IMPORT_SECONDS * SCALE)


def sweep(node: Node) -> None:
    """Kill the shims, which outlive containerd, and remove their sockets. containerd itself must have exited."""
    for address in node.folder.glob("containerd/state/io.containerd.runtime.v2.task/*/*/address"):
        Path(address.read_text().removeprefix("unix://")).unlink(missing_ok=True)
    until("the shims to end", lambda: not _kill(list(_shims(node))), 30)


def _shims(node: Node) -> Iterator[int]:
    for pid in proc.pids():
        words = proc.command(pid)
        if str(node.socket) in words and "containerd-shim" in words[0]:
            yield pid


def _kill(pids: list[int]) -> list[int]:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return pids


def _configuration(of: Layout, node: Node, pause: str) -> str:
    folder = node.folder / "containerd"
    return f"""
version = 2
root = "{of.folder / _STORES / node.name}"
state = "{folder}/state"
disabled_plugins = ["io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs",
                    "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.aufs"]
[grpc]
address = "{node.socket}"
[plugins."io.containerd.internal.v1.opt"]
path = "{folder}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true  # without CAP_SYS_RESOURCE, pods cannot lower their score
netns_mounts_under_state_dir = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{node.folder}/cni"
[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "overlayfs"
default_runtime_name = "runc"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = false
"""


def _pod_network(node: Node) -> dict[str, object]:
    """Return the CNI configuration: a veth pair per pod, as traffic on a bridge would bypass the rules for Services."""
    addresses = {
        "type": "host-local",
        "dataDir": str(node.folder / "cni-addresses"),
        "ranges": [[{"subnet": node.pods}]],
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    wires = {"type": "ptp", "ipam": addresses}
    return {
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [wires, {"type": "portmap", "capabilities": {"portMappings": True}}],
    }
