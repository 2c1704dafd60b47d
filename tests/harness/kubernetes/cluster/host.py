"""Requirements of clusters on this machine, and the removal of their mounts."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness import proc

PROGRAMS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kubectl", "helm",
            "coredns", "local-path-provisioner")  # fmt: skip
COMMANDS = ("etcd", "containerd", "runc", "conntrack", "iptables", "ipset", "nft", "ip", "nsenter", "umount")
FILES = ("/usr/lib/cni/ptp", "/bin/busybox")

_SYSTEM = ("/usr/sbin", "/sbin")


def prepare() -> None:
    """Add the system's folders to PATH, as in root's shell: containerd looks for runc and iptables there."""
    path = os.environ.get("PATH", "").split(os.pathsep)
    os.environ["PATH"] = os.pathsep.join([*path, *(folder for folder in _SYSTEM if folder not in path)])


def lacking(binaries: Path | None, *, policies: bool = True) -> str:
    """Return why this machine cannot run a cluster, "" if it can. binaries: the output of hack/control-plane."""
    prepare()
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a cluster needs Linux and root"
    absent = [command for command in COMMANDS if shutil.which(command) is None]
    absent += [path for path in FILES if not Path(path).exists()]
    if absent:
        return f"missing on this machine: {', '.join(absent)}; run `hack/packages cluster`"
    programs = (*PROGRAMS, "kube-router") if policies else PROGRAMS
    built = [name for name in programs if binaries is None or not (binaries / name).exists()]
    return f"not built: {', '.join(built)}; run `hack/control-plane {' '.join(built)}`" if built else ""


def unmount(folder: Path) -> None:
    """Unmount everything below a folder, latest first."""
    for point in reversed(proc.mount_points(folder)):
        if subprocess.run(["umount", point], capture_output=True, check=False).returncode:
            subprocess.run(["umount", "--lazy", point], capture_output=True, check=False)
