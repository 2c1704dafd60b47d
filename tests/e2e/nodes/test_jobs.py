"""On real kubelets, a job makes the same model as with `fedjob run`, byte for byte."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from safetensors.numpy import load_file

from fedjob.api.v1alpha1.job_report import JobReportSpec
from fedjob.api.v1alpha1.names import JOB_REPORT
from fedjob.results.report.summary import read_outcome
from fedjob.telemetry import stored_report
from fedjob_operator import names
from harness.kubernetes.cluster import busybox, job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.helm import ROOT, Helm

ROUNDS = 10


@pytest.fixture
def team(cluster: Cluster, hub: Helm) -> Cluster:
    """The cluster, with the operator and three hospitals."""
    return cluster


@pytest.mark.nightly
@pytest.mark.measure("C1")
def test_the_file_of_the_example_gives_the_same_bytes_to_kubectl_under_restricted_pod_security_and_to_a_local_run(
    team: Cluster, tmp_path: Path
) -> None:
    expected = job_fixture.local_model(job_fixture.EXAMPLE, tmp_path)
    job = job_fixture.applied(team, job_fixture.EXAMPLE)
    job.complete()
    assert job.completed_rounds == ROUNDS
    assert job.model() == expected
    stored = team.admin.get(JOB_REPORT, job.namespace, job.name)["spec"]
    stored_report.unpack(JobReportSpec.model_validate(stored), tmp_path)
    assert read_outcome(tmp_path).records == read_outcome(job.run).records
    assert read_outcome(tmp_path).status.state == "Complete"


DATA = """
import os
from pathlib import Path
import numpy as np
import fedjob

folder = Path(os.environ["FEDJOB_DATA"])
assert os.listdir(folder) == ["value"], os.listdir(folder)
value = np.float32((folder / "value").read_text())
try:
    (folder / "more").touch()
    raise SystemExit("the data of the site can be written")
except OSError as e:
    print(e, flush=True)
for name in ("best.pt", __file__, "~/.cache", "/dev/shm/batch"):
    Path(name).expanduser().write_text("")
assert not os.access("/opt/fedjob/trainer/train.py", os.W_OK)
assert os.environ["OMP_NUM_THREADS"] == "1"
fedjob.init({"w": np.zeros(2, np.float32)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + value}))
"""


def test_a_script_reads_the_part_of_the_sites_claim_that_its_policy_names_and_cannot_write_there(
    team: Cluster, hub: Helm, images: Images, namespace: str, pod: Callable[..., Any], output: Callable[[str], str],
    tmp_path: Path,
) -> None:  # fmt: skip
    """The site's chart creates the claim. It has another folder, which the script must not see.

    The script also checks that it can write to a copy of its code, and that its threads follow its CPU limit.
    """
    rule = {"name": "all", "images": [{"repository": images.runtime.rpartition(":")[0]}], "inlineCode": "Allow"}
    values = {
        "site": {"name": "archive"},
        "hub": {"register": True, "allowedNamespaces": [TEAM]},
        "policy": {"rules": [{**rule, "approval": "Automatic"}]},
        "data": [{"name": "values", "claim": "archive-2026", "subPath": "v1/open"}],
        "claims": [{"name": "archive-2026", "size": "1Mi"}],
    }  # fmt: skip
    (tmp_path / "site.yaml").write_text(yaml.safe_dump(values))
    chart = str(ROOT / "charts" / "fedjob-site")
    hub.run("install", "archive", chart, "--namespace", namespace, "--values", str(tmp_path / "site.yaml"))
    write = "mkdir -p /claim/v1/open && echo 7 > /claim/v1/open/value && echo 8 > /claim/v1/closed"
    pod("writer", busybox.NAME, "sh", "-c", write, volumes={"/claim": "archive-2026"})
    output("writer")
    spec = {
        "workflow": {"rounds": 2},
        "trainer": {"files": {"train.py": DATA}, "resources": {"requests": {"cpu": "10m"}, "limits": {"cpu": "900m"}}},
        "sites": [{"name": "archive", "data": "values"}],
    }
    metadata = {"name": "reads-data"}
    job = job_fixture.submit(
        team, {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    )
    job.complete()
    assert load_file(job.run / "model.safetensors")["w"].tolist() == [14.0, 14.0]
