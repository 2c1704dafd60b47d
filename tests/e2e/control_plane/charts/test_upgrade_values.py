"""An upgrade keeps the meaning of a release's values, or fails with the flags that keep it."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names, options
from harness import releases
from harness.kubernetes.helm import ROOT, Helm, HelmError, one
from harness.kubernetes.kube import Kube

pytestmark = pytest.mark.security

CHARTS = ROOT / "charts"
NAME = "upgraded"
REUSE, RESET = "--reuse-values", "--reset-then-reuse-values"
NO_CRDS = "--set=crds.enabled=false"  # the control plane has them
OF_0_1 = {"clusterWide": True, "jobsAtOnce": 0, "server": "localhost/fedjob-runtime", "admission": True}
CURRENT = {"clusterWide": False, "jobsAtOnce": 50, "server": "localhost/fedjob-server", "admission": True}
NOTHING_ALLOWED = {
    "max": {}, "nodeLabels": {}, "priorityClassNames": [], "serviceAnnotations": [], "tolerations": [],
    "initialModel": {"images": []},
}  # fmt: skip


@dataclass
class Release:
    """A release of one of the charts, in a namespace of its own."""

    helm: Helm
    namespace: str
    directory: Path

    def install(self, chart: str, versions: list[str], *flags: str) -> Path:
        """Install the first version, and upgrade to each of the others. Return the first one's values.yaml."""
        charts = [releases.unpack(version, self.directory / version) / "charts" / chart for version in versions]
        self.helm.run("install", NAME, str(charts[0]), "-n", self.namespace, *flags)
        for later in charts[1:]:
            self.helm.run("upgrade", NAME, str(later), "-n", self.namespace, REUSE)
        return charts[0] / "values.yaml"

    def upgrade(self, chart: str, *flags: str) -> list[Any]:
        """Upgrade to the current chart, and return its objects."""
        output = self.helm.run("upgrade", NAME, str(CHARTS / chart), "-n", self.namespace, "-ojson", *flags)
        return [each for each in yaml.load_all(json.loads(output)["manifest"], yaml.CSafeLoader) if each]


@pytest.fixture
def release(installer: Helm, namespace: str, tmp_path: Path) -> Iterator[Release]:
    yield Release(installer, namespace, tmp_path)
    installer.run("uninstall", NAME, "-n", namespace, "--no-hooks", "--ignore-not-found")


def read_flags(command: Any, *arguments: str) -> list[str]:
    """Run a command that must fail, and return the flags in its message as a shell would read them."""
    with pytest.raises(HelmError, match="repeat the command with:") as error:
        command(*arguments)
    text = str(error.value).partition("repeat the command with:")[2].partition("Use --debug")[0]
    return shlex.split(text.replace("\\\n", ""))


def read_settings(objects: list[Any]) -> Any:
    return options.read(one(objects, "Deployment", "operator")["spec"]["template"]["spec"]["containers"][0]["args"])[0]


def summarize(objects: list[Any]) -> dict[str, Any]:
    settings = read_settings(objects)
    return {
        "clusterWide": not settings.namespaces,
        "jobsAtOnce": settings.jobs_at_once,
        "server": settings.server_image.partition(":")[0],
        "admission": any(each["kind"] == "ValidatingAdmissionPolicy" for each in objects),
    }


def nightly(*values: Any) -> Any:
    return pytest.param(*values, marks=pytest.mark.nightly)


@pytest.mark.parametrize(
    "versions", [[releases.V0_5], nightly([releases.V0_2]), nightly([releases.V0_4, releases.V0_5])], ids="-".join
)
def test_a_hub_with_default_values_needs_no_flags(release: Release, versions: list[str]) -> None:
    copy = release.install("fedjob", versions, NO_CRDS)
    for flags in ([RESET], ["-f", str(copy), NO_CRDS]):
        assert summarize(release.upgrade("fedjob", "--dry-run=server", *flags)) == CURRENT
    for _ in range(2):
        assert summarize(release.upgrade("fedjob", REUSE)) == CURRENT


@pytest.mark.parametrize(
    ("versions", "how"),
    [
        ([releases.V0_1, releases.V0_5], REUSE),
        nightly([releases.V0_1, releases.V0_5], RESET),
        nightly([releases.V0_1], REUSE),
        nightly([releases.V0_1], RESET),
        nightly([releases.V0_1], "-f"),
    ],
)
def test_a_hub_of_0_1_keeps_its_settings_with_the_flags_that_the_chart_names(
    release: Release, versions: list[str], how: str
) -> None:
    copy = release.install("fedjob", versions, NO_CRDS)
    given = [how, str(copy), NO_CRDS] if how == "-f" else [how]
    flags = read_flags(release.upgrade, "fedjob", *given)
    assert summarize(release.upgrade("fedjob", *given, *flags)) == OF_0_1
    for later in (REUSE, RESET):
        assert summarize(release.upgrade("fedjob", later)) == OF_0_1


def test_a_hub_of_0_1_can_choose_the_current_defaults(release: Release) -> None:
    release.install("fedjob", [releases.V0_1], NO_CRDS)
    chosen = [
        *(RESET, f"--set=rbac.namespaces={{{release.namespace}}},jobsAtOnce=50"),
        f"--set-json=server.allowed={json.dumps(NOTHING_ALLOWED)}",
    ]
    assert read_flags(release.upgrade, "fedjob", *chosen) == ["--set-string", "serverImage.repository=fedjob-runtime"]
    assert summarize(release.upgrade("fedjob", *chosen, "--set=serverImage.repository=fedjob-server")) == CURRENT


@pytest.mark.parametrize("how", [REUSE, nightly(RESET)])
def test_removed_values_must_be_emptied(release: Release, how: str) -> None:
    release.install("fedjob", [releases.V0_5], NO_CRDS, "--set=compatibilityVersion=0.5,controllers={hub,site}")
    flags = read_flags(release.upgrade, "fedjob", how)
    assert flags == ["--set-string", "compatibilityVersion=", "--set", "controllers="]
    assert summarize(release.upgrade("fedjob", how, *flags)) == CURRENT
    assert summarize(release.upgrade("fedjob", how)) == CURRENT


def test_without_a_cluster_the_values_tell_the_defaults(helm: Helm, tmp_path: Path) -> None:
    """As for Argo CD, which renders the chart by itself."""

    def follow(*given: str) -> list[Any]:
        return helm.template("fedjob", NO_CRDS, *given, *read_flags(helm.template, "fedjob", NO_CRDS, *given))

    copy = releases.unpack(releases.V0_1, tmp_path) / "charts" / "fedjob" / "values.yaml"
    assert summarize(follow("-f", str(copy))) == OF_0_1
    assert summarize(follow("--set=compatibilityVersion=0.1")) == OF_0_1
    assert summarize(follow("--set=compatibilityVersion=0.2")) == CURRENT
    pinned = follow("--set=compatibilityVersion=0.1", "--set-string=runtimeImage.registry=a.example,runtimeImage.tag=7")
    assert read_settings(pinned).server_image == "a.example/fedjob-runtime:7"
    assert one(follow("--set=controllers={site}"), "Deployment")["spec"]["replicas"] == 0
    settings = read_settings(follow("--set=controllers={hub},extraArgs={--workers=3}"))
    assert (settings.controllers, settings.workers) == ({"hub"}, 3)


def test_what_the_user_removes_with_null_stays_removed(helm: Helm) -> None:
    removed = ("tolerations", "resources.limits", "networkPolicy.dns", "podDisruptionBudget.enabled")
    objects = helm.template("fedjob", NO_CRDS, *(f"--set={name}=null" for name in removed))
    pod = one(objects, "Deployment")["spec"]["template"]["spec"]
    assert "tolerations" not in pod
    assert "limits" not in pod["containers"][0]["resources"]
    assert "--dns=[]" in pod["containers"][0]["args"]
    assert not any(each["kind"] == "PodDisruptionBudget" for each in objects)


def grants(objects: list[Any]) -> bool:
    return any(each["kind"] == "RoleBinding" for each in objects)


@pytest.mark.parametrize("versions", [[releases.V0_1], [releases.V0_1, releases.V0_5]], ids="-".join)
def test_a_site_of_0_1_grants_nothing_unless_it_chooses_to(release: Release, versions: list[str]) -> None:
    release.install("fedjob-site", versions, "--set=site.name=a")
    assert not grants(release.upgrade("fedjob-site", REUSE))
    flags = read_flags(release.upgrade, "fedjob-site", RESET)
    assert not grants(release.upgrade("fedjob-site", RESET, *flags))
    assert not grants(release.upgrade("fedjob-site", RESET))
    assert grants(release.upgrade("fedjob-site", RESET, "--set=rbac.grant=true"))


def test_a_site_with_default_values_needs_no_flags(release: Release) -> None:
    release.install("fedjob-site", [releases.V0_5], "--set=site.name=a")
    for how in (REUSE, RESET):
        objects = release.upgrade("fedjob-site", how)
        assert grants(objects)
        assert one(objects, "SitePolicy")["spec"]["storage"]["keepDays"] == 14


def test_an_upgrade_of_the_site_restores_an_erased_floor(release: Release, admin: Kube) -> None:
    """Without server-side apply, as in Helm 3, a field that is the same in both manifests is not sent."""
    release.install("fedjob-site", [releases.V0_1], "--set=site.name=a,policy.floor.exchange.maxRounds=5")
    admin.patch(names.SITE_POLICY, release.namespace, "default", {"spec": {"floor": None}})
    release.upgrade("fedjob-site", REUSE, "--server-side=false")
    assert admin.get(names.SITE_POLICY, release.namespace, "default")["spec"]["limits"]["exchange"]["maxRounds"] == 5
