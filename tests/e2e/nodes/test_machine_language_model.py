"""The guide to language models as written, with a real model, a hub, a cluster site and a Podman site."""

import os
import signal
import subprocess
import sys
import sysconfig
import time

import pytest

from fedjob.transport.objects.chunks import DIGEST_BYTES
from fedjob_operator import names
from harness.kubernetes import pages
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.kube import until
from harness.machine import team_images
from harness.machine.consortium import IN_CLUSTER

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(5400)]
GUIDE = "guides/data-scientist/language-models.md"
MACHINE = "hospital-m"
WITHOUT_FEDJOB = "import importlib.util\nassert not importlib.util.find_spec('fedjob')\n"


@pytest.fixture
def machine(consortium, images):
    pytest.importorskip("trl")
    team_images.require_buildah(images)
    with consortium.prepare(MACHINE, "Podman", 7) as site:
        yield site


@pytest.fixture
def registry_host(cluster, machine):
    """A registry whose images both sites allow."""
    with team_images.serve_registry(cluster, machine) as name:
        rule = {"images": [{"repository": f"{name}/team/*"}], "inlineCode": "Allow", "anyEnv": True}
        rule |= {"name": "tuning", "data": [], "approval": "Automatic"}
        machine.join(policy={"rules": [rule]})
        cluster.admin.patch(names.SITE_POLICY, TEAM, "default", {"spec": {"rules": [rule]}})
        yield name


@pytest.fixture
def shell(cluster, registry_host, tmp_path):
    """Run commands of the guide in its project, with this federation's names."""

    def run(script, folder=tmp_path / "helpdesk"):
        return team_images.run_commands(cluster, registry_host, script.replace("hospital-b", MACHINE), folder)

    run(pages.blocks_under(GUIDE, "Run it on your machine")[0].splitlines()[0], tmp_path)
    return run


def kill_download(machine, mib):
    """Kill the machine's download once it has that much."""
    [pid] = until("the download", lambda: machine.host.find_processes("fedjob.pretrained.provide"), 900)
    while not any(each.stat().st_size >= mib * DIGEST_BYTES for each in machine.home.glob("jobs/state/_bases/*/table")):
        os.kill(pid, 0)
        time.sleep(0.005)
    os.kill(pid, signal.SIGKILL)


def read_delivery_log(job):
    pod = job.pods(names.CLIENT, IN_CLUSTER)[0]["metadata"]["name"]
    return job.cluster.plane.kubectl("logs", "-n", TEAM, pod, "-c", "base-model")


def test_a_checkpoint_becomes_a_model_that_generates_without_fedjob(cluster, machine, shell, tmp_path):
    build, submit, wait = pages.blocks_under(GUIDE, "Run it at real sites")[0].replace("\\\n", "").splitlines()
    shell(build)
    assert "uploading the base model" in shell(submit)
    kill_download(machine, 64)
    shell(wait)
    first = Submitted(cluster, "helpdesk")
    assert {record.contributors for record in first.records()} == {(IN_CLUSTER, MACHINE)}
    assert "resuming the download of the base model" in machine.read_logs(first.name)

    shell(*pages.blocks_under(GUIDE, "Export the model"))
    generate, load_adapter = pages.blocks_under(GUIDE, "Generate text", "python")
    ask = generate[generate.index("question =") :]
    packages = {**os.environ, "PYTHONPATH": sysconfig.get_path("purelib")}  # -S hides the editable fedjob
    for script in (generate, f"{load_adapter}\n{ask}"):
        command = [sys.executable, "-S", "-c", WITHOUT_FEDJOB + script]
        reply = subprocess.check_output(command, cwd=tmp_path / "helpdesk", env=packages, text=True)
        assert f"prints `{reply.strip()}`" in pages.read(GUIDE)

    said = shell(f"{submit} --set metadata.name=again")
    assert "copying the base model from the job helpdesk" in said
    assert "uploading" not in said
    second = Submitted(cluster, "again")
    second.wait("to start", lambda: {pod["status"]["phase"] for pod in second.pods(names.CLIENT)} == {"Running"})
    assert "nothing to download" in read_delivery_log(second)
    second.wait("to verify the model", lambda: "nothing to download" in machine.read_logs(second.name))
    first.delete()
    second.delete()
