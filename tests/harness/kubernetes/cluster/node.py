"""One node of a cluster: its installation, and its power switch.

A node that is switched off has no processes, mounts or network, like a machine without power. Its disk
stays as it is.
"""

from __future__ import annotations

import shutil

from ..certificates import Authority
from ..control_plane import ControlPlane
from ..processes import Processes, kill
from . import busybox, cgroups, containerd, host, kubelet, network
from .addresses import Layout, Node


def install(of: Layout, node: Node, authority: Authority) -> None:
    """Write the configuration that the node reads when it is switched on."""
    node.folder.mkdir()
    containerd.write(of, node, busybox.NAME)
    kubelet.write(of, node, authority)


def switch_on(of: Layout, node: Node, plane: ControlPlane, processes: Processes) -> None:
    """Create its network and start its processes. Returns when containerd serves, before the node is ready."""
    network.create_node(of, node)
    cgroups.create(node.namespace)
    containerd.start(node, processes)
    kubelet.start(of, node, plane, processes)


def switch_off(node: Node) -> None:
    """Stop everything at once and unannounced. Parts that do not exist are no error.

    The network goes first, so that no peer sees a connection close. Supervisors end before what they would
    restart.
    """
    network.delete_machine(node)
    kill(node.folder)
    containerd.sweep(node)
    cgroups.delete(node.namespace)
    host.unmount(node.folder)
    shutil.rmtree(node.folder / "containerd" / "state", ignore_errors=True)  # on a real machine, in memory
