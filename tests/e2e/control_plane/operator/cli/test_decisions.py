"""Three sites approve a job one after the other. The operator, the server and the scripts are real processes."""

import contextlib
from dataclasses import dataclass
from typing import Any

import pytest
import yaml

import fedjob as library
from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_results import Hands
from e2e.control_plane.operator.conftest import SYSTEM, TheJob, sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, decide
from e2e.control_plane.operator.test_reports import report_of
from fedjob import cluster
from fedjob.api import SiteJobSpec
from fedjob.local.ports import reserve_port
from fedjob.trust.policy.approval import assignment_digest
from fedjob_operator import names
from harness.console.visitor import on_loopback
from harness.kubernetes import pod_processes
from harness.kubernetes.control_plane import ADMIN, SCIENTIST
from harness.kubernetes.kube import until

pytestmark = pytest.mark.timeout(CLI_SECONDS)

LAST = "north"
SCRIPT = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(3, np.float32)})
rows = ord(fedjob.get_site_name()[0])
x = np.random.default_rng(rows).normal(size=(rows, 3))
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    error = 1 / (1 + np.exp(-x @ w)) - (x[:, 0] > 0)
    w = (w - x.T @ error / rows).astype(np.float32)
    fedjob.send(fedjob.FLModel(params={"w": w}, metrics={"error": abs(error).mean()}, meta={"num_examples": rows}))
"""


@dataclass
class Study:
    """A submitted job. folder: the volume of its server."""

    job: TheJob
    operator: Any
    kubelet: Any
    folder: Any

    def approve(self, site):
        """Approve the job at one site."""
        kube, namespace = self.job.kube, self.job.namespace
        [raw] = until("the assignment", lambda: kube.list(names.SITE_JOB, namespace, f"{names.SITE_LABEL}={site}"))
        approval = {"decision": "Approved", "digest": assignment_digest(SiteJobSpec.model_validate(raw["spec"]))}
        kube.patch(names.SITE_JOB, namespace, raw["metadata"]["name"], {"spec": {"approval": approval}})

    def train(self, sites):
        """Run the pods of the server and of so many sites, until the job is complete."""
        kube, address = self.job.kube, f"127.0.0.1:{reserve_port()}"
        [server] = self.kubelet.run(names.SERVER, 1)
        clients = self.kubelet.run(names.CLIENT, sites)
        config = {"listen": address, "report": report_of(self.operator, self.job).model_dump()}
        with contextlib.ExitStack() as stack:
            serving = pod_processes.running(kube, server, self.folder, "-m", "fedjob.server", **config)
            process = stack.enter_context(serving)
            for pod in clients:
                folder = self.folder / pod["metadata"]["name"]
                stack.enter_context(pod_processes.running(kube, pod, folder, "-c", SCRIPT, server=address))
            assert process.wait(200) == 0, (self.folder / "log").read_text()
        self.kubelet.end(server, 0, (self.folder / "termination").read_text())
        until("the result", lambda: self.job.status["state"] == "Complete")


@pytest.fixture
def hub(plane, namespace, scientist, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return cluster.connect(namespace, kubeconfig=plane.kubeconfig(SCIENTIST))


@pytest.fixture
def study(hub, admin, namespace, job_file, start_operator, kubelet, node, tmp_path):
    """A job that two of its three sites have approved."""
    admin.create(names.FEDERATED_SITE, SYSTEM, LAST, spec={"approved": True, "allowedNamespaces": [namespace]})
    decide(admin, namespace, rules=[MANUAL])
    document = yaml.safe_load(job_file.read_text())
    document["spec"]["sites"].append({"name": LAST})
    document["spec"]["failurePolicy"] = {"siteLostSeconds": 20}
    job_file.write_text(yaml.safe_dump(document))
    (tmp_path / "train.py").write_text(SCRIPT)

    made = Study(TheJob(admin, namespace, "digits"), start_operator(), kubelet, tmp_path / ".volume")
    node.folders[names.STATE_FOLDER] = made.folder
    job = hub.submit(job_file)
    for site in sites_of(namespace):
        made.approve(site)
    expected = (f"Admitted: WaitingForDecisions: waiting for {LAST} (NeedsApproval)",)
    until("two approvals", lambda: job.status().problems == expected)
    yield made
    admin.delete(names.FEDERATED_SITE, SYSTEM, LAST)


def test_after_the_third_approval_the_model_is_that_of_a_local_run(study, hub, admin, namespace, job_file, capsys):
    local = library.run(job_file)
    assert admin.list(names.JOB, namespace) == admin.list(names.POD, namespace) == []
    study.approve(LAST)
    study.train(sites=3)
    job = hub.get_job("digits")
    with Hands(admin, namespace):
        run = job.wait().download()
    assert (run.folder / "model.safetensors").read_bytes() == (local.folder / "model.safetensors").read_bytes()
    assert run.missing_sites == job.status().missing_sites == ()
    assert "missingSites" not in study.job.status
    assert "result lacks" not in "".join((*capsys.readouterr(), run.report.read_text()))


@pytest.mark.nightly
def test_a_result_without_the_third_site_says_so_everywhere(study, hub, plane, admin, namespace, fedjob, cli, tmp_path):
    assert "startWhen=Quorum" in fedjob("status", "digits").stdout
    fedjob("submit", "job.yaml", "--set", "startWhen=Quorum")
    study.train(sites=2)

    lacks = f"result lacks {LAST}"
    for table in (fedjob("get").stdout, plane.kubectl("get", "fj", "-n", namespace)):
        header, row = table.splitlines()
        assert row[header.index("MISSING") :].startswith(LAST)
    assert lacks in fedjob("status", "digits").stdout
    job = hub.get_job("digits")
    with Hands(admin, namespace):
        assert lacks in fedjob("download", "digits").stderr
        assert lacks in fedjob("download", "digits", "--all", "-o", "all").stderr
        run = job.download()
    assert run.missing_sites == job.status().missing_sites == (LAST,)
    assert lacks in run.report.read_text()
    assert lacks in str(library.compare([run.folder, "all"]))

    assert f"model lacks {LAST}" in fedjob("export", "all", "./exported", where=False).stderr
    card = (tmp_path / "exported" / "README.md").read_text()
    assert "lacks 1 of the job's 3 training sites in all rounds" in card
    assert LAST not in card

    with on_loopback([cli, "console", "--kubeconfig", plane.kubeconfig(ADMIN), "-n", namespace]) as (visitor, link):
        visitor.get(link)
        for path in ("studies", f"studies/{namespace}/digits", f"studies/{namespace}/digits/report"):
            assert lacks in visitor.get(path).response.text
