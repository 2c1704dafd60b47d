"""Disk space in pods: the warning about a small volume, and what a site's volume keeps."""

import json
import os

import pytest
import yaml

from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.cluster.volumes import held_by, small_disk
from harness.kubernetes.kube import until

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("hub")]
MIB = 1 << 20


@pytest.fixture
def state(cluster):
    """The folder of the sites' state claim."""

    def use(claim):
        patch = json.dumps({"spec": {"pods": {"stateClaim": claim}}})
        cluster.plane.kubectl("patch", "sitepolicy/default", "-n", TEAM, "--type=merge", "--patch", patch)

    (folder := cluster.layout.folder / "residuals").mkdir()
    folder.chmod(0o777)
    with held_by(cluster, TEAM, "residuals", folder):
        use("residuals")
        yield folder
        use(None)


def test_a_job_names_the_volume_it_needs_continues_with_more_space_and_deletes_its_residuals(cluster, state, tmp_path):
    job = job_fixture.steady("small-volume", 3, 0)
    job["spec"]["trainer"]["files"]["train.py"] = job_fixture.TINY.replace("2560", str(2 * MIB))
    job["spec"] |= {"model": {"exchange": {"params": "Int8Diff"}}, "server": {"storage": {"size": "96Mi"}}}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    with small_disk(cluster, "tight", 96) as disk:
        with (other := disk.folder / "other").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, disk.free - 20 * MIB)
        running = job_fixture.submit(cluster, job)
        try:
            advice = "raise spec.server.storage.size to 1Gi"
            running.wait("to name a size", lambda: advice in json.dumps(running.raw.get("status")), 120)
            running.wait("to store residuals", lambda: any(state.glob("**/residual/*")), 60)
            assert running.completed_rounds == 0
            other.unlink()
            running.complete(120)
            assert running.model() == expected
            until("the residuals to be deleted", lambda: not any(state.glob("**/residual")))
        finally:
            running.delete()
