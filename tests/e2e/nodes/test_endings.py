"""A script that ends too early fails its job with the same reason and message on a cluster and in a local run."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator import names
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.job_fixture import Submitted
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until

JOIN = "import numpy as np, fedjob\nfedjob.init({'w': np.zeros(4, np.float32)})\n"
ANSWER = "fedjob.send(fedjob.FLModel(params=dict(w=fedjob.receive().params['w'] + 1)))\n"
LOOP = "receive and send in `while fedjob.is_running()`, which ends with"
# By the way in which a script ends: the script, and the expected message.
ENDINGS = {
    "never-joins": ("print('hello')", "the script ended without training: call fedjob.init(), then receive and send"),
    "never-answers": (f"{JOIN}fedjob.receive()", f"the script ended after fedjob.init() without a result: {LOOP}"),
    "ends-early": (JOIN + ANSWER, f"the script ended after 1 round, before the job: {LOOP}"),
    "cannot-import": ("import nosuchmodule", "No module named 'nosuchmodule' (before it joined the job)"),
    "raises": (f"{JOIN}fedjob.receive()\nraise ValueError('no data')", "ValueError: no data (1 restart used up)"),
    "exits": ("import sys; print('no licence'); sys.exit(3)", "exit code 3: no licence (1 restart used up)"),
    "crashes": ("import ctypes; ctypes.string_at(0)", "signal SIGSEGV (1 restart used up)"),
}
# What a local run says, and what the default policy lets a site say instead.
WITHHELD = {
    ": No module named 'nosuchmodule'": ", at train.py:1",
    ": no data": ", at train.py:4",
    ": no licence": "",
}
# Only a local run knows that no site's script can start, and skips the restarts.
RESTARTED = {
    "the script starts at no site": "0 of 1 sites remain, quorum is 1",
    "before it joined the job": "1 restart used up",
}
IN_CI = ("raises",)
SECONDS = 120.0  # for all of them concurrently; a single one takes about ten


def job(name: str) -> dict[str, Any]:
    """Return a job with one site, so that the order in which sites end does not matter."""
    spec = {
        "workflow": {"rounds": 3},
        "trainer": {"files": {"train.py": ENDINGS[name][0]}},
        "failurePolicy": {"siteRestarts": 1},
        "sites": [{"name": "hospital-a"}],
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


@pytest.fixture(scope="module")
def submitted(cluster: Cluster, hub: Helm, request: pytest.FixtureRequest) -> dict[str, Submitted]:
    """Run the jobs of the selected tests on the cluster at the same time."""
    assert hub
    selected = [item.callspec.params["name"] for item in request.session.items if item.path == request.path]
    return {name: job_fixture.submit(cluster, job(name)) for name in selected}


def run_here(name: str, folder: Path) -> tuple[str, str]:
    """Run the job with `fedjob run`. Return its reason and message."""
    (folder / "job.json").write_text(json.dumps(job(name)))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.json", "--runs", "runs"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=SECONDS)
    assert done.returncode == 1, done.stdout + done.stderr
    status = json.loads((folder / "runs" / f"{name}-01" / "status.json").read_text())
    return status["reason"], status["message"]


@pytest.mark.parametrize("name", [pytest.param(n, marks=() if n in IN_CI else pytest.mark.nightly) for n in ENDINGS])
def test_an_end_is_told_in_the_same_words_here_and_there(
    name: str, submitted: dict[str, Submitted], tmp_path: Path
) -> None:
    there = submitted[name]
    until(f"{name} to fail", partial(_failed, there), SECONDS)
    reason, message = there.condition("Failed")[1:]
    local_reason, expected = run_here(name, tmp_path)
    assert reason == local_reason == "QuorumUnreachable"
    assert ENDINGS[name][1] in expected
    for text, instead in (WITHHELD | RESTARTED).items():
        expected = expected.replace(text, instead)
    assert message == expected


def _failed(there: Submitted) -> bool:
    return there.condition("Failed")[0] == "True"
