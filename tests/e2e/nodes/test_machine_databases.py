"""The OMOP example, with a site on PostgreSQL in the hub's cluster and one on MariaDB on a machine."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pandas as pd
import pytest
import yaml

from fedjob_operator import names
from harness.databases import EXAMPLE, WRITER, Database
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.cluster.volumes import held_by
from harness.kubernetes.kube import until
from harness.machine import daemons, database_sites
from harness.machine.consortium import IMAGE, IN_CLUSTER
from harness.machine.site import describe_job

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]
MACHINE = "hospital-d"
STEPS = "diabetes-table-one", "diabetes-mortality"
QUERY = (EXAMPLE / "cohort.sql").read_text()
SCRIPT = Path(daemons.__file__).with_name("database_train.py").read_text()
OWN_VOLUMES = {"pods": {"stateClaim": None}, "storage": {"stateSize": "1Gi", "recordsSize": "1Gi"}}


@pytest.fixture(scope="module")
def machine(consortium, images):
    with consortium.prepare(MACHINE, "Podman", 8) as site:
        site.join()
        site.run("load", site.host.share(*images.archives_of("runtime")), images.runtime)
        yield site


@pytest.fixture(scope="module")
def sites(machine):
    with database_sites.offering(machine) as made:
        for seed, database in enumerate(made.databases.values()):
            database.invent_patients(seed)
        yield made


@pytest.fixture
def study(sites, cluster, tmp_path, monkeypatch):
    """The example's jobs, in the working directory, for sites that approve by hand."""
    sites.configure("Manual", OWN_VOLUMES)
    monkeypatch.chdir(shutil.copytree(EXAMPLE, tmp_path / "study"))
    Path("job.yaml").write_text(Path("job.yaml").read_text().replace("north", IN_CLUSTER).replace("south", MACHINE))
    yield [Submitted(cluster, name) for name in STEPS]
    for name in reversed(STEPS):  # the pod of the second has mounted the claim of the first
        if cluster.admin.get(names.FEDERATED_JOB, TEAM, name):
            Submitted(cluster, name).delete()
    sites.await_deletion()


def run_on_exports(sites, folder):
    """Return the directory of a local run of the study on CSV files."""
    jobs = list(yaml.safe_load_all(Path("job.yaml").read_text()))
    for site in (site for job in jobs for site in job["spec"]["sites"]):
        del site["query"]
    Path("exported.yaml").write_text(yaml.safe_dump_all(jobs))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "exported.yaml", f"--runs={folder}"]
    for site, database in sites.databases.items():
        pd.read_sql(QUERY, database.owner_url).to_csv(folder / f"{site}.csv", index=False)
        command.append(f"--data=omop-{site}={folder}/{site}.csv")
    subprocess.run(command, check=True)
    return next(folder.glob("*-series-01"))


def list_deciders(machine):
    """Return the commands of both sites' administrators."""
    return machine.run, lambda *words: machine.run_at_hub(*words, "-n", TEAM)


def approve(machine):
    """Approve the study at both sites, once they show its query."""

    def count_requests():
        jobs = machine.hub.admin.list(names.SITE_JOB, TEAM)
        return sum("NeedsApproval" in json.dumps(each.get("status")) for each in jobs)

    until("both steps to ask at both sites", lambda: count_requests() == 4, 120)
    for decide in list_deciders(machine):
        assert "LEFT JOIN death d" in decide("approvals", STEPS[0])
        shown = json.loads(decide("approvals", STEPS[0], "-o", "json"))
        decide("approve", STEPS[0], "--digest", shown["studyApproval"]["digest"], "--timeout=60s")


def test_the_example_gives_the_results_of_exported_files(machine, sites, study, tmp_path):
    expected = run_on_exports(sites, tmp_path)
    machine.run_at_hub("submit", "job.yaml", "-n", TEAM)
    approve(machine)
    study[0].complete()
    for database in sites.databases.values():
        database.execute("DELETE FROM death WHERE person_id < 100")
    study[1].complete()
    sites.await_deletion()

    for job in study:
        machine.run_at_hub("download", job.name, "-n", TEAM)
        [found] = Path().glob(f"**/{job.name}*/tables.csv")
        pd.testing.assert_frame_equal(pd.read_csv(found), pd.read_csv(expected / f"{job.name}-01" / "tables.csv"))
    for site in sites.databases:
        entries = [entry for job in study for entry in sites.read_audit(site, job.name)]
        assert len({entry["snapshot"] for entry in entries if entry["event"] == "start"}) == 1
        assert [entry["reason"] for entry in entries if entry["event"] == "snapshot"] == ["Taken", "Deleted"]


def test_a_withdrawal_deletes_the_snapshot(machine, sites, study):
    Path("regress.py").write_text("import time\n\ntime.sleep(3600)\n")
    machine.run_at_hub("submit", "job.yaml", "-n", TEAM)
    approve(machine)
    study[0].complete()
    study[1].wait("to start", lambda: bool(study[1].pods(names.CLIENT)))
    assert len(sites.list_snapshots()) == 2

    for left, decide in zip((1, 0), list_deciders(machine), strict=True):
        decide("deny", re.findall(r"study-\w{12}", decide("approvals"))[-1], "--reason=consent", "--yes")
        until("the site's snapshot to go", lambda left=left: len(sites.list_snapshots()) == left, 120)


def describe_training(sites, name, query, **spec):
    document = describe_job(name, IMAGE, SCRIPT, {}, **spec)
    document["spec"]["sites"] = sites.describe_sites(query)
    return document


def test_an_author_rehearses_on_a_mock_of_the_published_tables(machine, sites, tmp_path):
    data = f"omop-{MACHINE}"
    schema = machine.host.run("fedjob", "data", "schema", sites.databases[MACHINE].url()).stdout
    sites.configure(pods=OWN_VOLUMES, catalog=[{"name": data, "description": "OMOP", "schema": schema}])
    until("the catalog", lambda: "OMOP" in machine.run_at_hub("data", "catalog", "-n", TEAM), 120)
    machine.run_at_hub("data", "mock", f"--from={MACHINE}/{data}", f"--into=sqlite:///{tmp_path}/mock.db", "-n", TEAM)
    mock = f"--data={data}=sqlite:///{machine.host.share(tmp_path / 'mock.db')}"

    for column, code, words in ("birth_year", 2, "no such column: birth_year"), ("year_of_birth", 0, "snapshot of"):
        document = describe_training(sites, "mocked", f"SELECT {column} FROM person")
        del document["spec"]["sites"][0]
        file = machine.host.write("mocked/job.yaml", yaml.safe_dump(document))
        assert words in machine.host.run("fedjob", "run", file, "--as-site", mock, code=code, seconds=300).stderr


def test_an_administrator_rehearses_a_query_only_with_an_account_that_cannot_write(consortium, machine, sites):
    sites.configure("Manual", OWN_VOLUMES)
    document = describe_training(sites, "rehearsed", QUERY)
    del document["spec"]["sites"][0]
    with consortium.submit(document) as job:
        job.wait("to wait for approval", lambda: "NeedsApproval" in str(job.raw.get("status")))
        assert "snapshot of" in machine.run("rehearse", job.name)
        assert not list(machine.home.rglob("*.parquet"))

        file = machine.host.write("assigned.yaml", yaml.safe_dump(*job.site_jobs()))
        data = f"--data=omop-{MACHINE}={sites.databases[MACHINE].url(WRITER)}"
        assert "FILE" in machine.host.run("fedjob", "run", file, "--as-site", data, code=2).stderr


def test_sqlite_gives_the_same_rows_at_both_sites(consortium, machine, sites):
    folder = machine.host.folder / "sqlite"
    folder.mkdir()
    Database("sqlite", folder).invent_patients(0)
    database = {"database": {"url": "sqlite:///omop.db"}}
    entries = {IN_CLUSTER: {"claim": "sqlite", **database}, MACHINE: {"path": str(folder), **database}}
    with held_by(machine.hub, TEAM, "sqlite", folder):
        sites.configure(pods=OWN_VOLUMES, entries=entries)
        with consortium.submit(describe_training(sites, "filed", QUERY)) as job:
            job.complete()
            starts = [
                entry for site in entries for entry in sites.read_audit(site, job.name) if entry["event"] == "start"
            ]
        sites.await_deletion()
    assert [entry["snapshot"] for entry in starts] == [starts[0]["snapshot"]] * 2


def test_a_database_that_is_down_is_a_wait_also_with_masks(consortium, sites):
    sites.configure(pods=OWN_VOLUMES)
    document = describe_training(sites, "patient", QUERY, privacy={"secureAggregation": "Masks"})
    document["spec"]["sites"].append({**document["spec"]["sites"][0], "name": "hospital-b"})

    def count_waiting():
        return sum("DatabaseUnavailable" in json.dumps(each.get("status")) for each in job.site_jobs())

    with contextlib.ExitStack() as running:
        with contextlib.ExitStack() as outage:
            for database in sites.databases.values():
                database.stop()
                outage.callback(database.start)
            job = running.enter_context(consortium.submit(document))
            job.wait("to wait for the databases", lambda: count_waiting() == 3, 180)
        job.complete()
        assert job.restarts(names.CLIENT) == 0


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ("DELETE FROM person", "must be one SELECT"),
        ("SELECT 1 AS one; DELETE FROM person", "must be one SELECT"),
        ("SELECT SUM(a.person_id * d.person_id) AS n FROM person a, person b, person c, person d", "time limit"),
        ("SELECT a.person_id FROM person a, person b", "maxRows"),
    ],
    ids=["write", "two", "endless", "large"],
)
def test_a_bad_query_fails_the_job_at_each_site(consortium, sites, query, words):
    sites.configure(pods=OWN_VOLUMES, timeoutSeconds=5, maxRows=2000)
    for number, database in enumerate(sites.databases.values()):
        document = describe_training(sites, f"bad-{number}", query)
        del document["spec"]["sites"][1 - number]
        with consortium.submit(document) as job:
            until("the job to fail", lambda job=job: job.condition("Failed")[0] == "True", 240)
            assert words in job.condition("Failed")[2]
        assert database.execute("SELECT COUNT(*) FROM person") == [(1000,)]
