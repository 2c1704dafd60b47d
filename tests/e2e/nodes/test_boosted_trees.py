"""Boosted trees under masks in real pods, with the default image."""

import json
import subprocess
import sys

import pytest

from fedjob_operator import names
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.job_fixture import CLIENT, HOSPITALS, JOB_SECONDS, SERVER, TEAM
from harness.kubernetes.kube import until

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("hub"), pytest.mark.timeout(900)]

# Slow, so that the job outlasts the faults.
SCRIPT = """
import time
import numpy as np
import fedjob
from fedjob.tabular.boosted_trees.rows import Rows

Rows.histograms = lambda *args, real=Rows.histograms: time.sleep(0.5) or real(*args)
fedjob.init()
seed = ord(fedjob.get_site_name()[-1])
x = np.random.default_rng(seed).standard_normal((500, 4))
y = x[:, 0] + x[:, 1] > 0
fedjob.train_trees(x[:400], y[:400], validation=(x[400:], y[400:]))
"""


def trees(name, script=SCRIPT):
    spec = {
        "workflow": {"type": "BoostedTrees", "rounds": 30, "options": {"maxDepth": 2}},
        "privacy": {"secureAggregation": "Masks"},
        "trainer": {"files": {"train.py": script}},
        "sites": [{"name": site} for site in HOSPITALS],
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


def test_new_pods_give_the_model_of_a_local_run_and_a_download_has_its_json(cluster, tmp_path):
    (tmp_path / "job.yaml").write_text(json.dumps(trees("trees")))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    job = job_fixture.submit(cluster, trees("trees"))
    job.round_reached(2)
    job.delete_pod(CLIENT, HOSPITALS[0])
    job.round_reached(10)
    job.strike(SERVER)
    job.complete()
    assert job.model() == expected
    words = ["download", "trees", "-o", "m.safetensors", "--kubeconfig", cluster.kubeconfig, "-n", TEAM]
    subprocess.run([sys.executable, "-m", "fedjob.cli.main", *words], cwd=tmp_path, check=True)
    assert (tmp_path / "m-xgboost.json").read_bytes() == next(tmp_path.glob("runs/*/model.json")).read_bytes()
    job.delete()


@pytest.mark.parametrize(
    ("reason", "right", "wrong"),
    [("ColumnsDiffer", "500, 4", "500, 4 + seed % 2"), ("OneClass", "> 0", "> 99"), ("DataChanged", "(seed)", "()")],
)
def test_wrong_data_is_the_reason_of_the_failure(cluster, reason, right, wrong):
    job = job_fixture.submit(cluster, trees(reason.lower(), SCRIPT.replace(right, wrong)))
    if reason == "DataChanged":
        job.round_reached(2)
        job.delete_pod(CLIENT, HOSPITALS[0])
    until("the job to fail", lambda: job.condition("Failed")[0] == "True", JOB_SECONDS)
    assert job.condition("Failed")[1] == reason, job.condition("Failed")
    job.delete()
