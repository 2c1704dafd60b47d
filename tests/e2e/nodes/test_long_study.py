"""With the defaults of a job and of both charts, accidents cost a study time, and neither its model nor its result."""

import hashlib
import time
from pathlib import Path

import pytest
import yaml

from fedjob.api import API_VERSION
from fedjob_operator import names
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.helm import ROOT
from harness.kubernetes.kube import until
from harness.machine import debian
from harness.machine.consortium import IMAGE, train_locally
from harness.machine.site import DATA

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]

CLINICS = ("clinic-a", "clinic-b")  # and their namespaces
PODMAN = "clinic-p"
ROUNDS = 12
OUTAGE_SECONDS = 120
SCRIPT = Path(debian.__file__).with_name("drifting_train.py").read_text()


@pytest.fixture
def _clinics(consortium, hub, tmp_path):
    rule = {"name": "all", "images": [{"repository": IMAGE.rpartition(":")[0]}], "inlineCode": "Allow"}
    rule |= {"workflows": ["SCAFFOLD"], "approval": "Automatic"}
    for name in CLINICS:
        values = {"site": {"name": name}, "hub": {"register": True, "allowedNamespaces": [TEAM]}}
        (tmp_path / "site.yaml").write_text(yaml.safe_dump({**values, "policy": {"rules": [rule]}}))
        options = "--namespace", name, "--create-namespace", "--wait", "-f", str(tmp_path / "site.yaml")
        hub.run("install", name, str(ROOT / "charts" / "fedjob-site"), *options)
    yield
    for name in CLINICS:
        hub.run("uninstall", name, "--namespace", name, "--wait")


@pytest.fixture
def podman(consortium):
    with consortium.prepare(PODMAN, "Podman", 8, debian.find()) as site:
        site.join()
        yield site


@pytest.mark.usefixtures("_clinics")
def test_a_scaffold_study_ends_with_the_bytes_of_a_local_run_and_outlives_its_job(cluster, podman, tmp_path):
    def fedjob(*words):
        return podman.run_at_hub(*words, "-n", TEAM)

    def train_until(rounds):
        podman.gate.let(rounds)
        job.round_reached(rounds)

    spec = {
        # The outage outlasts a round's deadline, after which a job with a quorum would go on without the site.
        "workflow": {"type": "SCAFFOLD", "rounds": ROUNDS, "roundTimeoutSeconds": 90, "options": {"evaluate": False}},
        "trainer": {"image": IMAGE, "files": {"train.py": SCRIPT}},
        "sites": [*({"name": name} for name in CLINICS), {"name": PODMAN, "data": DATA}],
        "activeDeadlineSeconds": 1500,
    }
    document = {"apiVersion": API_VERSION, "kind": "FederatedJob", "metadata": {"name": "study"}, "spec": spec}
    expected = train_locally(document, tmp_path)
    podman.gate.let(0)
    job = job_fixture.submit(cluster, document)
    at_clinics = [Submitted(cluster, job.name, namespace) for namespace in CLINICS]

    # 1. A pod is deleted.
    train_until(2)
    [pod] = at_clinics[0].pods(names.CLIENT)
    cluster.admin.delete(names.POD, CLINICS[0], pod["metadata"]["name"])
    train_until(4)

    # 2. A script fails for longer than its quick restarts last. The job names the site, and goes on by itself.
    outage = podman.gate.folder / "outage"
    outage.touch()
    ends_at = time.monotonic() + OUTAGE_SECONDS
    job.wait("to wait for the site", lambda: job.condition("Progressing")[1] == "SiteUnavailable")
    assert PODMAN in job.condition("Progressing")[2]
    time.sleep(max(0, ends_at - time.monotonic()))
    assert job.completed_rounds == 4
    outage.unlink()
    train_until(6)

    # 3. The job is suspended and resumed.
    assert "keeps its state" in fedjob("suspend", job.name)
    server_log = "logs", "--namespace", TEAM, "--selector", f"{names.ROLE_LABEL}={names.SERVER}"
    until("the server to learn of it", lambda: "finishing the open round" in cluster.plane.kubectl(*server_log))
    podman.gate.let(7)
    until("the suspension", lambda: not any(each.pods(names.CLIENT) for each in at_clinics), 300)
    fedjob("resume", job.name)
    train_until(8)

    # 4. The deadline is raised, which the server must read.
    servers = job.uids(names.SERVER)
    cluster.admin.patch(names.FEDERATED_JOB, TEAM, job.name, {"spec": {"activeDeadlineSeconds": 9000}})
    job.wait("to replace its server", lambda: bool(job.uids(names.SERVER) - servers))
    podman.gate.let(ROUNDS)
    job.complete()
    assert [len(record.contributors) for record in job.records()] == [3] * ROUNDS
    assert job.model() == expected

    # 5. The job is deleted.
    cluster.plane.kubectl("delete", "federatedjob", job.name, "--namespace", TEAM)
    until("the removal of the sites' updates", lambda: "removed" in fedjob("results", "list"), 300)
    fedjob("download", job.name, "-o", str(tmp_path / "kept.safetensors"))
    assert hashlib.sha256((tmp_path / "kept.safetensors").read_bytes()).hexdigest() == expected
    fedjob("results", "delete", job.name, "--yes")
    until("the results to go", lambda: job.name not in fedjob("results", "list"))
