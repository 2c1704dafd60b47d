"""A hub and a site in another cluster, installed from a release by the commands of the guides, without a clone."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from fedjob import __version__
from fedjob_operator.names import POD
from harness.kubernetes import pages
from harness.kubernetes.cluster import job_fixture, remote_site
from harness.kubernetes.cluster.cluster import running
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.node_registry import on_the_node
from harness.kubernetes.cluster.remote_site import NAMESPACE, SITE_GUIDE, RemoteSite
from harness.kubernetes.helm import ROOT, Helm
from harness.registry import BASIC, HTPASSWD, PASSWORD, USER, registry, self_signed

from .conftest import NAME

RELEASE_GUIDE, MIRROR_GUIDE = "guides/hub-admin/release.md", "guides/site-admin/mirror.md"


@pytest.mark.nightly
@pytest.mark.timeout(2400)
def test_a_site_installs_a_release_from_its_mirror_and_trains(binaries: Path, images: Images, tmp_path: Path) -> None:
    """No image is imported. The hub's node reaches only the registry, the site's only its mirror, with a password."""
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    tls, auth = self_signed(tmp_path), {"htpasswd": {"realm": "mirror", "path": str(tmp_path / "htpasswd")}}
    with ExitStack() as stack:
        source = stack.enter_context(registry(tmp_path / "registry", tls=tls))
        mirror = stack.enter_context(registry(tmp_path / "mirror", auth, tls=tls))
        given = {
            "IMAGES": str(images.folder),
            "CA_FILE": tls["certificate"],
            "PATH": f"{binaries}:{os.environ['PATH']}",
        }
        subprocess.run([sys.executable, ROOT / "hack/release", f"{source}/fedjob"], env=os.environ | given, check=True)
        hub = stack.enter_context(running(f"{NAME[:7]}-rh", binaries))
        far = stack.enter_context(running(f"{NAME[:7]}-rs", binaries))
        stack.enter_context(on_the_node(hub, tmp_path / "registry", source))
        stack.enter_context(on_the_node(far, tmp_path / "mirror", mirror))
        home = tmp_path / "home"
        (home / ".docker").mkdir(parents=True)
        (home / ".docker/config.json").write_text(json.dumps({"auths": {mirror: {"auth": BASIC}}}))
        variables = {"SSL_CERT_FILE": tls["certificate"], "MIRROR_USER": USER, "MIRROR_PASSWORD": PASSWORD}
        site = RemoteSite(remote_site.NAME, hub, far, Helm(binaries / "helm", home), environment=variables)

        def here(text: str) -> str:
            return text.replace("registry.example.com", source).replace("mirror.example.com", mirror)

        _install_hub(site, home, here)
        _install_site(site, home, here)
        path = tmp_path / "job.yaml"
        path.write_text(yaml.safe_dump(remote_site.steady("released", (site.name,), 2)))
        hub.plane.kubectl("create", "namespace", job_fixture.TEAM)
        job = job_fixture.applied(hub, path)
        job.complete()
        assert job.model() == job_fixture.local_model(path, tmp_path)
        pulled = {pod["spec"]["containers"][0]["image"] for pod in far.admin.list(POD, NAMESPACE)}
        assert pulled == {f"{mirror}/fedjob/fedjob-{name}:{__version__}" for name in ("operator", "runtime")}
        for heading in ("Upgrade", "Stop"):
            site.paste(far, home, here(pages.blocks_under(SITE_GUIDE, heading)[0]))


def _install_hub(site, home, here):
    [command] = pages.blocks_under(RELEASE_GUIDE, "Install the command")
    site.paste(site.hub, home, here(command).replace("pip install", "pip install --no-deps --no-compile --target cli"))
    assert (home / "cli/bin/fedjob").exists()
    site.paste(site.hub, home, here(*pages.blocks_under(RELEASE_GUIDE, "Install the hub")))
    [expose] = (block for block in pages.blocks("guides/hub-admin/install.md") if "NodePort" in block)
    chart = f"oci://registry.example.com/fedjob/fedjob --version {__version__}"
    expose = expose.replace("charts/fedjob", chart).replace("hub.example.org", site.hub.nodes[0].address)
    site.paste(site.hub, home, here(expose))


def _install_site(site, home, here):
    printed = site.invite(home)
    [install] = pages.blocks_under(SITE_GUIDE, "Install")
    assert printed.replace("touch site.yaml\n", "") == here(install).replace("\\\n  ", "")
    for block in pages.blocks_under(MIRROR_GUIDE, "Copy the images"):
        site.paste(site.cluster, home, here(block))
    values = yaml.safe_load(here(*pages.blocks_under(MIRROR_GUIDE, "Map the names", "yaml")))
    allowed = [{"repository": here("registry.example.com/fedjob/*")}]
    rule = {"name": "all", "images": allowed, "inlineCode": "Allow", "approval": "Automatic", "env": ["ROUND_SECONDS"]}
    values["policy"]["rules"] = [rule]
    (home / "site.yaml").write_text(yaml.safe_dump(values))
    site.paste(site.cluster, home, printed)
    site.approve(home)
