"""`spec.tracking` with real kubelets and a real MLflow server: every value once, and no job waits for its tracker."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import SERVER
from harness import proc
from harness.kubernetes.cluster import cgroups, job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import TRACKER_PORT, tracker_secret
from harness.kubernetes.cluster.job_fixture import HOSPITALS, JOB_SECONDS, TEAM, Submitted
from harness.kubernetes.cluster.paused_job import HOLD, release
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until

pytestmark = pytest.mark.nightly

ROUNDS, STEPS = 6, 5
SCRIPT = f"""
import numpy as np
import fedjob
from fedjob.tracking import SummaryWriter
{HOLD}
fedjob.init({{"w": np.zeros(1000, np.float32)}})
writer = SummaryWriter()
while fedjob.is_running():
    model = fedjob.receive()
    if model.current_round in (2, 4) and fedjob.get_site_name() == "{HOSPITALS[0]}":
        hold()
        Path("/tmp/go").unlink()
    for step in range({STEPS}):
        writer.add_scalar("loss", 1.0, {STEPS} * model.current_round + step)
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] + 1}}, metrics={{"recall@5": 0.5}}))
"""


@dataclass
class Mlflow:
    """An MLflow server beside the control plane."""

    cluster: Cluster
    folder: Path

    @property
    def uri(self) -> str:
        """Its address for this machine."""
        return f"http://{self.cluster.layout.inside}:{TRACKER_PORT}"

    @contextlib.contextmanager
    def up(self) -> Iterator[None]:
        """Run it, and then kill it."""
        options = ["--backend-store-uri", f"sqlite:///{self.folder}/mlflow.db", "--workers", "1", "--host", "0.0.0.0"]
        command = [sys.executable, "-m", "mlflow", "server", *options, "--port", str(TRACKER_PORT)]
        quiet = {"MLFLOW_DISABLE_TELEMETRY": "true", "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}
        with subprocess.Popen(
            [*self.cluster.layout.control.enter, *command],
            cwd=self.folder,
            env=os.environ | quiet,
            start_new_session=True,
        ) as process:
            try:
                until("MLflow to answer", self._answers, 180)
                yield
            finally:
                os.killpg(process.pid, signal.SIGKILL)

    def _answers(self) -> bool:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), direct.open(f"{self.uri}/health", timeout=5):
            return True
        return False

    def steps(self, experiment: str) -> list[tuple[str, str, list[int], list[int]]]:
        """Return name and state of each run, and the steps of its results and of its logged values."""
        import mlflow

        client = mlflow.MlflowClient(self.uri)
        found = client.get_experiment_by_name(experiment)

        def of(run: Any, key: str) -> list[int]:
            return sorted(each.step for each in client.get_metric_history(run.info.run_id, key))

        runs = client.search_runs([found.experiment_id]) if found else []
        assert not [tag for run in runs for tag in run.data.tags if tag.startswith("changed.")]
        return sorted((r.info.run_name, r.info.status, of(r, "recall_at_5"), of(r, "logged/loss")) for r in runs)


@pytest.fixture
def tracker(cluster: Cluster, hub: Helm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mlflow]:
    """The destination of the hub, not yet running and without its Secret."""
    pytest.importorskip("mlflow")
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("no_proxy", f"{cluster.layout.inside},{os.environ.get('no_proxy', '')}")
    secret = ("secret", tracker_secret(TEAM)["metadata"]["name"], "--namespace", TEAM, "--ignore-not-found")
    cluster.plane.kubectl("delete", *secret)
    yield Mlflow(cluster, tmp_path)
    cluster.plane.kubectl("delete", *secret)


def submit(cluster: Cluster, name: str, script: str = SCRIPT, **more: Any) -> Submitted:
    spec = {
        "workflow": {"rounds": ROUNDS},
        "trainer": {"files": {"train.py": script}},
        "sites": [{"name": each} for each in HOSPITALS],
        "tracking": [{"type": "MLflow", "project": "Study 7"}],
        **more,
    }
    job = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
    return job_fixture.submit(cluster, job)


def fedjob(cluster: Cluster, *words: str) -> subprocess.Popen[str]:
    place = ["--kubeconfig", str(cluster.kubeconfig), "-n", TEAM]
    command = [sys.executable, "-m", "fedjob.cli.main", *words, *place]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def output(process: subprocess.Popen[str]) -> str:
    said, _ = process.communicate(timeout=JOB_SECONDS)
    assert process.returncode == 0, said
    return " ".join(said.split())


def tracking(job: Submitted, reason: str) -> None:
    job.wait(f"to have Tracking {reason}", lambda: job.condition("Tracking")[1] == reason, 240)


def everything(name: str) -> list[tuple[str, str, list[int], list[int]]]:
    tasks = ROUNDS + 1  # with the final evaluation
    rounds, logged = list(range(1, tasks + 1)), list(range(tasks * STEPS))
    return sorted([(name, "FINISHED", rounds, []), *((site, "FINISHED", rounds, logged) for site in HOSPITALS)])


def inside(job: Submitted, container: str, code: str) -> str:
    [pod] = job.pods(SERVER)
    where = ["--namespace", TEAM, pod["metadata"]["name"], "--container", container]
    return job.cluster.plane.kubectl("exec", *where, "--", "python", "-c", code)


def test_every_value_arrives_once_after_an_outage_a_kill_and_a_suspension(
    cluster: Cluster, tracker: Mlflow, tmp_path: Path
) -> None:
    job = submit(cluster, "tracked")
    job.round_reached(2)
    tracking(job, "ConfigMissing")
    cluster.apply(tracker_secret(TEAM))
    tracking(job, "TrackerFailed")
    assert "check the tracker" in output(fedjob(cluster, "status", "tracked"))
    listing = "import glob; print(*glob.glob('/var/run/fedjob/**', recursive=True), *glob.glob('/var/lib/fedjob/*'))"
    of_sidecar, of_server = (inside(job, container, listing) for container in (names.TRACKER, SERVER))
    for word, sidecar_has in (("/token", True), ("/tls.key", False), ("/fedjob/state", False)):
        assert (word in of_sidecar, word in of_server) == (sidecar_has, not sidecar_has), word
    with tracker.up(), fedjob(cluster, "track", "tracked", "--tensorboard", str(tmp_path / "logs")) as following:
        try:
            tracking(job, "Sending")
            until("two rounds in MLflow", lambda: [run[2] for run in tracker.steps("Study 7")] == [[1, 2]] * 4)
            job.strike(SERVER)
            release(job)
            job.round_reached(4)
            output(fedjob(cluster, "suspend", "tracked"))
            [server] = job.pods(SERVER)
            logs = ("logs", "--namespace", TEAM, "--container", SERVER, server["metadata"]["name"])
            until("the server to learn of it", lambda: "the job is suspended" in cluster.plane.kubectl(*logs))
            release(job)
            job.wait("to be suspended", lambda: job.condition("Suspended")[0] == "True")
            assert "TensorBoard" in output(following)
        finally:
            following.kill()
        output(fedjob(cluster, "resume", "tracked"))
        job.complete()
        tracking(job, "Delivered")
        assert tracker.steps("Study 7") == everything("tracked")
        output(fedjob(cluster, "track", "tracked", "--mlflow", tracker.uri))
        assert tracker.steps("Study 7") == everything("tracked")
    assert job.restarts(SERVER) == 1
    job.delete()


QUICK = SCRIPT.replace("in (2, 4)", "in ()")


def test_a_job_ends_without_its_tracker_and_is_tracked_afterwards(cluster: Cluster, tracker: Mlflow) -> None:
    cluster.apply(tracker_secret(TEAM))
    job = submit(cluster, "late", QUICK)
    job.complete()
    tracking(job, "Incomplete")
    assert "fedjob track JOB" in output(fedjob(cluster, "status", "late"))
    with tracker.up():
        output(fedjob(cluster, "track", "late", "--mlflow", tracker.uri))
        assert tracker.steps("Study 7") == everything("late")
    job.delete()


def test_a_sidecar_that_runs_out_of_memory_costs_the_job_nothing(cluster: Cluster, tracker: Mlflow) -> None:
    cluster.apply(tracker_secret(TEAM))
    job = submit(cluster, "hungry", SCRIPT.replace("in (2, 4)", "== 2"))
    job.round_reached(2)
    tracking(job, "TrackerFailed")
    with pytest.raises(subprocess.CalledProcessError):
        inside(job, names.TRACKER, "held = [b'x' * 2**20 for _ in range(2000)]")
    [pod] = job.pods(SERVER)
    for pid in cgroups.pids(cluster.node(pod["spec"]["nodeName"]).namespace, pod["metadata"]["uid"]):
        if "sidecar.supervisor" in " ".join(proc.command(pid)):  # only cgroups v2 kill a whole container
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    job.wait(
        "to restart its sidecar", lambda: job.pods(SERVER)[0]["status"]["initContainerStatuses"][-1]["restartCount"]
    )
    release(job)
    job.complete()
    assert (job.restarts(SERVER), job.raw["status"]["server"]["run"]) == (0, 1)
    job.delete()


def test_a_quota_with_room_for_the_server_alone_starts_it_alone(cluster: Cluster, tracker: Mlflow) -> None:
    """The quota counts only pods of a priority class that the job's server has."""
    scope = {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["tight"]}]}
    quota = {"hard": {"limits.memory": "1Gi"}, "scopeSelector": scope}
    metadata = {"name": "tight", "namespace": TEAM}
    cluster.apply(
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "tight"}, "value": 0},
        {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": quota},
    )
    job = submit(cluster, "tight", QUICK, server={"scheduling": {"priorityClassName": "tight"}})
    job.complete()
    assert job.condition("Tracking")[1] == "SidecarRefused"
    assert "exceeded quota: tight" in job.condition("Tracking")[2]
    job.delete()
    cluster.plane.kubectl("delete", "resourcequota/tight", "priorityclass/tight", "--namespace", TEAM)
