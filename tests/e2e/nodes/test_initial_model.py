"""A job that starts from a file, and one that starts from that job, with real pods and volumes."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

from fedjob.results.export.source import read_lineage
from fedjob.telemetry.records import STATUS_FILE, InitialModel, read_status
from fedjob.transport.objects.adapter_files import CONFIG_FILE, WEIGHTS_FILE, described
from fedjob.transport.objects.tensor_file import file_digest
from fedjob_operator import names
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.job_fixture import HOSPITALS, JOB_SECONDS, TEAM, Submitted, applied, local_model
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until
from harness.kubernetes.uplink import uplink

pytestmark = pytest.mark.nightly

SCRIPT = """
import fedjob

fedjob.init()
while fedjob.is_running():
    model = fedjob.receive()
    fedjob.send(fedjob.FLModel(params={"head": model.params["head"] + 1}, meta={"num_examples": 1}))
"""


def written(folder: Path, name: str, initial: dict[str, str], **more: object) -> str:
    """Write a job that trains the head of a model, and return its file's name."""
    spec = {
        "workflow": {"rounds": 2},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": HOSPITALS[0]}],
        "model": {"initial": initial, "exchange": {"include": ["head"]}},
        **more,
    }
    document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
    (folder / f"{name}.yaml").write_text(json.dumps(document))
    (folder / "train.py").write_text(SCRIPT)
    return f"{name}.yaml"


def test_a_file_is_uploaded_despite_cuts_and_damage_and_a_second_job_starts_from_the_result(
    cluster: Cluster, hub: Helm, tmp_path: Path
) -> None:
    folder, numbers = tmp_path / "project", np.random.default_rng(0)
    folder.mkdir()
    start = {"body": numbers.random(15_000_000, np.float32), "head": numbers.random(1000, np.float32)}
    save_file(start, file := folder / "start.safetensors")
    digest, first, second = file_digest(file), Submitted(cluster, "first"), Submitted(cluster, "second")
    expected = local_model(folder / written(folder, "first", {"path": file.name}), tmp_path)
    written(folder, "first", {"path": file.name}, suspend=True, ttlSecondsAfterFinished=3600)

    def command(*words: str, kubeconfig: Path = cluster.kubeconfig) -> list[str]:
        return [sys.executable, "-m", "fedjob.cli.main", *words, "--kubeconfig", str(kubeconfig), "-n", TEAM]

    def fedjob(*words: str, kubeconfig: Path = cluster.kubeconfig, code: int = 0) -> str:
        line = command(*words, kubeconfig=kubeconfig)
        done = subprocess.run(line, cwd=folder, capture_output=True, text=True, timeout=JOB_SECONDS, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    assert "first does not exist" in fedjob("submit", written(folder, "second", {"fromJob": "first"}))
    with uplink(cluster.kubeconfig, tmp_path) as link:
        link.cut_at, link.stall_at = 15_000_000, 40_000_000
        line = command("submit", "first.yaml", kubeconfig=link.kubeconfig)
        with subprocess.Popen(line, cwd=folder, stderr=subprocess.PIPE, text=True) as killed:
            until("the link to stall", lambda: link.stalled.is_set() or killed.poll() is not None, JOB_SECONDS)
            killed.kill()
            assert "upload interrupted" in (said := killed.communicate()[1]), said
        assert "claimUid" not in first.raw["status"]["initialModel"]
        link.sent = 0
        said = fedjob("submit", "first.yaml", kubeconfig=link.kubeconfig)
        (kept,) = re.findall(r"resuming the upload at ([\d.]+) MiB", said)  # depends on what was in flight at the cuts
        assert link.sent == pytest.approx(file.stat().st_size - float(kept) * 2**20, abs=1_000_000)
    until("the upload's pod to go", lambda: not first.pods("writer"))
    assert second.condition("Admitted")[1] == "WaitingForJob"

    with (first.run.parent / "initial" / "model.safetensors").open("r+b") as damaged:
        damaged.seek(30_000_000)
        damaged.write(b"\xff")
    fedjob("resume", "first")
    until("the job to fail", lambda: first.condition("Failed")[0] == "True", JOB_SECONDS)
    _, reason, message = first.condition("Failed")
    assert (reason, first.history()) == ("InitialModelInvalid", [])
    assert "start.safetensors" in message
    until("the failure to be named", lambda: second.condition("Accepted")[1] == "InitialJobUnusable")

    fedjob("upload", "first", file.name)
    file.unlink()
    written(folder, "first", {"path": file.name}, ttlSecondsAfterFinished=3600)
    assert "has this model already" in fedjob("submit", "first.yaml", "--resume")
    until("the job to run again", lambda: first.condition("Failed")[0] != "True")
    first.complete()
    assert first.model() == expected
    assert f"initial model: start.safetensors (digest {digest[:16]}" in fedjob("status", "first")
    assert read_status(first.run / STATUS_FILE).initial_model == InitialModel(digest, "start.safetensors")
    origin = InitialModel(first.raw["status"]["model"]["digest"], job="first", job_uid=first.raw["metadata"]["uid"])
    cluster.admin.patch(names.FEDERATED_JOB, TEAM, "first", {"spec": {"ttlSecondsAfterFinished": 0}})

    second.complete()
    until("the first job to go", lambda: cluster.admin.get(names.FEDERATED_JOB, TEAM, "first") is None)
    fedjob("results", "delete", "first", "--yes")
    final = load_file(second.run / "model.safetensors")
    assert np.array_equal(final["body"], start["body"])
    assert np.allclose(final["head"], start["head"] + 4)
    (second.run / "job.yaml").write_text((folder / "second.yaml").read_text())
    assert read_lineage(second.run, lambda *_: None).initial_model == origin
    second.delete()


def test_an_applied_job_with_an_aggregator_waits_for_its_adapter_and_passes_it_on(
    cluster: Cluster, hub: Helm, tmp_path: Path
) -> None:
    (folder := tmp_path / "project" / "lora").mkdir(parents=True)
    save_file({"head": np.ones(10, np.float32)}, folder / WEIGHTS_FILE)
    (folder / CONFIG_FILE).write_text(json.dumps({"peft_type": "LORA", "lora_alpha": 8}))
    name = written(folder.parent, "tuned", {"path": "lora"}, server={"aggregators": 1}, startDeadlineSeconds=600)

    def fedjob(*words: str) -> bytes:
        place = ["--kubeconfig", str(cluster.kubeconfig), "-n", TEAM] if words[0] != "manifest" else []
        line = [sys.executable, "-m", "fedjob.cli.main", *words, *place]
        return subprocess.check_output(line, cwd=folder.parent, timeout=JOB_SECONDS)

    (tmp_path / "cluster.yaml").write_bytes(fedjob("manifest", name))
    job = applied(cluster, tmp_path / "cluster.yaml")
    job.wait("to wait for its file", lambda: job.condition("Admitted")[1] == "WaitingForUpload")
    assert b"fedjob upload JOB FILE" in fedjob("status", "tuned")
    fedjob("upload", "tuned", "lora")
    applied(cluster, tmp_path / "cluster.yaml")
    job.complete()
    assert job.raw["metadata"]["generation"] == 1
    assert job.model() == local_model(folder.parent / name, tmp_path)
    fedjob("submit", written(folder.parent, "next", {"fromJob": "tuned"}))
    (following := Submitted(cluster, "next")).complete()
    assert described(following.run / "model.safetensors")[1].adapter["lora_alpha"] == 8
    job.delete()
    following.delete()
