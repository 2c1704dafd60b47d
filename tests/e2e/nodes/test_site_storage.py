"""A site with the chart's default storage on two nodes: its state and its records outlive pods and jobs."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from fedjob_operator.names import CLIENT
from harness.kubernetes.cluster import installation, job_fixture
from harness.kubernetes.cluster.cluster import Cluster, running
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.job_fixture import JOB_SECONDS, Submitted
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import until

pytestmark = pytest.mark.nightly

SITE = "clinic"  # and the namespace of its jobs
ROUNDS = 12


@pytest.fixture(scope="module")
def pair(binaries: Path, images: Images) -> Iterator[Cluster]:
    """A cluster of two nodes."""
    with running("storage", binaries, nodes=2) as made:
        for archive in images.archives_of("operator", "server"):
            made.import_image(archive)
        yield made


def install_site(helm: Helm, verb: str, *options: str) -> None:
    helm.run(verb, "site", str(ROOT / "charts" / "fedjob-site"), "--namespace", SITE, "--wait", *options)


def keeping(name: str, seconds: float, image: str = "") -> dict[str, Any]:
    """Return a job whose model depends on what its script keeps between rounds."""
    job = job_fixture.steady(name, ROUNDS, seconds)
    job["spec"]["sites"] = [{"name": SITE, "args": ["--keep"]}]
    job["spec"]["trainer"] |= {"image": image} if image else {}
    return job


def test_state_and_records_outlive_pods_jobs_and_the_release(pair: Cluster, images: Images, tmp_path: Path) -> None:
    def start(name: str, node: int, seconds: float) -> Submitted:
        other = pair.nodes[1 - node].name
        pair.plane.kubectl("cordon", other)
        document = keeping(name, seconds, images.server)
        pair.apply({**document, "metadata": {"name": name, "namespace": SITE}})
        job = Submitted(pair, name, SITE)
        job.round_reached(2)
        pair.plane.kubectl("uncordon", other)
        assert [pod["spec"]["nodeName"] for pod in job.pods(CLIENT)] == [pair.nodes[node].name]
        return job

    def fedjob(*words: str) -> str:
        command = [sys.executable, "-m", "fedjob.cli.main", *words, "--kubeconfig", str(pair.kubeconfig), "-n", SITE]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=JOB_SECONDS)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    (tmp_path / "job.yaml").write_text(yaml.safe_dump(keeping("local", 0.0)))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    helm = installation.install(pair, images)
    rule = {"name": "all", "env": ["ROUND_SECONDS"], "inlineCode": "Allow", "approval": "Automatic"}
    rule["images"] = [{"repository": images.server.rpartition(":")[0]}]
    values = {
        "site": {"name": SITE},
        "hub": {"register": True, "allowedNamespaces": [SITE]},
        "policy": {"rules": [rule]},
    }
    (tmp_path / "site.yaml").write_text(yaml.safe_dump(values))
    install_site(
        helm, "install", "--create-namespace", "-f", str(tmp_path / "site.yaml"), "--set", "storage.enabled=false"
    )

    earlier = start("earlier", 0, 4.0)
    pods = earlier.uids(CLIENT)
    install_site(helm, "upgrade", "-f", str(tmp_path / "site.yaml"))
    earlier.round_reached(earlier.completed_rounds + 2)
    assert earlier.uids(CLIENT) == pods

    first = start("first", 0, 4.0)
    first.delete_pod(CLIENT)
    assert "keeps its state" in fedjob("suspend", "first")
    until("the suspension", lambda: not first.pods(CLIENT), 120)
    second = start("second", 1, 4.0)
    fedjob("resume", "first")
    second.delete_pod(CLIENT)
    for job in (earlier, first, second):
        job.complete()
        assert job.model() == expected
    assert earlier.runs() == 1

    until("the scripts to end", lambda: not first.pods(CLIENT) and not second.pods(CLIENT))
    pair.plane.kubectl("delete", "federatedjobs", "--all", "--namespace", SITE)
    until("the SiteJobs to go", lambda: not pair.admin.list(names.SITE_JOB, SITE))
    helm.run("uninstall", "site", "--namespace", SITE, "--wait")
    assert len(pair.admin.list(names.VOLUME_CLAIM, SITE, f"{names.ROLE_LABEL} in (state,records)")) == 4
    for name in ("first", "second"):
        fedjob("site", "download", name)
        assert hashlib.sha256((tmp_path / name / "model.safetensors").read_bytes()).hexdigest() == expected
    verified = fedjob("audit", "verify", "--clients")
    assert "1 run had no claim" in verified  # that of the job before the upgrade
    shown = fedjob("audit", "show", "--clients").splitlines()
    for name in ("first", "second"):
        assert sum(name in line and "release" in line for line in shown) >= ROUNDS
