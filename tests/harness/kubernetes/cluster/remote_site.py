"""A site in another cluster than its hub, connected as the guides describe it: invite, install, approve."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from fedjob_operator import names
from harness.patience import SCALE

from .. import pages
from ..helm import ROOT, Helm
from ..kube import until
from . import job_fixture
from .cluster import Cluster
from .images import Images
from .installation import SYSTEM

NAME = "hospital-north"  # in the guides
NAMESPACE = "fedjob"  # of the site's release, in its own cluster
PORT = 30443
HUB_GUIDE, SITE_GUIDE = "guides/hub-admin/connect-a-site.md", "guides/site-admin/connect-to-a-hub.md"

_SECONDS = "120s"


def expose(hub: Cluster, helm: Helm) -> str:
    """Install the gateway at a port of the hub's node. Return its address."""
    address = f"{hub.nodes[0].address}:{PORT}"
    values = f"gateway.address={address},gateway.service.type=NodePort,gateway.service.nodePort={PORT}"
    chart = str(ROOT / "charts" / "fedjob")
    helm.run(
        "upgrade", "fedjob", chart, "--namespace", SYSTEM, "--reset-then-reuse-values", "--set", values,
        "--wait", "--timeout", _SECONDS,
    )  # fmt: skip
    return address


def refuse_inbound(site: Cluster) -> None:
    """Drop every new connection to the cluster's machines from outside, as a hospital's firewall does."""
    own = ", ".join((site.layout.pods, *(machine.address for machine in site.layout.machines)))
    rules = f"""
table ip outbound-only {{
  chain arriving {{
    type filter hook prerouting priority raw;
    iifname "wan0" ip saddr != {{ {own} }} tcp flags & (syn | ack) == syn counter drop
  }}
}}
"""
    for machine in site.layout.machines:
        subprocess.run([*machine.enter, "nft", "--file", "-"], input=rules, text=True, check=True)


def refused_inbound(site: Cluster) -> int:
    """Return how many connections `refuse_inbound` has dropped so far."""
    found = 0
    for machine in site.layout.machines:
        command = [*machine.enter, "nft", "list", "table", "ip", "outbound-only"]
        text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        found += sum(map(int, re.findall(r"counter packets (\d+)", text)))
    return found


@contextlib.contextmanager
def captured(hub: Cluster) -> Iterator[dict[str, Any]]:
    """Capture the gateway's port inside the block. Afterwards, the result has what `tls_capture` prints."""
    [node] = hub.nodes
    command = [*node.enter, sys.executable, "-m", "harness.kubernetes.cluster.tls_capture", "wan0", str(PORT)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests")}
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment)
    assert process.stdout is not None
    assert process.stdout.readline() == "ready\n"
    found: dict[str, Any] = {}
    try:
        yield found
    finally:
        process.terminate()
        found |= json.loads(process.stdout.readline())
        process.wait()


@dataclass(frozen=True)
class RemoteSite:
    """A site in its own cluster. name: at the hub. seconds: from its installation until it was connected."""

    name: str
    hub: Cluster
    cluster: Cluster
    helm: Helm
    seconds: float = 0.0
    environment: dict[str, str] = field(default_factory=dict)  # of pasted commands

    def paste(self, cluster: Cluster, folder: Path, commands: str, seconds: float = 180) -> str:
        """Run commands of a page in a shell, as the administrator of a cluster. Return their output."""
        path = os.pathsep.join((str(Path(sys.executable).parent), str(cluster.plane.binaries), os.environ["PATH"]))
        environment = {**os.environ, "PATH": path, "KUBECONFIG": str(cluster.kubeconfig), "HOME": str(folder)}
        environment |= self.environment
        command = ["bash", "-euo", "pipefail", "-c", commands]
        done = subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, check=False, timeout=seconds * SCALE
        )
        assert done.returncode == 0, f"{commands}{done.stdout}{done.stderr}"
        return done.stdout

    def invite(self, folder: Path) -> str:
        """Invite the site as the hub's guide does. Return the commands that this prints for the site."""
        [invite] = pages.blocks_under(HUB_GUIDE, "Invite")
        return "".join(re.findall(r"^  (.*\n)", self.paste(self.hub, folder, f"exec 2>&1\n{invite}"), re.M))

    def approve(self, folder: Path) -> None:
        """Approve the installed site as the guides do, and wait until it is connected."""
        until(f"{NAME} to ask for approval", lambda: self.connection()[0] == "NeedsApproval")
        shown = self.paste(self.cluster, folder, *pages.blocks_under(SITE_GUIDE, "Tell the hub your key"))
        [key] = re.findall(rf"fedjob site approve {NAME} ([0-9a-f]{{64}})", shown)
        self.paste(self.hub, folder, pages.blocks_under(HUB_GUIDE, "Approve")[0].replace("KEY", key))
        until(f"{NAME} to be connected", lambda: self.connection()[0] == "Connected")
        assert NAME in self.paste(self.hub, folder, *pages.blocks_under(HUB_GUIDE, "Watch"))

    @contextlib.contextmanager
    def pinning(self, pins: Sequence[Any]) -> Iterator[None]:
        """Let the site's policy have these entries in peers.keys inside the block."""
        self._pin(pins)
        try:
            yield
        finally:
            self._pin(())

    def _pin(self, pins: Sequence[Any]) -> None:
        chart, keys = str(ROOT / "charts" / "fedjob-site"), f"policy.peers.keys={json.dumps(pins)}"
        self.helm.run("upgrade", "site", chart, "-n", NAMESPACE, "--reset-then-reuse-values", "--set-json", keys)
        place, trust = (names.SITE_POLICY, NAMESPACE, "default"), "Pins" if pins else "Hub"
        until(f"peerTrust: {trust}", lambda: self.cluster.admin.get(*place)["status"]["peerTrust"] == trust)

    @contextlib.contextmanager
    def having(self, values: dict[str, Any]) -> Iterator[None]:
        """Let the site's release have these further values inside the block."""
        chart, path = str(ROOT / "charts" / "fedjob-site"), self.cluster.layout.folder / "further.yaml"
        path.write_text(yaml.safe_dump(values))
        self.helm.run("upgrade", "site", chart, "-n", NAMESPACE, "--reset-then-reuse-values", "--values", str(path))
        try:
            yield
        finally:
            self.helm.run("rollback", "site", "-n", NAMESPACE)

    def connection(self) -> tuple[str, str]:
        """Return reason and message of the condition Connected, as the site's administrator sees it."""
        policy: Any = self.cluster.admin.get(names.SITE_POLICY, NAMESPACE, "default") or {}
        found = [c for c in (policy.get("status") or {}).get("conditions") or () if c["type"] == "Connected"]
        return (found[0]["reason"], found[0]["message"]) if found else ("", "")


def join(hub: Cluster, site: Cluster, images: Images, folder: Path) -> RemoteSite:
    """Connect a site from a clone, by the commands of the invitation and the two guides. Its name is theirs."""
    made = RemoteSite(NAME, hub, site, Helm(site.plane.binaries / "helm", site.layout.folder, site.kubeconfig))
    rule = {
        "name": "all", "images": [{"repository": f"{images.registry}/*"}], "inlineCode": "Allow", "approval": "Automatic",
        "env": ["ROUND_SECONDS"], "workflows": ["FedAvg", "Swarm"],
    }  # fmt: skip
    values = {
        "policy": {"rules": [rule], "pods": {"stateClaim": "state"}},
        "claims": [{"name": "state", "size": "1Gi", "accessModes": ["ReadWriteOnce"]}],
        "networkPolicy": {"hubCIDRs": [f"{hub.nodes[0].address}/32"]},
    }
    (folder / "site.yaml").write_text(yaml.safe_dump(values))
    for name in ("charts", "crds"):
        (folder / name).symlink_to(ROOT / name)
    (folder / "fedjob-site").symlink_to(ROOT / "charts" / "fedjob-site")
    install = made.invite(folder)
    began = time.monotonic()
    made.paste(site, folder, install)
    made.approve(folder)
    seconds = round(time.monotonic() - began, 1)
    made.paste(site, folder, *pages.blocks_under(SITE_GUIDE, "Watch the jobs"))
    [upgrade] = pages.blocks_under(SITE_GUIDE, "Upgrade")
    made.paste(site, folder, upgrade[upgrade.index("kubectl") :])  # with the chart of the clone
    return replace(made, seconds=seconds)


def job(name: str, sites: tuple[str, ...], rounds: int) -> dict[str, Any]:
    """Return the example's job with other sites."""
    found = job_fixture.example(name, rounds)
    found["spec"]["sites"] = [{"name": site} for site in sites]
    return found


def steady(name: str, sites: tuple[str, ...], rounds: int) -> dict[str, Any]:
    """Return a job whose every round needs every site, however long one is away."""
    found = job_fixture.steady(name, rounds, 0.5)
    found["spec"]["sites"] = [{"name": site} for site in sites]
    return found
