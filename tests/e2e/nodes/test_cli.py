"""The `fedjob` command with real kubelets: submit, logs, download and report, through real pods."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file

from fedjob.api.v1alpha1.adoption import ADOPT_ANNOTATION
from fedjob_operator import names
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import tracker_secret
from harness.kubernetes.cluster.job_fixture import HOSPITALS, JOB_SECONDS, TEAM, Submitted
from harness.kubernetes.cluster.paused_job import HOLD, release
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import Kube, until

ROUNDS = 4
OF_THE_SERVER = f"{names.JOB_LABEL}=by-hand,{names.ROLE_LABEL}={names.SERVER}"
SCRIPT = f"""
import numpy as np
import fedjob
{HOLD}
with fedjob.init({{"w": np.zeros(300_000, np.float32)}}):
    print("begins at", fedjob.get_site_name(), flush=True)
    while fedjob.is_running():
        model = fedjob.receive()
        params = {{"w": model.params["w"] + np.float32(1)}}
        if model.current_round == {ROUNDS - 1} and fedjob.get_site_name() == "{HOSPITALS[0]}":
            hold()
        score = float(params["w"][0]) / {ROUNDS}
        fedjob.send(fedjob.FLModel(params=params, metrics={{"score": score}}, meta={{"num_examples": 1}}))
print("ends", flush=True)
"""


class Command:
    """The `fedjob` command in a folder with a job file and its script."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self._cluster, self._folder = cluster, folder
        spec = {
            "workflow": {"rounds": ROUNDS},
            "trainer": {"command": ["python", "train.py"]},
            "sites": [{"name": name} for name in HOSPITALS],
            "tracking": [{"type": "MLflow"}],  # to a tracker that is down
        }
        metadata = {"name": "by-hand"}
        document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": metadata, "spec": spec}
        (folder / "job.yaml").write_text(json.dumps(document))
        (folder / "train.py").write_text(SCRIPT)

    def start(self, *words: str) -> subprocess.Popen[str]:
        """Start the command in the background."""
        place = ["--kubeconfig", str(self._cluster.kubeconfig), "-n", TEAM]
        command = [sys.executable, "-m", "fedjob.cli.main", *words, *place]
        return subprocess.Popen(command, cwd=self._folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *words: str) -> str:
        """Run the command. Return its output once it has succeeded."""
        with self.start(*words) as process:
            out, said = process.communicate(timeout=JOB_SECONDS)
        assert process.returncode == 0, f"{words}: {process.returncode}: {out}{said}"
        return out


@pytest.fixture
def command(cluster: Cluster, hub: Helm, tmp_path: Path) -> Command:
    """The command for the cluster, with fedjob installed and hospitals registered."""
    return Command(cluster, tmp_path)


def readers(kube: Kube) -> list[Any]:
    """Return the pods that read volumes."""
    return kube.list(names.POD, TEAM, f"{names.ROLE_LABEL}=reader")


def await_cleanup(command: Command) -> None:
    """Wait until the hub has removed the sites' updates from the volume of the deleted job."""

    def is_cleaned() -> bool:
        kept = json.loads(command.run("results", "list", "-o", "json"))
        return any(each["job"] == "by-hand" and not each["hasSiteUpdates"] for each in kept)

    until("the volume to be cleaned", is_cleaned, JOB_SECONDS)


def test_a_job_is_sent_followed_and_brought_home(command: Command, cluster: Cluster, tmp_path: Path) -> None:
    cluster.apply(tracker_secret(TEAM))
    assert "code   train.py" in command.run("submit", "job.yaml")
    job = Submitted(cluster, "by-hand")
    job.round_reached(ROUNDS - 1)
    with command.start("logs", "by-hand", "-f") as following:
        assert command.run("report", "by-hand") == "by-hand.html\n"
        assert "score" in (tmp_path / "by-hand.html").read_text()
        assert readers(cluster.admin) == [], "a running server needs no reader"
        job.wait("to try its tracker", lambda: job.condition("Tracking")[1] == "TrackerFailed")
        assert "Connection refused" in job.condition("Tracking")[2]
        release(job)
        assert command.run("status", "by-hand", "--wait", "--timeout", "5m") == ""
        followed, said = following.communicate(timeout=60)
    assert following.returncode == 0, said
    lines = {tuple(line.split(maxsplit=1)) for line in followed.splitlines()}
    assert {(name, f"begins at {name}") for name in HOSPITALS} <= lines
    assert {(name, "ends") for name in HOSPITALS} <= lines
    assert any(source == "server" and "complete" in text for source, text in lines)
    job.wait("to give up its tracker", lambda: job.condition("Tracking")[1] == "Incomplete")
    sources = [line.split()[0] for line in command.run("logs", "by-hand", "--server", "--tail", "3").splitlines()]
    assert sorted(sources) == ["server"] * 3 + ["server/tracker"] * 3

    assert command.run("download", "by-hand", "-o", "model.safetensors") == "model.safetensors\n"
    assert load_file(tmp_path / "model.safetensors")["w"].tolist() == [float(ROUNDS)] * 300_000
    until("the reader to be gone", lambda: not readers(cluster.admin))
    command.run("report", "by-hand", "-o", "end.html")
    assert f"{ROUNDS} of {ROUNDS}" in (tmp_path / "end.html").read_text()

    [claim] = cluster.admin.list(names.VOLUME_CLAIM, TEAM, OF_THE_SERVER)
    volume = cluster.volume(TEAM, claim["metadata"]["name"])
    assert (volume / "state/checkpoint").exists()
    cluster.plane.kubectl("delete", "federatedjob", "by-hand", "--namespace", TEAM)
    await_cleanup(command)
    assert not (volume / "state/checkpoint").exists()
    command.run("download", "by-hand", "-o", "kept.safetensors")
    assert (tmp_path / "kept.safetensors").read_bytes() == (tmp_path / "model.safetensors").read_bytes()
    command.run("results", "delete", "by-hand", "--yes")
    until("the volume to go", lambda: not volume.exists(), JOB_SECONDS)


@pytest.mark.nightly
def test_a_job_that_is_deleted_in_a_round_leaves_no_update_and_continues_from_its_checkpoint(
    command: Command, cluster: Cluster, tmp_path: Path
) -> None:
    command.run("submit", "job.yaml", "--set", "tracking=[]")
    job = Submitted(cluster, "by-hand")
    job.round_reached(ROUNDS - 1)
    spec, [claim] = job.raw["spec"], cluster.admin.list(names.VOLUME_CLAIM, TEAM, OF_THE_SERVER)
    volume = cluster.volume(TEAM, claim["metadata"]["name"])

    def list_large_files() -> set[str]:
        return {path.parent.name for path in volume.rglob("*") if path.is_file() and path.stat().st_size > 100_000}

    until("updates of the open round", lambda: f"round-{ROUNDS - 1:06d}" in list_large_files())
    cluster.plane.kubectl("delete", "federatedjob", "by-hand", "--namespace", TEAM, "--cascade=foreground")
    await_cleanup(command)
    assert list_large_files() == {"checkpoint"}
    command.run("download", "by-hand", "--checkpoint", "-o", "last.safetensors")
    assert set(load_file(tmp_path / "last.safetensors")["w"]) == {ROUNDS - 1}

    spec.pop("submitter", None)
    spec["trainer"]["files"]["train.py"] = SCRIPT.replace("            hold()", "            pass")
    metadata = {"annotations": {ADOPT_ANNOTATION: claim["metadata"]["name"]}}
    cluster.admin.create(names.FEDERATED_JOB, TEAM, "by-hand", metadata=metadata, spec=spec)
    command.run("status", "by-hand", "--wait", "--timeout", "5m")
    command.run("download", "by-hand", "-o", "model.safetensors")
    assert set(load_file(tmp_path / "model.safetensors")["w"]) == {ROUNDS}
    command.run("cancel", "by-hand", "--yes")
    command.run("results", "delete", "by-hand", "--yes")
    until("the volume to go", lambda: not volume.exists(), JOB_SECONDS)
