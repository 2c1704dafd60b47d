"""The backup of each release is restored under today's operator, and today's server finishes its running job."""

import contextlib
import json

import pytest
from safetensors.numpy import load_file

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_results import Hands
from e2e.control_plane.operator.conftest import SYSTEM, Kubelet, TheJob
from fedjob.local.ports import reserve_port
from fedjob.telemetry.records import read_history
from fedjob_operator import names
from harness import releases
from harness.kubernetes import pod_processes
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import RefusedError, until
from harness.stored_state import COMPLETE, MACHINE, ROUNDS, RUNNING, SAVED_ROUNDS, SCRIPT

pytestmark = pytest.mark.timeout(CLI_SECONDS)


@pytest.fixture
def backup(request, admin, namespace, tmp_path):
    """A stored backup with its jobs in the test's namespace, and a hub without a CA."""
    folder = releases.extract(releases.FOLDER / request.param / releases.HUB_BACKUP, tmp_path / "backup")
    index = folder / "hub.json"
    index.write_text(index.read_text().replace('"team-a"', f'"{namespace}"'))
    for archive in list(folder.glob("team-a.*")):
        archive.rename(folder / archive.name.replace("team-a", namespace, 1))
    rule = {"name": "all", "images": [{"repository": "localhost/*"}], "env": ["ROUND_SECONDS"]}
    rule |= {"inlineCode": "Allow", "approval": "Automatic"}
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"rules": [rule]}})

    with contextlib.suppress(RefusedError):  # no operator has run yet
        admin.delete(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)
    yield folder
    admin.delete(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)


@pytest.mark.sample(1)
@pytest.mark.parametrize("backup", releases.having(releases.HUB_BACKUP), indirect=True)
def test_a_stored_backup_brings_back_its_ca_its_sites_and_its_jobs(
    backup, plane, admin, namespace, node, fedjob, start_operator, tmp_path, monkeypatch
):
    def mount(pod):
        node.folders[names.STATE_FOLDER] = tmp_path / pod["metadata"]["labels"][names.JOB_LABEL]
        node.folders[names.STATE_FOLDER].mkdir(exist_ok=True)

    with Hands(admin, namespace, "writer", mount):
        fedjob("hub", "restore", "backup", "--kubeconfig", str(plane.kubeconfig(ADMIN)), "-n", SYSTEM, where=False)
    start_operator()
    TheJob(admin, namespace, COMPLETE).wait("Complete", "True", "RoundsCompleted")
    assert load_file(tmp_path / COMPLETE / "run/model.safetensors")["w"].tolist() == [SAVED_ROUNDS] * 4

    saved = json.loads((backup / "hub.json").read_text())
    [machine] = (site for site in saved["sites"] if site["metadata"]["name"] == MACHINE)
    assert admin.get(names.FEDERATED_SITE, SYSTEM, MACHINE)["status"]["enrolment"] == machine["status"]["enrolment"]
    assert admin.get(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)["data"] == saved["authority"]["data"]

    TheJob(admin, namespace, RUNNING).wait("Admitted", "False", "Suspended")
    fedjob("resume", RUNNING, token=ADMIN)
    monkeypatch.setenv("RESTORED", "1")
    kubelet, address = Kubelet(admin, namespace), f"127.0.0.1:{reserve_port()}"
    [server] = kubelet.run(names.SERVER, 1)
    with contextlib.ExitStack() as stack:
        serving = pod_processes.running(
            admin, server, tmp_path / RUNNING, "-m", "fedjob.server", listen=address, report=None
        )
        process = stack.enter_context(serving)
        for number, pod in enumerate(kubelet.run(names.CLIENT, 2)):
            folder = tmp_path / f"site-{number}"
            stack.enter_context(pod_processes.running(admin, pod, folder, "-c", SCRIPT, server=address))
        until("the server to end", lambda: process.poll() is not None)

    run = tmp_path / RUNNING / "run"
    assert process.returncode == 0, (tmp_path / RUNNING / "log").read_text()
    assert load_file(run / "model.safetensors")["w"].tolist() == [ROUNDS] * 4
    assert [record.round for record in read_history(run / "history.jsonl")] == list(range(ROUNDS))
    assert "training round 0" not in (tmp_path / "site-0" / "log").read_text()
