"""A real Prometheus that scrapes the operator, and the server and clients of a real local run.

It must receive every metric family of docs/reference/metrics.md. Compares the values that follow from the run; others
are checked in tests/unit/operator/telemetry/test_metrics_values.py and tests/unit/telemetry/test_prometheus.py.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from fedjob.telemetry.records import RoundRecord, read_history
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import scraping
from harness.kubernetes.helm import Helm, one
from harness.kubernetes.kube import Kube
from harness.kubernetes.prometheus import ROOT, Prometheus, fixed, listed, prometheus

pytestmark = pytest.mark.measure("C3")

# These need a site in another cluster; test_remote_sites.py has them.
OF_A_SITE = {"fedjob_hub_connected", "fedjob_hub_connection_info"}
# Clients of a local run keep no totals; tests/e2e/nodes/test_remote_sites.py reads them in a SiteJob.
OF_A_POD = {"fedjob_client_job_rounds_total", "fedjob_client_job_bytes_total"}
# A healthy job has none of these; tests/unit/operator/telemetry has them.
OF_A_FAULT = {"fedjob_job_site_awaited", "fedjob_job_site_absent", "fedjob_job_site_missing"}
REMOTE_PANELS = ("Sites in other clusters", "Time since last contact")

# In the second round, b sends NaN. In the third of four, b waits while a file exists.
SCRIPT = """
import os
import time
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(500_000, np.float32)})
site = fedjob.get_site_name()
folder = os.environ["WATCHED"]
while fedjob.is_running():
    model = fedjob.receive()
    if site == "b" and model.current_round == 2:
        Path(folder, "trains").touch()
        while Path(folder, "hold").exists():
            time.sleep(0.01)
    w = model.params["w"] + (np.nan if site == "b" and model.current_round == 1 else 1)
    fedjob.log("lr", 0.1)
    fedjob.send(fedjob.FLModel(params={"w": w}, metrics={"accuracy": model.current_round / 10}))
"""
JOB = {
    "apiVersion": names.API_VERSION,
    "kind": "FederatedJob",
    "metadata": {"name": "watched"},
    "spec": {
        "workflow": {"rounds": 4, "quorum": 1},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": "a"}, {"name": "b"}],
        "model": {"exchange": {"losslessDeltas": "Never"}},  # on a loaded machine, deltas would shrink the traffic
    },
}


@pytest.fixture
def run_folder(tmp_path: Path, until: Any) -> Iterator[Path]:
    """The folder of a local run whose site b is training in the third round."""
    (tmp_path / "train.py").write_text(SCRIPT)
    (tmp_path / "job.yaml").write_text(json.dumps(JOB))
    (tmp_path / "hold").touch()
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml", "--metrics"]
    with (tmp_path / "output").open("wb") as out:
        process = subprocess.Popen(
            command,
            cwd=tmp_path,
            stdout=out,
            stderr=out,
            env={**os.environ, "OMP_NUM_THREADS": "1", "WATCHED": str(tmp_path)},
        )
    folder = tmp_path / "runs" / "watched-01"
    until("b to train in round 2", lambda: (tmp_path / "trains").exists() or process.poll() is not None)
    yield folder
    (tmp_path / "hold").unlink()
    assert process.wait(60) == 0, (tmp_path / "output").read_text()


@pytest.mark.nightly
def test_prometheus_receives_every_metric_family(
    start_operator: Callable[..., Any], submit: Any, kubelet: Any, admin: Kube, run_folder: Path, tmp_path: Path,
    until: Any, measured: Callable[..., None],
) -> None:  # fmt: skip
    limits = {"cpu": 2, "nvidia.com/gpu": 1}
    trainer = {"files": {"train.py": "print()"}, "resources": {"limits": limits}}
    operator, job = start_operator(), submit("digits", trainer=trainer)
    kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 2)
    job.wait("ServerReady", "True", "Ready")
    admin.patch(
        names.FEDERATED_JOB, job.namespace, "digits", {"status": {"progress": {"completedRounds": 2}}}, "/status"
    )
    targets = run_folder / "targets.json"
    with prometheus(tmp_path, fixed(f"127.0.0.1:{operator.metrics}"), listed(targets)) as watching:
        until("four targets", lambda: sum(watching.query("up").values()) == 4)
        of_the_operator(watching, job.namespace, until)
        of_the_run(watching, read_history(run_folder / "history.jsonl"), until)
        page = set(re.findall(r"^\| `(fedjob_[a-z_]+)`", (ROOT / "docs" / "reference/metrics.md").read_text(), re.M))
        page -= OF_A_SITE | OF_A_POD | OF_A_FAULT
        told = watching.known()
        missing = {name for name in page if name not in told and name.removesuffix("_total") not in told}  # by format
        measured(
            len(page - missing), "families", f"{len(page)} that the page names", not missing, missing=sorted(missing)
        )
        assert missing == set()
        assert watching.firing(job.namespace) == {}
        on_the_dashboard(watching, until)
    server = kubelet.pods(SERVER)[0]
    found = scraping.write(tmp_path / "pods.json", as_pods(server, operator.metrics, json.loads(targets.read_text())))
    for way in (
        scraping.by_annotations(found),
        *(scraping.by_monitor(found, monitor) for monitor in monitors(tmp_path)),
    ):
        (folder := tmp_path / way["job_name"]).mkdir()
        with prometheus(folder, way) as watching:
            on_the_dashboard(watching, until, f"{job.namespace}|default")
            taken = {name for name in watching.ask("labels") if name.startswith("exported_")}
            assert not taken, "labels of the target would overwrite those of the process"


def as_pods(server: Any, metrics: int, run: list[Any]) -> list[Any]:
    """Return the operator and the processes of a run as pods with a server's labels. metrics: the operator's port."""
    addresses = [f"127.0.0.1:{metrics}", *(each["targets"][0] for each in run)]
    found = []
    for number, address in enumerate(addresses):
        notes = {"prometheus.io/scrape": "true", "prometheus.io/port": address.rpartition(":")[2]}
        found.append(
            {**server, "metadata": {**server["metadata"], "name": f"pod-{number}", "annotations": notes}},
        )
    return [scraping.target(pod, address) for pod, address in zip(found, addresses, strict=True)]


def monitors(folder: Path) -> list[Any]:
    """Return the chart's monitors."""
    helm = Helm(Path(os.environ["FEDJOB_CONTROL_PLANE"], "helm"), folder)
    options = "metrics.serviceMonitor.enabled=true,metrics.podMonitor.enabled=true,metrics.scrapeFrom={monitoring}"
    objects = helm.template("fedjob", "--set", options)
    return [one(objects, "ServiceMonitor"), one(objects, "PodMonitor")]


def on_the_dashboard(watching: Prometheus, until: Any, namespace: str = ".*") -> None:
    """Check that every panel of the dashboard has data for the jobs of a namespace."""
    board = json.loads((ROOT / "charts" / "fedjob" / "files" / "dashboard.json").read_text())
    for panel in (panel for panel in board["panels"] if panel["title"] not in REMOTE_PANELS):
        for target in panel.get("targets", ()):
            query = target["expr"].replace("$__range", "1m").replace("$namespace", namespace).replace("$job", ".*")
            until(f"data for {panel['title']}", lambda q=query: watching.query(q))


def of_the_operator(watching: Prometheus, namespace: str, until: Any) -> None:
    """Check the operator's series about itself and about the job."""
    assert watching.query("fedjob_operator_leader") == {(): 1}
    mine = f'{{job_namespace="{namespace}", federated_job="digits"}}'
    until("the round", lambda: watching.query(f"fedjob_job_round{mine}") == {("digits", namespace): 2})
    assert watching.query(f"fedjob_job_rounds_target{mine}") == {("digits", namespace): 3}
    assert watching.query(f'fedjob_job_condition{{job_namespace="{namespace}", type="ServerReady"}}') == {
        ("digits", namespace, "Ready", "True", "ServerReady"): 1
    }
    assert watching.query(f'sum(fedjob_jobs{{job_namespace="{namespace}"}})') == {(): 1}
    assert watching.query('fedjob_reconcile_total{controller="hub", result=~"success|requeue"} > 0')
    assert watching.query('sum(fedjob_api_requests_total{code=~"403|422|5.."}) or vector(0)') == {(): 0}
    [left] = watching.query('fedjob_certificate_not_after_timestamp_seconds{role="hub"} - time()').values()
    assert 6.5 * 86400 < left < 7 * 86400


def of_the_run(watching: Prometheus, history: list[RoundRecord], until: Any) -> None:
    """Check the series of the run's server and clients against the run's history."""
    until("b to train", lambda: watching.query('fedjob_server_site_state{site="b", state="Training"}'))
    query = watching.query
    assert len(history) == 2
    assert query("fedjob_server_round") == {("watched", "default", "server"): 2}
    assert query("fedjob_server_completed_rounds") == {("watched", "default", "server"): 2}
    assert query("fedjob_server_last_round_seconds") == {("watched", "default", "server"): history[-1].seconds}
    assert query('fedjob_server_metric{name="accuracy"}') == {("watched", "default", "accuracy", "server"): 0.1}
    assert query("fedjob_server_site_metric") == {
        ("watched", "default", "accuracy", "server", "a"): 0.1, ("watched", "default", "accuracy", "server", "b"): 0.0,
    }  # fmt: skip
    assert query('fedjob_server_updates_total{result="NotFinite"}') == {
        ("watched", "default", "server", "NotFinite", "b"): 1
    }
    assert query('fedjob_server_missing_total{site="b"}') == {("watched", "default", "server", "NotFinite", "b"): 1}
    for way in ("up", "down"):
        of = f'bytes_total{{direction="{way}"}}'
        until(
            f"the same bytes {way} at both ends",
            lambda of=of: query(f"sum by (site) (fedjob_server_{of})") == query(f"sum by (site) (fedjob_client_{of})"),
        )
        assert query(f"sum by (site) (fedjob_server_{of})")["b",] > 2 * 2_000_000
    assert query("sum(fedjob_client_connected)") == {(): 2}
    assert query('fedjob_client_phase_seconds_count{phase="train", site="b"}') == {
        ("watched", "default", "train", "b", "b"): 2
    }
    assert query("min(process_resident_memory_bytes) > 1e7")


def test_a_failed_job_fires_an_alert(
    start_operator: Callable[..., Any], submit: Any, kubelet: Any, tmp_path: Path, until: Any
) -> None:
    operator, job = start_operator(), submit("digits", failurePolicy={"serverRestarts": 0})
    kubelet.end(kubelet.run(SERVER, 1)[0], 1, '{"reason": "QuorumNotMet", "message": "round 0"}')
    job.wait("Failed", "True", "QuorumNotMet")
    with prometheus(tmp_path, fixed(f"127.0.0.1:{operator.metrics}")) as watching:
        found = until("the alert", lambda: watching.firing(job.namespace).get("FedjobJobFailed"))
        assert found == f"Job {job.namespace}/digits failed: QuorumNotMet."
