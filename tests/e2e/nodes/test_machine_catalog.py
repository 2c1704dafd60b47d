"""The catalog and the webhook of a site on one machine."""

import json
import sys

import pytest

from harness import chat
from harness.kubernetes import certificates
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.kube import until
from harness.machine.consortium import IMAGE
from harness.machine.site import DATA, describe_job

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]
PORT = 8065


@pytest.fixture(scope="module")
def machine(consortium):
    with consortium.prepare("hospital-m", "Podman", 8) as site:
        site.join()
        yield site


def test_a_machine_announces_a_waiting_job_and_shows_a_fault_in_its_status(consortium, machine, tmp_path):
    certificates.write(tmp_path)
    machine.host.start(sys.executable, "-P", chat.__file__, tmp_path, str(PORT), log="chat", root=True)
    folder = machine.host.write("chat/url", f"https://127.0.0.1:{PORT}/hooks/{chat.TOKEN}\n").parent
    rule = {
        "name": "manual",
        "images": [{"repository": IMAGE.rpartition(":")[0]}],
        "inlineCode": "Allow",
        "anyEnv": True,
    }
    policy = {"webhook": {"secret": "chat"}, "rules": [rule]}
    machine.run("apply", machine.write_settings(policy=policy, secrets=[{"name": "chat", "path": str(folder)}]))

    with consortium.submit(describe_job("waits", IMAGE, "print()", {machine.name: DATA})):
        until("the fault", lambda: "WebhookReady: cannot verify" in machine.run("status", code=None), 120)
        machine.host.write("chat/ca.crt", (tmp_path / "ca.crt").read_text())
        until("the message", lambda: f"job `{TEAM}/waits`" in machine.host.read_log("chat"), 120)
    assert "`fedjob-site approvals`" in machine.host.read_log("chat")
    assert chat.TOKEN not in machine.run("audit", "show", "-o", "json") + machine.host.read_log("service")


def test_a_machine_publishes_and_withdraws_its_catalog(machine):
    def read_catalog(*words):
        return machine.run_at_hub("data", "catalog", *words, "-n", TEAM)

    schema = {"fields": [{"name": "age", "type": "integer"}]}
    entry = {"name": DATA, "description": "Adults", "schema": json.dumps(schema)}
    machine.run("apply", machine.write_settings(policy={"catalog": [entry]}))
    until("the catalog", lambda: "Adults" in read_catalog(), 120)
    assert json.loads(read_catalog(machine.name, "--schema", DATA)) == schema
    machine.run("apply", machine.write_settings())
    until("the catalog to go", lambda: "Adults" not in read_catalog(), 120)
