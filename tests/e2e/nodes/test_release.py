"""A hub and a site in another cluster, installed from a release by the commands of the guides, without a clone."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from fedjob import __version__
from fedjob_operator.names import POD
from harness.kubernetes import pages
from harness.kubernetes.cluster import job_fixture, released, remote_site
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.remote_site import NAMESPACE, SITE_GUIDE

from .conftest import NAME


@pytest.mark.nightly
@pytest.mark.timeout(2400)
def test_a_site_installs_a_release_from_its_mirror_and_trains(binaries: Path, images: Images, tmp_path: Path) -> None:
    with released.installed(NAME, binaries, images, tmp_path) as made:
        site, path = made.site, tmp_path / "job.yaml"
        path.write_text(yaml.safe_dump(remote_site.steady("released", (site.name,), 2)))
        job = job_fixture.applied(site.hub, path)
        job.complete()
        assert job.model() == job_fixture.local_model(path, tmp_path)
        pulled = {pod["spec"]["containers"][0]["image"] for pod in site.cluster.admin.list(POD, NAMESPACE)}
        mirror = made.here("mirror.example.com")
        assert pulled == {f"{mirror}/fedjob/fedjob-{name}:{__version__}" for name in ("operator", "runtime")}
        for heading in ("Upgrade", "Stop"):
            site.paste(site.cluster, made.home, made.here(pages.blocks_under(SITE_GUIDE, heading)[0]))
