"""`fedjob.cluster` with real pods: from a notebook, from a pod, and with the images of an earlier release."""

import json
import shutil
import subprocess
import sys

import pytest

import fedjob
import fedjob.cluster
from fedjob_operator import names
from harness import releases, tutorial
from harness.kubernetes.cluster import release_image
from harness.kubernetes.cluster.job_fixture import JOB_SECONDS, TEAM
from harness.kubernetes.kube import until
from harness.sources import ROOT

pytestmark = [pytest.mark.usefixtures("hub"), pytest.mark.timeout(900)]

IN_A_POD = """
import json, sys, fedjob.cluster
job = fedjob.cluster.connect(progress=False).submit(json.loads(sys.argv[1]))
run = job.wait().download()
job.cancel()
open("/dev/termination-log", "w").write(json.dumps(run.model["w"].tolist()))
"""
RULE = "from lib.rules import aggregate"
RULES = "from fedjob.workflows.aggregation import mean\ndef aggregate(model, updates, _): return mean(updates[:2], 'params')"


@pytest.fixture
def project(cluster, tmp_path, monkeypatch):
    folder = shutil.copytree(ROOT / "examples" / "cluster-notebook", tmp_path / "project")
    monkeypatch.chdir(folder)
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
    return folder


def run_as_script(notebook):
    code = "\n".join(tutorial.sources(notebook, "code"))
    return subprocess.check_output([sys.executable, "-c", code], text=True)


def run_in_jupyter(notebook):
    import nbformat

    parsed = nbformat.read(notebook, 4)
    tutorial.execute(parsed, notebook.parent)
    outputs = [output for cell in parsed.cells for output in cell.get("outputs", ())]
    assert any("image/svg+xml" in output.get("data", ()) for output in outputs)
    return "".join(output.get("text", "") for output in outputs)


@pytest.mark.nightly
@pytest.mark.parametrize("run", [run_as_script, run_in_jupyter])
def test_the_notebook_shows_progress_and_loads_the_bytes_of_a_local_run(project, cluster, run):
    printed = run(project / "cluster.ipynb")
    assert "Complete  round 5/5" in printed
    assert "same bytes: True" in printed
    until("the job to be gone", lambda: not cluster.admin.get(names.FEDERATED_JOB, TEAM, "from-notebook"))


@pytest.mark.nightly
def test_a_pod_runs_a_workflow_of_several_files_with_its_service_account(project, cluster, images):
    files = {"train.py": (project / "train.py").read_text(), "rule.py": RULE, "lib/rules.py": RULES}
    spec = {
        "workflow": {"type": "Custom", "file": "rule.py", "rounds": 2},
        "trainer": {"files": files},
        "sites": [{"name": "hospital-a"}, {"name": "hospital-b"}],
    }
    job = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": "from-pod"}, "spec": spec}
    common = {
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "extra", "mountPath": "/extra"}],
        "env": [{"name": "PYTHONPATH", "value": "/extra"}],
    }
    # Together, the two images have the packages of fedjob[cluster].
    copy = ["sh", "-c", "cp -r /opt/venv/lib/python*/site-packages/* /extra"]
    pod = {
        "serviceAccountName": "pipeline",
        "restartPolicy": "Never",
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "extra", "emptyDir": {}}],
        "initContainers": [{"name": "copy", "image": images.operator, "command": copy, **common}],
        "containers": [{
            "name": "main", "image": images.server, "command": ["python", "-c", IN_A_POD, json.dumps(job)],
            "terminationMessagePolicy": "FallbackToLogsOnError", **common,
        }],
    }  # fmt: skip
    metadata = {"name": "pipeline", "namespace": TEAM}
    binding = {
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "ServiceAccount", **metadata}],
    }
    cluster.apply(
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": metadata, **binding},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod},
    )

    def find_end():
        statuses = cluster.admin.get(names.POD, TEAM, "pipeline")["status"].get("containerStatuses")
        return statuses and statuses[0]["state"].get("terminated")

    end = until("the pod's end", find_end, JOB_SECONDS)
    cluster.admin.delete(names.POD, TEAM, "pipeline")
    assert end["message"] == json.dumps(fedjob.run(job).model["w"].tolist())


@pytest.mark.nightly
def test_the_latest_releases_training_image_fails_a_new_job(project, cluster, images, tmp_path):
    image, archive = release_image.write(images, releases.LATEST, tmp_path)
    cluster.import_image(archive)
    job = fedjob.cluster.connect(TEAM).submit("job.yaml", name="old", set={"trainer.image": image}, files=["*.py"])
    with pytest.raises(fedjob.JobFailed, match=r"has fedjob 0\.5\.0, but .* needs 0\.6 or later; rebuild"):
        job.wait(JOB_SECONDS)
    job.cancel()


@pytest.mark.nightly
def test_an_unsupported_training_image_fails_the_job_without_a_restart(project, cluster, images, tmp_path):
    image, archive = release_image.write(images, releases.V0_4, tmp_path)
    cluster.import_image(archive)
    job = fedjob.cluster.connect(TEAM).submit("job.yaml", name="unsupported", set={"trainer.image": image})
    with pytest.raises(fedjob.JobFailed, match=r"the training image has fedjob 0\.4\.0, but"):
        job.wait(JOB_SECONDS)
    sites = job.status().resource["status"]["sites"]
    job.cancel()
    assert "ImageUnsupported" in {site.get("reason") for site in sites}
    assert {site.get("restarts", 0) for site in sites} == {0}
