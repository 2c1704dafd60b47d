"""The commands that `fedjob site invite` prints. The tests on clusters run them."""

from __future__ import annotations

from fedjob import __version__
from fedjob.api.v1alpha1.site import SiteChart
from fedjob.cli.cluster.site_install import instructions
from harness.kubernetes import pages

REFERENCE = "oci://registry.example.com/fedjob/fedjob-site"


def commands(chart: SiteChart) -> list[str]:
    return [line.strip() for line in instructions(chart) if line.startswith(" ")]


def test_for_a_release_they_are_those_of_the_guide() -> None:
    [block] = pages.blocks_under("guides/site-admin/connect-to-a-hub.md", "Install")
    printed = commands(SiteChart(reference=REFERENCE, version=__version__))
    assert [line for line in printed if line != "touch site.yaml"] == block.replace("\\\n  ", "").splitlines()


def test_every_request_to_a_registry_without_tls_says_so() -> None:
    printed = instructions(SiteChart(reference=REFERENCE, version="1.0.0", plain_http=True), "0.9.0")
    assert ["--plain-http" in line for line in printed if REFERENCE in line] == [True] * 3


def test_from_a_clone_the_site_gets_the_image_of_the_hub() -> None:
    install = commands(SiteChart(version="1.0.0", image={"registry": "registry.example.com:5000/a", "tag": "7"}))[-2]
    assert install.startswith("helm install site charts/fedjob-site ")
    assert (
        "--set-string operator.image.registry=registry.example.com:5000/a --set-string operator.image.tag=7" in install
    )


def test_a_site_that_is_invited_again_keeps_its_version_and_values() -> None:
    *_, again = instructions(SiteChart(reference=REFERENCE, version="1.0.0"), "1.1.0")
    assert f"helm upgrade site {REFERENCE} --version 1.1.0 -n fedjob --reset-then-reuse-values" in again
