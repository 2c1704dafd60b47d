"""A job that is created again and finds its earlier volume, and `fedjob hub backup` and `restore`."""

from __future__ import annotations

import json
import random

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, COMPLETE
from e2e.control_plane.operator.cli.test_results import Hands
from e2e.control_plane.operator.conftest import SYSTEM
from fedjob.api.v1alpha1.adoption import RECORD_ANNOTATION
from fedjob.api.v1alpha1.retention import is_original
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import until

pytestmark = pytest.mark.timeout(CLI_SECONDS)


def claims(job):
    return job.kube.list(names.VOLUME_CLAIM, job.namespace)


def train(job, kubelet):
    """Bring a job into its second round, and wait until its claim has the record."""
    [server] = kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 2)
    job.report()
    until("the record", lambda: RECORD_ANNOTATION in claims(job)[0]["metadata"]["annotations"])
    return server


def delete(job, plane, kubelet, cascade):
    plane.kubectl("delete", "federatedjob", job.name, "--namespace", job.namespace, f"--cascade={cascade}")
    kubelet.bury()


def delete_claim(job, kubelet, name):
    job.kube.delete(names.VOLUME_CLAIM, job.namespace, name)
    until("the claim to go", lambda: kubelet.bury() or not job.kube.get(names.VOLUME_CLAIM, job.namespace, name))


def restore_claim(job, plane, kubelet):
    """Delete a job and its claim, and create a copy of the claim, as a restore does."""
    [claim] = claims(job)
    name = claim["metadata"]["name"]
    delete(job, plane, kubelet, "background")
    until("the claim, which is not bound, to go", lambda: kubelet.bury() or not claims(job))
    metadata = {part: claim["metadata"][part] for part in ("name", "labels", "annotations")}
    job.kube.call("POST", names.VOLUME_CLAIM.path(job.namespace), {"metadata": metadata, "spec": claim["spec"]})
    return name


@pytest.mark.nightly
def test_a_job_that_adopts_the_volume_of_a_running_job_gets_a_certificate(
    plane, admin, shared_operator, submit, kubelet, scientist, fedjob
):
    def list_secrets():
        return admin.list(names.SECRET, job.namespace, f"{names.ROLE_LABEL}={SERVER}")

    job = submit()
    train(job, kubelet)
    [secret] = list_secrets()
    restore_claim(job, plane, kubelet)
    until("the Secret to go with its job", lambda: not list_secrets())
    submit().wait("Accepted", "False", "EarlierVolumeFound")
    fedjob("resume", job.name, "--adopt")
    [again] = until("a new Secret", list_secrets)
    assert again["metadata"]["name"] == secret["metadata"]["name"]


@pytest.mark.nightly
def test_a_job_that_is_created_again_waits_and_then_adopts_its_volume_or_starts_over(
    plane, admin, shared_operator, submit, kubelet, scientist, fedjob
):
    job = submit()
    kubelet.end(train(job, kubelet), 0, COMPLETE)
    until("the result on the claim", lambda: "RoundsCompleted" in str(claims(job)[0]["metadata"]["annotations"]))
    status = job.status
    claim = restore_claim(job, plane, kubelet)

    def has_own_jobs():
        owners = (raw["metadata"].get("ownerReferences") or () for raw in admin.list(names.JOB, job.namespace))
        return any(owner["uid"] == job.raw["metadata"]["uid"] for each in owners for owner in each)

    submit().wait("Accepted", "False", "EarlierVolumeFound")
    said = fedjob("status", job.name).stdout
    assert all(words in " ".join(said.split()) for words in (claim, "--adopt", "--start-over"))
    assert "--adopt" in fedjob("resume", job.name, code=3).stderr
    assert claim in fedjob("resume", job.name, "--adopt", "--claim", "other", code=3).stderr
    assert "is complete, and trains nothing" in fedjob("resume", job.name, "--adopt").stdout
    until("the claim to be the job's", lambda: is_original(claims(job)[0]["metadata"]))
    assert (job.condition("Complete"), has_own_jobs()) == (("True", "RoundsCompleted"), False)

    # With the status of the first job, as Velero can restore it.
    restore_claim(job, plane, kubelet)
    submit().wait("Accepted", "False", "EarlierVolumeFound")
    admin.patch(names.FEDERATED_JOB, job.namespace, job.name, {"status": status}, "/status")
    until(
        "the status to be replaced",
        lambda: (job.status.get("restoredClaim"), job.status.get("state")) == (claim, "EarlierVolumeFound"),
    )
    assert "progress" not in job.status
    fedjob("resume", job.name, "--start-over")
    until("a server", has_own_jobs)
    assert len(claims(job)) == 2

    delete_claim(job, kubelet, claim)
    delete(job, plane, kubelet, "background")
    submit()
    until("a server, as the claim of a deleted job holds up no other", has_own_jobs)


@pytest.mark.nightly
def test_a_backup_brings_back_a_running_job_with_the_files_of_its_volume(
    plane, admin, start_operator, submit, kubelet, fedjob, node, namespace, tmp_path
):
    def hub(*words, code=0):
        return fedjob("hub", *words, "--kubeconfig", str(plane.kubeconfig(ADMIN)), "-n", SYSTEM, where=False, code=code)

    files = {"state/checkpoint/checkpoint.json": b"{}", "run/history.jsonl": random.Random(7).randbytes(3_000_001)}
    for name, content in {**files, "state/recycled/1": b"unused"}.items():
        (tmp_path / "lost" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "lost" / name).write_bytes(content)
    node.folders[names.STATE_FOLDER] = tmp_path / "lost"
    operator = start_operator()
    job = submit()
    train(job, kubelet)
    uid = job.raw["metadata"]["uid"]
    node.cut_after = [100_000]
    with Hands(admin, namespace):
        [saved] = json.loads(hub("backup", "saved", "-o", "json").stdout)["jobs"]
    assert saved["volumeBytes"] > 3_000_000
    assert "is not an empty folder" in hub("backup", "saved", code=2).stderr

    operator.stop()
    delete(job, plane, kubelet, "background")
    until("the job's pods to go", lambda: kubelet.bury() or not admin.list(names.POD, namespace))
    delete_claim(job, kubelet, claims(job)[0]["metadata"]["name"])
    [archive] = (tmp_path / "saved").glob("*.tar")
    whole = archive.read_bytes()
    archive.write_bytes(whole[:-1] + b"x")
    assert "damaged" in hub("restore", "saved", code=2).stderr
    assert job.raw is None
    archive.write_bytes(whole)
    (new := tmp_path / "new").mkdir()
    node.folders[names.STATE_FOLDER] = new
    with Hands(admin, namespace, "writer"):
        assert f"fedjob resume {job.name} -n {namespace}" in hub("restore", "saved").stderr
    assert {str(path.relative_to(new)): path.read_bytes() for path in new.rglob("*") if path.is_file()} == files
    assert "its volume exists, and stays as it is" in hub("restore", "saved").stderr

    start_operator()
    job.wait("Admitted", "False", "Suspended")
    assert not admin.list(names.JOB, namespace)
    assert "resumed from the checkpoint on its volume" in fedjob("resume", job.name, token=ADMIN).stdout
    [server] = kubelet.run(SERVER, 1)
    assert server["metadata"]["labels"][names.UID_LABEL] == uid != job.raw["metadata"]["uid"]
    kubelet.run(CLIENT, 2)
