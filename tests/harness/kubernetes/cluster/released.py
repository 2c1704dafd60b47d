"""A hub and a site in another cluster, installed from a release by the commands of the guides, without a clone."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import yaml

from fedjob import __version__
from harness.registry import BASIC, HTPASSWD, PASSWORD, USER, registry, self_signed

from .. import pages
from ..helm import ROOT, Helm
from . import job_fixture, remote_site
from .cluster import running
from .images import Images
from .node_registry import on_the_node
from .remote_site import SITE_GUIDE, RemoteSite

RELEASE_GUIDE, MIRROR_GUIDE = "guides/hub-admin/install.md", "guides/site-admin/kubernetes.md"


@dataclass(frozen=True)
class Released:
    """The two clusters. home: where commands are pasted. here: puts this machine's registries into a page's text."""

    site: RemoteSite
    home: Path
    here: Callable[[str], str]


@contextmanager
def installed(name: str, binaries: Path, images: Images, folder: Path) -> Iterator[Released]:
    """No image is imported. The hub's node reaches only the registry, the site's only its mirror, with a password."""
    (folder / "htpasswd").write_text(HTPASSWD)
    tls, auth = self_signed(folder), {"htpasswd": {"realm": "mirror", "path": str(folder / "htpasswd")}}
    with ExitStack() as stack:
        source = stack.enter_context(registry(folder / "registry", tls=tls))
        mirror = stack.enter_context(registry(folder / "mirror", auth, tls=tls))
        given = {
            "IMAGES": str(images.folder),
            "CA_FILE": tls["certificate"],
            "PATH": f"{binaries}:{os.environ['PATH']}",
        }
        subprocess.run([sys.executable, ROOT / "hack/release", f"{source}/fedjob"], env=os.environ | given, check=True)
        hub = stack.enter_context(running(f"{name[:7]}-rh", binaries))
        far = stack.enter_context(running(f"{name[:7]}-rs", binaries))
        stack.enter_context(on_the_node(hub, folder / "registry", source))
        stack.enter_context(on_the_node(far, folder / "mirror", mirror))
        home = folder / "home"
        (home / ".docker").mkdir(parents=True)
        (home / ".docker/config.json").write_text(json.dumps({"auths": {mirror: {"auth": BASIC}}}))
        variables = {"SSL_CERT_FILE": tls["certificate"], "MIRROR_USER": USER, "MIRROR_PASSWORD": PASSWORD}
        site = RemoteSite(remote_site.NAME, hub, far, Helm(binaries / "helm", home), environment=variables)

        def here(text: str) -> str:
            return text.replace("registry.example.com", source).replace("mirror.example.com", mirror)

        _install_hub(site, home, here)
        _install_site(site, home, here)
        hub.plane.kubectl("create", "namespace", job_fixture.TEAM)
        yield Released(site, home, here)


def _install_hub(site, home, here):
    [command] = pages.blocks_under(RELEASE_GUIDE, "Install the command")
    site.paste(site.hub, home, here(command).replace("pip install", "pip install --no-deps --no-compile --target cli"))
    assert (home / "cli/bin/fedjob").exists()
    site.paste(site.hub, home, here(*pages.blocks_under(RELEASE_GUIDE, "Install the hub")))
    [expose] = (block for block in pages.blocks("guides/hub-admin/connect-a-site.md") if "NodePort" in block)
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
