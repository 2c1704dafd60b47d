"""What the hub learns from a site in its cluster and from a machine, and what a machine keeps across an upgrade."""

import json
import re
import subprocess
import time
from datetime import datetime
from pathlib import Path

import pytest

from fedjob_operator import names
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.kube import until
from harness.machine import host
from harness.machine.consortium import IMAGE, IN_CLUSTER, STEADY
from harness.machine.site import DATA, describe_job

pytestmark = pytest.mark.timeout(900)
CANARY = Path(host.__file__).with_name("canary.py").read_text()


@pytest.fixture(scope="module", params=["Podman", pytest.param("Slurm", marks=pytest.mark.nightly)])
def machine(consortium, request):
    with consortium.prepare("hospital-m", request.param, 8) as site:
        site.join()
        yield site


def read_hub(job):
    """Return the objects and metrics of the hub. The pods of the site in its cluster belong to that site."""
    cluster = job.cluster
    pods = [*cluster.admin.list(names.POD, SYSTEM), *job.pods(names.SERVER)]
    texts = [json.dumps([job.raw, job.site_jobs(), pods, cluster.admin.list(names.FEDERATED_SITE, SYSTEM)])]
    for pod in pods:
        ports = {each.get("name"): each["containerPort"] for each in pod["spec"]["containers"][0].get("ports", ())}
        if pod["status"]["phase"] == "Running" and "metrics" in ports:
            url = f"http://{pod['status']['podIP']}:{ports['metrics']}/metrics"
            command = [*cluster.node(pod["spec"]["nodeName"]).enter, "curl", "-s", "-m3", "--noproxy", "*", url]
            texts.append(subprocess.run(command, capture_output=True, text=True, check=False).stdout)
    return texts


def run_canary(consortium, machine, name, *endings):
    """Return all that the hub has had during the job, and each site's messages about the failures of its script."""
    folders = {IN_CLUSTER: names.STATE_FOLDER, machine.name: "$FEDJOB_OUTPUT"}
    restarts = {"siteRestarts": len(endings)}
    document = describe_job(name, IMAGE, CANARY, dict.fromkeys(folders), failurePolicy=restarts)
    for site in document["spec"]["sites"]:
        site["args"] = [machine.engine, folders[site["name"]], *endings]
    document["spec"]["sites"][0]["resources"] = {"limits": {"memory": "300Mi"}}  # the machine has no cgroups
    texts, failures = [], {site: set() for site in folders}
    kubectl = consortium.cluster.plane.kubectl

    def is_complete():
        for raw in job.site_jobs():
            known, last = failures[raw["spec"]["site"]], raw.get("status", {}).get("lastTermination")
            if last and last not in known:
                known.add(last)
                texts.extend(read_hub(job))
        return job.condition("Complete")[0] == "True"

    with consortium.submit(document) as job:
        job.wait("to complete", is_complete, 240)
        texts += [*read_hub(job), kubectl("get", "events,jobreports", "-A", "-o", "json")]
        for pod in (*consortium.cluster.admin.list(names.POD, SYSTEM), *job.pods(names.SERVER)):
            texts.append(kubectl("logs", "-n", pod["metadata"]["namespace"], pod["metadata"]["name"]))
        for path in job.run.parent.rglob("*"):
            texts += [path.name, path.read_text(errors="replace") if path.is_file() else ""]
    assert f"Canary{machine.engine}-printed" in machine.read_logs(name)
    return "\n".join(texts), failures


def find_line(text):
    return f"at train.py:{CANARY[: CANARY.index(text)].count(chr(10)) + 1}"


@pytest.mark.security
def test_under_the_default_policy_the_hub_learns_where_a_script_fails_and_none_of_its_text(consortium, machine):
    endings = "before-import", "before-init", "after-init", "exit", "signal", "memory"
    hub, failures = run_canary(consortium, machine, "canary", *endings)
    assert [line[:500] for line in hub.splitlines() if f"Canary{machine.engine}" in line] == []
    assert "fedjob_server_site_connected" in hub
    assert "fedjob_operator_leader" in hub
    for told in map(str, failures.values()):
        assert f"FileNotFoundError, {find_line('/data/')}" in told
        assert f"ValueError, {find_line('runpy.run_path')}" in told
        assert f"KeyError, {find_line('raise type')}" in told
        assert "exit code 3" in told
        assert re.search(r"exit code 13\d", told)
    assert "OOM-killed" in str(failures[IN_CLUSTER])


@pytest.mark.security
def test_with_full_each_text_has_its_audit_entry_and_the_log_still_stays(consortium, machine):
    limits = {"limits": {"exchange": {"lastWords": "Full"}}}
    machine.run("apply", machine.write_settings(policy=limits))
    consortium.cluster.admin.patch(names.SITE_POLICY, TEAM, "default", {"spec": limits})
    try:
        hub, failures = run_canary(consortium, machine, "frank", "before-init", "after-init", "signal")
    finally:
        consortium.cluster.admin.patch(names.SITE_POLICY, TEAM, "default", {"spec": {"limits": None}})
    assert set(re.findall(rf"Canary{machine.engine}-(\w+)", hub)) == {"raised", "warned"}

    show = "audit", "show", "--job", "frank", "--event", "release", "-o", "json"
    logs = {
        IN_CLUSTER: machine.run_at_hub(*show, "-n", TEAM, "--clients"),
        machine.name: machine.host.run("fedjob-site", *show).stdout,
    }
    for site, log in logs.items():
        entries = [json.loads(line) for line in log.splitlines()]
        assert len([each for each in failures[site] if f"Canary{machine.engine}" in each]) == 2
        assert failures[site] <= {each.get("message") for each in entries}
        assert {"Warning", "Farewell"} <= {each["purpose"] for each in entries}


IGNORES_SIGTERM = """
import signal, threading, time
def beat():
    while True:
        print("sign of life", time.time(), flush=True)
        time.sleep(0.05)
threading.Thread(target=beat, daemon=True).start()
signal.signal(signal.SIGTERM, signal.SIG_IGN)
"""


@pytest.mark.nightly
@pytest.mark.parametrize("machine", ["Podman"], indirect=True)
def test_the_audit_log_ends_a_denied_run_when_its_script_has_exited(consortium, machine):
    def list_ends():
        log = machine.host.run("fedjob-site", "audit", "show", "--job=slow", "--event=end", "-o", "json").stdout
        return [entry for entry in map(json.loads, log.splitlines()) if entry["chain"].startswith("operator")]

    machine.gate.let(0)
    with consortium.submit(describe_job("slow", IMAGE, IGNORES_SIGTERM + STEADY, {machine.name: DATA})) as job:
        machine.await_training(job, 0)
        machine.run("deny", job.name, "--reason=consent", "--yes")
        returned = time.time()
        [end] = until("the end", list_ends)
        *_, alive = re.findall(r"sign of life ([\d.]+)", machine.read_logs(job.name))
    assert float(alive) < min(returned, datetime.fromisoformat(end["time"]).timestamp())
