"""`make cluster-demo` leads to the model of `fedjob run`, on a cluster of its own or on one that the user names."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess

import pytest

from harness.kubernetes.cluster import cluster as clusters
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.node_registry import on_the_node
from harness.kubernetes.helm import ROOT
from harness.registry import registry

from .conftest import NAME

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(2400)]


def make(target, folder, **variables):
    environment = {**os.environ, "CONTEXT": "", "REGISTRY": "", "OUT": str(folder), **variables}
    subprocess.run(["make", target], cwd=ROOT, env=environment, check=True)


def digest(folder):
    return hashlib.sha256((folder / "mnist.safetensors").read_bytes()).hexdigest()


@pytest.fixture(scope="module")
def expected(tmp_path_factory):
    return job_fixture.local_model(job_fixture.EXAMPLE, tmp_path_factory.mktemp("local"))


def test_the_demo_creates_a_cluster_and_removes_it(binaries, expected, tmp_path):
    try:
        make("cluster-demo", tmp_path)
    finally:
        make("cluster-demo-down", tmp_path)
    assert digest(tmp_path) == expected
    assert "fedjobdemo" not in clusters.names()


def test_the_commands_of_the_readme_train_on_an_empty_cluster(binaries, images, expected):
    [commands] = re.findall(r"(?s)```sh\n(helm install .*?)```", (ROOT / "README.md").read_text())
    with clusters.running(f"{NAME[:7]}-r", binaries) as own:
        for archive in images.archives_of("operator", "server", "examples"):
            own.import_image(archive)
        environment = {**os.environ, "KUBECONFIG": str(own.kubeconfig), "PATH": f"{binaries}:{os.environ['PATH']}"}
        subprocess.run(["bash", "-ec", commands], cwd=ROOT, env=environment, check=True)
        assert job_fixture.Submitted(own, "mnist", "default").model() == expected


@pytest.mark.full
def test_the_demo_runs_twice_on_a_named_cluster_and_leaves_it_as_it_was(binaries, images, expected, tmp_path):
    with registry(tmp_path / "registry") as address, clusters.running(f"{NAME[:7]}-d", binaries) as own:

        def objects():
            kinds = "namespaces,crds,clusterroles,clusterrolebindings,validatingadmissionpolicies,priorityclasses"
            return own.plane.kubectl("get", kinds, "--output", "name")

        before = objects()
        named = {"CONTEXT": "test", "KUBECONFIG": str(own.kubeconfig), "PATH": f"{binaries}:{os.environ['PATH']}"}
        with on_the_node(own, tmp_path / "registry", address):
            for _ in range(2):
                (tmp_path / "mnist.safetensors").unlink(missing_ok=True)
                make("cluster-demo", tmp_path, REGISTRY=f"{address}/demo", IMAGES=str(images.folder), **named)
                assert digest(tmp_path) == expected
        make("cluster-demo-down", tmp_path, **named)
        assert objects() == before
