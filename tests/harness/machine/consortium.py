"""A hub with a site in its own cluster, and machines that join it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from harness.kubernetes.cluster import containerd, job_fixture, remote_site, swarm
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.helm import Helm

from . import daemons, host, site
from .site import MachineSite

IMAGE = f"{daemons.REGISTRY}/trainer:1"  # the server's image, which is enough for scripts with numpy
IN_CLUSTER = "hospital-a"
STEADY = Path(job_fixture.__file__).with_name("train.py").read_text()
CURIOUS = Path(__file__).with_name("curious.py").read_text()


@dataclass(frozen=True)
class Consortium:
    """address: of the hub's gateway."""

    cluster: Cluster
    images: Images
    address: str

    @contextlib.contextmanager
    def prepare(self, name: str, engine: str, index: int, system: Path | None = None) -> Iterator[MachineSite]:
        """Yield a machine whose registry has IMAGE. Skips the test if the engine is missing."""
        if why := host.lacking(engine):
            pytest.skip(why)
        with site.prepared(self.cluster, name, engine, index, system) as machine:
            daemons.serve_image(machine.host, *self.images.archives_of("server"), IMAGE, engine)
            try:
                yield machine
            finally:
                if self.cluster.admin.get(names.FEDERATED_SITE, SYSTEM, name):
                    self.cluster.admin.delete(names.FEDERATED_SITE, SYSTEM, name)

    def pin_image(self, machine: MachineSite | None) -> str:
        """Return IMAGE by its digest, as a machine or else the cluster's node has it."""
        repository = IMAGE.rpartition(":")[0]
        if machine is None:
            return next(name for name in containerd.images(self.cluster.nodes[0]) if name.startswith(f"{repository}@"))
        words = "inspect", "--tls-verify=false", "--no-tags", "--format={{.Digest}}", f"docker://{IMAGE}"
        return f"{repository}@{machine.host.run('skopeo', *words, root=True).stdout.strip()}"

    @contextlib.contextmanager
    def submit(self, document: dict[str, Any]) -> Iterator[job_fixture.Submitted]:
        """Run a job inside the block."""
        job = job_fixture.submit(self.cluster, document)
        try:
            yield job
        finally:
            job.delete()


@contextlib.contextmanager
def founded(cluster: Cluster, hub: Helm, images: Images) -> Iterator[Consortium]:
    """Open the hub to remote sites, and let the sites in its cluster run IMAGE inside the block."""
    address = remote_site.expose(cluster, hub)
    containerd.tag(cluster.nodes[0], images.server, IMAGE)
    place = names.SITE_POLICY, TEAM, "default"
    rules = cluster.admin.get(*place)["spec"]["rules"]
    further = rules[0] | {"name": "machines", "images": [{"repository": IMAGE.rpartition(":")[0]}]}
    cluster.admin.patch(*place, {"spec": {"rules": [*rules, further], "pods": {"stateClaim": swarm.claim(cluster)}}})
    try:
        yield Consortium(cluster, images, address)
    finally:
        cluster.admin.patch(*place, {"spec": {"rules": rules, "pods": {"stateClaim": None}}})


def train_locally(document: dict[str, Any], folder: Path) -> str:
    """Return the digest of the model of `fedjob run`, in which no gate holds a round."""
    sites = [{key: value for key, value in each.items() if key != "data"} for each in document["spec"]["sites"]]
    (path := folder / "job.yaml").write_text(yaml.safe_dump({**document, "spec": {**document["spec"], "sites": sites}}))
    return job_fixture.local_model(path, folder)
