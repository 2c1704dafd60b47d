"""The results of deleted jobs: what the operator keeps, and how users list, download and delete it."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from datetime import datetime, timedelta

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, COMPLETE
from e2e.control_plane.operator.cli.test_results import Hands
from fedjob.api.v1alpha1 import retention
from fedjob.api.v1alpha1.adoption import RECORD_ANNOTATION
from fedjob.cluster import JobNotFound, connect
from fedjob_operator import names
from fedjob_operator.names import CLEANUP, SERVER, VOLUME_CLAIM
from harness import releases
from harness.kubernetes.control_plane import SCIENTIST
from harness.kubernetes.kube import until

pytestmark = pytest.mark.timeout(CLI_SECONDS)


@pytest.fixture
def fill(node, tmp_path):
    """Put a run of the latest release on the volume that pods see, and return that volume."""

    def fill_with(name):
        run, volume = releases.restore(releases.LATEST, name, tmp_path / "stored"), tmp_path / "volume"
        shutil.copytree(run, volume / "run", ignore=shutil.ignore_patterns("state", "audit", "sites", "job.yaml"))
        shutil.copytree(run / "state", volume / "state")
        (volume / "initial").mkdir()
        shutil.copy(tmp_path / "stored/initial.safetensors", volume / "initial/model.safetensors")
        node.folders[names.STATE_FOLDER] = volume
        return volume

    return fill_with


def bind(job, kubelet):
    """Run a job's server, give its claim a volume, and return the claim's name."""
    kubelet.run(SERVER, 1)
    name = names.base(job.name, job.raw["metadata"]["uid"])
    job.kube.patch(VOLUME_CLAIM, job.namespace, name, {"spec": {"volumeName": f"{job.namespace}-{name}"}})
    return name


def run_cleanup(kubelet, volume):
    """Run the command of the cleanup's pod on a directory."""
    [pod] = until("the cleanup", lambda: kubelet.bury() or kubelet.live(CLEANUP))
    words = [word.replace(names.STATE_FOLDER, str(volume)) for word in pod["spec"]["containers"][0]["command"][1:]]
    kubelet.end(pod, subprocess.run([sys.executable, *words], check=False).returncode)


def await_deletion(kubelet, claim):
    until("the claim to go", lambda: kubelet.bury() or not kubelet.kube.get(VOLUME_CLAIM, kubelet.namespace, claim))


@pytest.mark.nightly
def test_the_result_of_an_earlier_releases_job_outlives_its_deletion_without_an_operator(
    plane, admin, start_operator, submit, kubelet, scientist, fedjob, fill, namespace, tmp_path
):
    volume = fill("finished")
    model = (volume / "run/model.safetensors").read_bytes()
    operator = start_operator()
    job = submit()
    claim = bind(job, kubelet)
    uid = job.raw["metadata"]["uid"]
    owner = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "name": job.name, "uid": uid, "controller": True}
    earlier = dict.fromkeys((retention.OUTLIVES_ANNOTATION, retention.CLAIM_UID_ANNOTATION))
    admin.patch(VOLUME_CLAIM, namespace, claim, {"metadata": {"ownerReferences": [owner], "annotations": earlier}})
    until("the owner to go", lambda: "ownerReferences" not in admin.get(VOLUME_CLAIM, namespace, claim)["metadata"])

    # The job completes and is deleted, and no operator sees either.
    operator.stop()
    plane.kubectl("delete", "federatedjob", job.name, "--namespace", namespace, "--cascade=foreground", "--wait=false")
    until("the job to go", lambda: kubelet.bury() or job.raw is None)
    assert f"fedjob download digits -n {namespace}" in fedjob("status", "digits", code=3).stderr
    with Hands(admin, namespace) as hands:
        assert fedjob("download", "digits").stdout == "digits.safetensors\n"
    assert (tmp_path / "digits.safetensors").read_bytes() == model
    [reader] = hands.pods
    assert reader["metadata"]["ownerReferences"][0]["name"] == claim

    start_operator("--keep-results-days", "7")
    run_cleanup(kubelet, volume)
    until("the cleanup to go", lambda: kubelet.bury() or not admin.list(names.JOB, namespace))
    [kept] = json.loads(fedjob("results", "list", "-o", "json").stdout)
    assert (kept["claim"], kept["hasSiteUpdates"]) == (claim, False)
    assert datetime.fromisoformat(kept["expires"]) - datetime.fromisoformat(kept["deleted"]) == timedelta(days=7)

    own_claim = bind(submit(), kubelet)
    assert kept["expires"] in fedjob("results", "list").stdout
    with Hands(admin, namespace):
        folder = fedjob("download", "digits", "--all", "--claim", claim).stdout.strip()
    fedjob("export", folder, "./exported", where=False)
    assert (tmp_path / "exported/model.safetensors").read_bytes() == model
    assert "--yes" in fedjob("results", "delete", "digits", code=2).stderr
    assert claim in fedjob("results", "delete", "digits", "--claim", own_claim, "--yes", code=3).stderr
    fedjob("results", "delete", "digits", "--yes")
    await_deletion(kubelet, claim)
    assert "deletionTimestamp" not in admin.get(VOLUME_CLAIM, namespace, own_claim)["metadata"]


def test_a_cancelled_job_leaves_its_checkpoint_until_that_expires(
    plane, admin, start_operator, submit, kubelet, scientist, fedjob, fill, namespace, tmp_path
):
    volume = fill("interrupted")
    start_operator()
    claim = bind(submit(), kubelet)
    hub = connect(namespace, kubeconfig=plane.kubeconfig(SCIENTIST), progress=False)
    job = hub.get_job("digits")
    job.cancel()
    run_cleanup(kubelet, volume)
    assert not list(volume.glob("state/round-*"))
    assert [(each.job, each.state) for each in hub.list_results()] == [("digits", "Unfinished")]
    with Hands(admin, namespace):
        refusal = fedjob("download", "digits", code=3).stderr
        saved = job.download_checkpoint(tmp_path / "last.safetensors")
    assert "deleted after 2 rounds" in refusal
    assert f"fedjob download digits -n {namespace} --checkpoint" in refusal
    assert saved.stat().st_size

    expired = {retention.EXPIRY_ANNOTATION: "2020-01-01T00:00:00Z"}
    admin.patch(VOLUME_CLAIM, namespace, claim, {"metadata": {"annotations": expired}})
    bind(submit("other"), kubelet)  # the claims of a busy namespace are polled sooner
    await_deletion(kubelet, claim)
    with pytest.raises(JobNotFound):
        job.download_checkpoint()


@pytest.mark.nightly
def test_a_job_without_results_leaves_nothing(admin, shared_operator, submit, kubelet, namespace, tmp_path):
    claim = bind(submit(), kubelet)
    admin.delete(names.FEDERATED_JOB, namespace, "digits")
    (tmp_path / "empty").mkdir()
    run_cleanup(kubelet, tmp_path / "empty")
    await_deletion(kubelet, claim)
    until("the cleanup to go", lambda: not admin.list(names.JOB, namespace))


@pytest.mark.nightly
def test_a_job_that_its_ttl_deletes_is_downloaded_and_deleted_from_python(
    plane, admin, shared_operator, submit, kubelet, scientist, fill, namespace, tmp_path
):
    volume = fill(releases.REGRESSION)
    job = submit(ttlSecondsAfterFinished=0)
    claim = bind(job, kubelet)
    kubelet.end(kubelet.pods(SERVER)[0], 0, COMPLETE)
    run_cleanup(kubelet, volume)
    assert "RoundsCompleted" in admin.get(VOLUME_CLAIM, namespace, claim)["metadata"]["annotations"][RECORD_ANNOTATION]
    hub = connect(namespace, kubeconfig=plane.kubeconfig(SCIENTIST), progress=False)
    with Hands(admin, namespace):
        hub.get_deleted_job("digits").download(tmp_path / "run")
    assert (tmp_path / "run/estimates.csv").read_bytes() == (volume / "run/estimates.csv").read_bytes()
    hub.delete_results("digits")
    await_deletion(kubelet, claim)
    assert hub.list_results() == []
