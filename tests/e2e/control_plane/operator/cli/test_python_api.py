"""`fedjob.cluster` against a real API server and operator, and downloads of what real local runs have made."""

import asyncio
import json
import os
import shutil
import signal
import threading

import numpy as np
import pytest
import yaml

import fedjob as library
from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, COMPLETE
from e2e.control_plane.operator.cli.test_results import Hands
from e2e.control_plane.operator.conftest import sites_of
from fedjob import cluster
from fedjob.jobfile import JobFileError
from fedjob_operator import names
from fedjob_operator.names import SERVER
from harness.kubernetes.control_plane import SCIENTIST
from harness.kubernetes.kube import until

pytestmark = [pytest.mark.timeout(CLI_SECONDS), pytest.mark.usefixtures("shared_operator")]

TRAINING = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(2)})
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    step = ord(fedjob.get_site_name()[0])
    fedjob.send(fedjob.FLModel(params={"w": w + step}, metrics={"loss": w[0]}, meta={"num_examples": 1}))
"""
TABLE = """
import numpy as np, fedjob
fedjob.init()
x = np.arange(50.0) + ord(fedjob.get_site_name()[0]) % 10
table = {"x": x, "y": x % 7}
"""
FIT = {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}
WORKFLOWS = {
    "Regression": (TABLE + "fedjob.fit_regression(table)", {"options": FIT}, "*.csv"),
    "Alone": (TRAINING, {}, "models/*/model.safetensors"),
    "Statistics": (
        TABLE + "fedjob.send_statistics(table)",
        {"options": {"features": [{"name": "x"}]}},
        "statistics.json",
    ),
    "FedAvg": (
        TRAINING,
        {"rounds": 2, "stopWhen": {"metric": "loss", "goal": "Minimize", "patienceRounds": 5}},
        "*.safetensors",
    ),
}


@pytest.fixture
def events():
    return []


@pytest.fixture
def hub(plane, namespace, scientist, events, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def note(event):
        assert threading.current_thread() is threading.main_thread()
        events.append(event)

    return cluster.connect(namespace, kubeconfig=plane.kubeconfig(SCIENTIST), progress=note)


def test_a_job_is_controlled_from_a_running_event_loop(hub, job_file, kubelet, events, capsys):
    async def cell():
        return hub.submit(job_file, rounds=np.int64(7), files="*.py")

    job = asyncio.run(cell())
    status = job.status()
    assert (status.total_rounds, status.has_ended, len(status.sites)) == (7, False, 2)
    assert status.resource["spec"]["trainer"]["files"].keys() == {"train.py", "net.py"}
    assert [each.name for each in hub.list_jobs()] == ["digits"]
    with pytest.raises(cluster.WaitTimeout):
        job.wait(timeout=0.2)
    with pytest.raises(cluster.JobStateError, match="no final model yet"):
        job.download()

    kubelet.end(kubelet.run(SERVER, 1)[0], 1, json.dumps({"reason": "QuorumNotMet", "message": "0 of 2"}))
    with pytest.raises(library.JobFailed) as failed:
        job.wait()
    assert failed.value.reason == "QuorumNotMet"
    assert [each.state for each in job.follow()] == ["Failed"]
    with pytest.raises(cluster.JobStateError):
        job.suspend()
    assert not job.resume().status().has_ended
    assert job.suspend().status().resource["spec"]["suspend"]
    assert {type(event) for event in events} == {cluster.Notice, cluster.JobStatus}
    assert capsys.readouterr() == ("", "")


def test_a_deleted_job_is_not_mistaken_for_its_successor(hub, job_file):
    first = hub.submit(job_file, set={"suspend": True})
    following = first.follow()
    next(following)
    first.cancel()
    with pytest.raises(cluster.JobNotFound):
        list(following)
    second = hub.submit(yaml.safe_load(job_file.read_text()))
    with pytest.raises(cluster.JobNotFound):
        first.cancel()
    assert not second.status().has_ended


def test_following_outlasts_the_end_of_a_watch(hub, job_file, kubelet, monkeypatch):
    monkeypatch.setattr("fedjob.cluster.jobs._WATCH_SECONDS", 1)
    job = hub.submit(job_file)
    following = job.follow()
    next(following)
    with pytest.raises(cluster.WaitTimeout):
        job.wait(2.5)
    kubelet.end(kubelet.run(SERVER, 1)[0], 0, COMPLETE)
    assert list(following)[-1].state == "Complete"


def test_each_kind_of_mistake_has_its_error(hub, plane, job_file):
    with pytest.raises(cluster.JobNotFound):
        hub.get_job("absent")
    with pytest.raises(JobFileError, match="rounds"):
        hub.submit(job_file, rounds=-1)
    with pytest.raises(cluster.JobRejected, match="matches no file"):
        hub.submit(job_file, include=["*.absent"])
    with pytest.raises(cluster.AccessDenied, match="kubectl"):
        cluster.connect("kube-system", kubeconfig=plane.kubeconfig(SCIENTIST)).list_jobs()


def test_a_series_has_the_jobs_of_the_command(hub, job_file, fedjob):
    job_file.write_text(job_file.read_text().replace("spec:", "spec:\n  suspend: true"))  # the sites would reject it
    series = hub.submit_series(job_file, vary={"trainer.env.LR": np.array([0.1, 1e-5]), "workflow.type": ["Median"]})
    again = fedjob("submit", "job.yaml", "--vary", "trainer.env.LR=0.1,1e-05", "--vary", "workflow.type=Median")
    assert again.stdout.count("unchanged") == len(series) == len(hub.list_jobs()) == 2
    with pytest.raises(cluster.WaitTimeout):
        series.wait(0.2)


def test_waiting_for_a_study_ends_with_the_failure_of_an_earlier_step(hub, job_file, kubelet, fedjob):
    text = job_file.read_text()
    job_file.write_text(f"{text.replace('name: digits', 'name: first')}---\n{text}")
    last = hub.submit(job_file)
    kubelet.end(kubelet.run(SERVER, 1)[0], 1, json.dumps({"reason": "SitesDiffer", "message": "units"}))
    with pytest.raises(library.JobFailed, match="fedjob logs first") as failed:
        last.wait()
    assert (last.name, failed.value.reason) == ("digits", "SitesDiffer")
    assert "failed: first; to continue" in fedjob("submit", "job.yaml", "--watch", code=1).stderr


def test_a_step_is_submitted_again_only_without_later_ones_that_have_started(hub, job_file, kubelet):
    text = job_file.read_text()
    job_file.write_text(f"{text.replace('name: digits', 'name: first')}---\n{text}")
    last = hub.submit(job_file)
    kubelet.end(kubelet.run(SERVER, 1)[0], 0, COMPLETE)
    until("the last step to start", lambda: last.status().resource["status"].get("startTime"))
    hub.get_job("first").cancel()
    until("the deletion", lambda: len(hub.list_jobs()) == 1)
    with pytest.raises(cluster.JobStateError, match="digits started after a job first that no longer exists"):
        hub.submit(job_file, resume=True)


def test_an_interrupted_download_deletes_its_pod(hub, job_file, kubelet, admin, namespace):
    job = hub.submit(job_file)
    kubelet.end(kubelet.run(SERVER, 1)[0], 0, COMPLETE)
    job.wait()

    def list_readers():
        return admin.list(names.POD, namespace, f"{names.ROLE_LABEL}=reader")

    def interrupt():
        until("the pod", list_readers)
        os.kill(os.getpid(), signal.SIGINT)

    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=interrupt).start()
    with pytest.raises(KeyboardInterrupt):
        job.download()
    signal.signal(signal.SIGINT, former)
    assert list_readers() == []


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", WORKFLOWS)
def test_a_download_has_the_files_of_the_local_run(
    kind, hub, job_file, fedjob, kubelet, node, admin, namespace, tmp_path
):
    script, fields, pattern = WORKFLOWS[kind]
    (tmp_path / "train.py").write_text(script)
    workflow = {"workflow": {"type": kind, "rounds": 1, **fields}}
    local = library.run(job_file, set=workflow)
    node.folders[names.STATE_FOLDER] = shutil.copytree(local.folder, tmp_path / ".volume" / "run").parent
    (rule,) = admin.get(names.SITE_POLICY, namespace, "default")["spec"]["rules"]
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"rules": [{**rule, "workflows": [kind]}]}})
    job = hub.submit(job_file, set=workflow)
    kubelet.end(kubelet.run(SERVER, 1)[0], 0, COMPLETE)

    with Hands(admin, namespace):
        run = job.wait().download()
        assert fedjob("download", "digits", "-o", "all", *["--all"] * (kind == "FedAvg")).stdout == "all\n"
        if local.tables:
            fedjob("report", "digits", "-o", "one.csv")
            assert (tmp_path / "one.csv").read_bytes() == (local.folder / "tables.csv").read_bytes()

    def read(folder):
        return {path.relative_to(folder): path.read_bytes() for path in folder.glob(pattern)}

    assert read(run.folder) == read(tmp_path / "all") == read(local.folder) != {}
    assert (type(run), run.metrics, run.statistics) == (type(local), local.metrics, local.statistics)
    assert tuple(run.site_models) == (sites_of(namespace) if kind == "Alone" else ())
    assert run.report.exists()
    for taken in (local.folder, "results.csv"):
        with pytest.raises(cluster.TargetExists):
            job.download(taken)
