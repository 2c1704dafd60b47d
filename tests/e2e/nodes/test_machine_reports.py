"""What the hub learns from a site in its cluster and from a machine, and what a script learns of their databases."""

import json
import re
import subprocess
import time
from datetime import datetime
from pathlib import Path

import pytest
import yaml

from fedjob.api.v1alpha1.database import digest_query
from fedjob_operator import names
from harness.databases import PASSWORD, READER
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM, local_model
from harness.kubernetes.kube import until
from harness.machine import daemons, database_sites, host
from harness.machine.consortium import IMAGE, IN_CLUSTER, STEADY
from harness.machine.site import DATA, describe_job

pytestmark = pytest.mark.timeout(900)
CANARY = Path(host.__file__).with_name("canary.py").read_text()
ON_DATABASE = Path(host.__file__).with_name("database_train.py").read_text()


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


def read_hub_at_the_end(job):
    """Return the same with the hub's events, logs and files."""
    kubectl = job.cluster.plane.kubectl
    texts = [*read_hub(job), kubectl("get", "events,jobreports", "-A", "-o", "json")]
    for pod in (*job.cluster.admin.list(names.POD, SYSTEM), *job.pods(names.SERVER)):
        texts.append(kubectl("logs", "-n", pod["metadata"]["namespace"], pod["metadata"]["name"]))
    for path in job.run.parent.rglob("*"):
        texts += [path.name, path.read_text(errors="replace") if path.is_file() else ""]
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

    def is_complete():
        for raw in job.site_jobs():
            known, last = failures[raw["spec"]["site"]], raw.get("status", {}).get("lastTermination")
            if last and last not in known:
                known.add(last)
                texts.extend(read_hub(job))
        return job.condition("Complete")[0] == "True"

    with consortium.submit(document) as job:
        job.wait("to complete", is_complete, 240)
        texts += read_hub_at_the_end(job)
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


@pytest.fixture(scope="module")
def sites(machine):
    """The two sites, whose policies now offer only their databases. So the tests that use this come last."""
    with database_sites.offering(machine) as made:
        for database in made.databases.values():
            database.execute("CREATE TABLE patient (name TEXT)", "INSERT INTO patient VALUES ('CanaryPatient')")
        yield made


def insert_rows_and_kill(job, sites):
    machine = sites.machine
    job.wait("to hang", lambda: job.printed(IN_CLUSTER, "hanging now"), 240)
    job.wait("to hang", lambda: "hanging now" in machine.read_logs(job.name), 240)
    assert len(sites.list_snapshots()) == 2
    for database in sites.databases.values():
        database.execute("INSERT INTO patient VALUES ('Another')")
    if machine.engine == "Slurm":  # after a reboot, it would count the lost task as running
        daemons.preempt(machine.host)
    else:
        machine.reboot()
    job.delete_pod(names.CLIENT, IN_CLUSTER)


@pytest.mark.security
@pytest.mark.parametrize("is_killed", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_script_gets_one_snapshot_and_no_way_to_the_database(consortium, machine, sites, tmp_path, is_killed):
    for database in sites.databases.values():
        database.execute("DELETE FROM patient WHERE name = 'Another'")
    query = "SELECT name FROM patient ORDER BY name"
    document = describe_job("killed" if is_killed else "cohort", IMAGE, ON_DATABASE, {}, workflow={"rounds": 3})
    document["spec"]["sites"] = sites.describe_sites(query)
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(document))
    urls = [f"--data=omop-{site}={database.owner_url}" for site, database in sites.databases.items()]
    expected_model = local_model(tmp_path / "job.yaml", tmp_path, *urls)

    folders = {IN_CLUSTER: names.STATE_FOLDER, machine.name: "$FEDJOB_OUTPUT"}
    for site in document["spec"]["sites"]:
        database = sites.databases[site["name"]]
        site["args"] = [database.host, str(database.port), *([folders[site["name"]]] if is_killed else [])]
    with consortium.submit(document) as job:
        if is_killed:
            insert_rows_and_kill(job, sites)
        job.complete()
        assert job.model() == expected_model
        logs = {site: sites.read_logs(site, job.name, names.CLIENT) for site in folders}
        sites.await_deletion()

    for site, log in logs.items():
        assert "route: False" in log
        assert re.search(r"cohort.parquet b.PAR1", log)  # the script has read its files
        assert PASSWORD not in log
        [digest] = set(re.findall(r"snapshot: (\w+)", log))
        entries = sites.read_audit(site, job.name)
        assert {each["snapshot"] for each in entries if each["event"] == "start"} == {digest}
        taken = next(each for each in entries if each["event"] == "snapshot")
        assert (taken["query"], taken["snapshot"], taken["rows"]) == (digest_query(query), digest, 1)


@pytest.mark.security
def test_a_patients_value_in_a_databases_error_stays_at_the_site(consortium, sites):
    strict_cast = "CREATE FUNCTION to_integer(name TEXT) RETURNS INT RETURN name"  # MariaDB's CAST only warns
    sites.databases[sites.machine.name].execute(strict_cast, f"GRANT EXECUTE ON omop.* TO {READER}")
    leaks = {"postgresql": "CAST(name AS INTEGER)", "mariadb": "to_integer(name)"}
    for number, (site, database) in enumerate(sites.databases.items()):
        document = describe_job(f"leak-{number}", IMAGE, ON_DATABASE, {})
        query = f"SELECT {leaks[database.kind]} AS x FROM patient WHERE name <> 'Another'"
        document["spec"]["sites"] = [sites.describe_sites(query)[number]]
        with consortium.submit(document) as job:
            until("the job to fail", lambda job=job: job.condition("Failed")[0] == "True", 240)
            assert "the database rejects the query" in job.condition("Failed")[2]
            assert "CanaryPatient" not in "".join(read_hub_at_the_end(job))
            assert "CanaryPatient" in sites.read_logs(site, job.name, names.QUERY)
