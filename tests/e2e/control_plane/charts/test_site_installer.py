"""The permissions with which the guide lets a namespace's administrator install the site's chart."""

from __future__ import annotations

from pathlib import Path

import pytest

from e2e.control_plane.operator.cli.test_permissions import may
from harness.kubernetes import pages
from harness.kubernetes.control_plane import SCIENTIST, ControlPlane
from harness.kubernetes.helm import ROOT, Helm, HelmError
from harness.kubernetes.kube import Kube, until


@pytest.mark.nightly
def test_the_role_admin_and_the_guides_role_install_a_site(
    plane: ControlPlane, admin: Kube, installer: Helm, namespace: str, tmp_path: Path
) -> None:
    installer.run("install", "fedjob", str(ROOT / "charts" / "fedjob"), "-n", namespace, "--take-ownership")
    site, own = f"{namespace}-s", Helm(installer.binary, installer.folder, plane.kubeconfig(SCIENTIST))
    install = ("upgrade", "--install", "site", str(ROOT / "charts" / "fedjob-site"), "-n", site, "--set", "site.name=a")
    try:
        plane.kubectl("create", "namespace", site)
        plane.kubectl("create", "rolebinding", "admin", "-n", site, "--clusterrole=admin", "--user=scientist")
        until("the role admin", lambda: may(admin, "scientist", site, "create", "fedjob.dev", "sitepolicies"))
        with pytest.raises(HelmError, match="attempting to grant RBAC permissions not currently held"):
            own.run(*install)

        (block,) = (each for each in pages.read("guides/site-admin/set-up.md").split("```") if "-installer" in each)
        text = block.removeprefix("yaml").replace("hospital-a", site).replace("alice", "scientist")
        (tmp_path / "role.yaml").write_text(text)
        plane.kubectl("apply", "-f", str(tmp_path / "role.yaml"))
        until("the guide's role", lambda: may(admin, "scientist", site, "create", "fedjob.dev", "sitejobs"))
        own.run(*install)
        assert "fedjob-operator" in plane.kubectl("get", "rolebindings", "-n", site)
        own.run("uninstall", "site", "-n", site)
    finally:
        installer.run("uninstall", "fedjob", "-n", namespace)
