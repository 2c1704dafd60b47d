"""Failed jobs that continue, with real pods: their models are those of local runs."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import yaml
from safetensors.numpy import load_file

from fedjob_operator import names
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import tracker_secret
from harness.kubernetes.cluster.job_fixture import HOSPITALS, JOB_SECONDS, TEAM, Submitted
from harness.kubernetes.helm import Helm

A, B, C = HOSPITALS
# With the argument, site B fails in the third round of the first attempt.
SCRIPT = f"""
import json, os, sys
import numpy as np
import fedjob

attempt = json.load(open(os.environ["FEDJOB_CONFIG"]))["attempt"]
fedjob.init({{"w": np.zeros(4, np.float32)}})
site = fedjob.get_site_name()
while (model := fedjob.receive()) is not None:
    if (sys.argv[1:], attempt, site, model.current_round) == (["fail"], 1, "{B}", 2):
        raise SystemExit(3)
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] * np.float32(0.7) + np.float32(ord(site[-1]) - 96)}}))
"""
# With the argument, site B trains its own weights instead of the global model.
FORGETFUL = f"""
import sys
import numpy as np
import fedjob

weights = np.zeros(4, np.float32)
fedjob.init({{"w": weights}})
site = fedjob.get_site_name()
while (model := fedjob.receive()) is not None:
    if (sys.argv[1:], site) != (["forget"], "{B}"):
        weights = model.params["w"]
    weights = weights + np.float32(4 if site == "{B}" else 0)
    fedjob.send(fedjob.FLModel(params={{"w": weights}}))
"""


def run_command(cluster: Cluster, folder: Path, *words: str, code: int = 0) -> str:
    """Run `fedjob` in a folder, and return its output. Every command except `run` works on the cluster."""
    place = ("--kubeconfig", str(cluster.kubeconfig), "-n", TEAM) if words[0] != "run" else ()
    command = [sys.executable, "-m", "fedjob.cli.main", *words, *place]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=JOB_SECONDS)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def allowed(cluster: Cluster, hub: Helm) -> Iterator[None]:
    """Let the sites' policy allow the workflows of this file."""
    place = names.SITE_POLICY, TEAM, "default"
    rules = cluster.admin.get(*place)["spec"]["rules"]
    cluster.admin.patch(*place, {"spec": {"rules": [{**rule, "workflows": ["FedOpt", "Cyclic"]} for rule in rules]}})
    yield
    cluster.admin.patch(*place, {"spec": {"rules": rules}})


@pytest.mark.rotate(1)
@pytest.mark.nightly
@pytest.mark.parametrize("change", ["none", "sites"])
def test_a_failed_job_continues_to_the_bytes_of_a_local_run(
    cluster: Cluster, allowed: None, tmp_path: Path, change: str
) -> None:
    name = f"again-{change}"
    fedjob = partial(run_command, cluster, tmp_path)

    def write(sites: list[str], *arguments: str) -> None:
        spec = {
            "workflow": {"type": "FedOpt" if change == "none" else "Cyclic", "rounds": 5},
            "trainer": {"command": ["python", "train.py", *arguments]},
            "sites": [{"name": site} for site in sites],
            "failurePolicy": {"siteRestarts": 0, "onQuorumLost": "Fail"},
            **(
                {"server": {"aggregators": 2, "summation": "InOrder"}, "cleanPodPolicy": "All"}
                if change == "none"
                else {}
            ),
        }
        document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
        (tmp_path / "job.yaml").write_text(json.dumps(document))

    (tmp_path / "train.py").write_text(SCRIPT)
    write([A, B], "fail")
    cluster.apply(tracker_secret(TEAM))
    tracked = ("--set", "tracking=[{type: MLflow}]")  # to a tracker that is down
    fedjob("submit", "job.yaml", *tracked)
    assert f"fedjob resume {name}" in fedjob("status", name, "--wait", code=1)
    if change == "none":
        assert "resumed at round 3 of 5" in fedjob("resume", name)
        write([A, B])
    else:
        fedjob("run", "job.yaml", code=1)
        write([C, A], "fail")
        assert "resumed at round 3 of 5" in fedjob("submit", "job.yaml", "--resume", *tracked)
    results = "5 of 5 rounds; every site contributed " + ("to every round" if change == "none" else "whenever it was")
    assert results in fedjob("status", name, "--wait")
    job = Submitted(cluster, name)
    job.wait("to give up its tracker", lambda: job.condition("Tracking")[1] == "Incomplete")
    assert job.condition("Degraded")[:2] == ("False", "AllSites")
    fedjob("download", name, "-o", "cluster.safetensors")
    fedjob("run", "job.yaml", *(["--resume"] if change == "sites" else []))
    assert (tmp_path / "cluster.safetensors").read_bytes() == (
        tmp_path / f"runs/{name}-01/model.safetensors"
    ).read_bytes()
    fedjob("report", name, "-o", "report.html")
    assert B in (tmp_path / "report.html").read_text()
    fedjob("cancel", name, "--yes")


@pytest.mark.nightly
@pytest.mark.parametrize(("step", "expected"), [("correct", 6), ("accept", 5.5)])
def test_a_defect_fails_a_job_until_it_is_corrected_or_accepted(cluster, hub, tmp_path, step, expected):
    name = f"defect-{step}"
    fedjob = partial(run_command, cluster, tmp_path)
    spec = {
        "workflow": {"rounds": 3},
        "trainer": {"command": ["python", "train.py", "forget"]},
        "sites": [{"name": A}, {"name": B}],
    }
    document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
    (tmp_path / "job.yaml").write_text(json.dumps(document))
    (tmp_path / "train.py").write_text(FORGETFUL)
    fedjob("submit", "job.yaml")
    fedjob("status", name, "--wait", code=1)
    _, reason, message = Submitted(cluster, name).condition("Failed")
    assert reason == "ModelNotLoaded"
    assert message.startswith(f"{B}: ")
    assert "the site's log has the details" in message  # the default policy withholds a script's text

    if step == "correct":
        spec["trainer"]["command"].remove("forget")
    else:
        spec |= yaml.safe_load(message.partition("add to spec: ")[2])
    (tmp_path / "job.yaml").write_text(json.dumps(document))
    assert "resumed at round 2 of 3" in fedjob("submit", "job.yaml", "--resume")
    fedjob("status", name, "--wait")
    fedjob("download", name, "-o", "model.safetensors")
    assert load_file(tmp_path / "model.safetensors")["w"].tolist() == [expected] * 4
    fedjob("report", name, "-o", "report.html")
    assert ("Accepted as intended: ModelNotLoaded" in (tmp_path / "report.html").read_text()) == (step == "accept")
    fedjob("cancel", name, "--yes")
