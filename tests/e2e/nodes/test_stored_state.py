"""Makes the hub backup and the machine's home that a release adds to tests/compatibility/releases, in build/stored."""

import json

import pytest

from harness import releases, stored_state
from harness.kubernetes.cluster.job_fixture import HOSPITALS
from harness.kubernetes.kube import until
from harness.machine.consortium import IMAGE
from harness.machine.site import BUDGETED_DATA, SERVICE, describe_job

pytestmark = [pytest.mark.full, pytest.mark.timeout(1500)]
FOLDER = releases.ROOT / "build" / "stored"


@pytest.fixture(scope="module")
def site(consortium):
    FOLDER.mkdir(parents=True, exist_ok=True)
    with consortium.prepare(stored_state.MACHINE, "Podman", 7) as made:
        made.join()
        yield made


def test_a_backup_has_a_complete_job_a_running_one_and_a_machine(consortium, site, tmp_path):
    def describe(name, rounds):
        sites = dict.fromkeys(HOSPITALS[:2])
        return describe_job(name, consortium.images.runtime, stored_state.SCRIPT, sites, workflow={"rounds": rounds})

    complete = describe(stored_state.COMPLETE, stored_state.SAVED_ROUNDS)
    running = describe(stored_state.RUNNING, stored_state.ROUNDS)
    with consortium.submit(complete) as complete_job, consortium.submit(running) as running_job:
        complete_job.complete()
        running_job.round_reached(stored_state.SAVED_ROUNDS)
        summary = json.loads(site.run_at_hub("hub", "backup", str(tmp_path / "backup"), "-o", "json"))
    assert stored_state.MACHINE in summary["sites"]
    assert [job["name"] for job in summary["jobs"] if job["volumeBytes"]] == [complete_job.name, running_job.name]
    releases.write_archive(FOLDER / releases.HUB_BACKUP, tmp_path / "backup")


def test_a_home_has_an_audit_archive_a_charged_job_a_waiting_one_and_a_study(consortium, site, tmp_path):
    def run(*words):
        return site.host.run("fedjob-site", *words, code=None).stdout

    def describe(name, image=IMAGE, **spec):
        files = {"train.py": stored_state.SCRIPT, "first.py": "import numpy\nmodel = {'w': numpy.zeros(4, 'float32')}"}
        document = describe_job(
            name, image, stored_state.SCRIPT, {site.name: BUDGETED_DATA},
            trainer={"files": files}, model={"initial": {"object": "first:model"}},
            privacy={"differential": {"unit": "Site", "epsilon": 3, "clip": 1}}, **spec,
        )  # fmt: skip
        document["spec"]["sites"][0]["examples"] = 100
        return document

    site.archive_old_entries()
    pinned = consortium.images.pin("server")
    site.run("load", site.host.share(*consortium.images.archives_of("server")), pinned)
    with (
        consortium.submit(describe("charged")) as charged,
        consortium.submit(describe("waiting")) as waiting,
        consortium.submit(describe("fold", pinned, study={"title": "Folds", "scope": {"maxJobs": 2}})) as fold,
    ):
        for job in (charged, waiting, fold):
            job.wait("to wait for approval", lambda job=job: "NeedsApproval" in str(job.raw.get("status")))
        digest = json.loads(run("approvals", charged.name, "-o", "json"))["digest"]
        site.run("approve", charged.name, "--digest", digest)
        charged.complete()
        digest = json.loads(run("approvals", fold.name, "-o", "json"))["studyApproval"]["digest"]
        study = json.loads(run("approve", fold.name, "--digest", digest, "-o", "json"))["study"]
        fold.complete()
        until("the containers to go", lambda: not any(site.home.glob("pods/*")))
        site.host.kill(SERVICE)

    record = stored_state.read_record(run) | {"study": stored_state.read_study(run, study)}
    assert "ε 4.45/8" in record["budgets"]  # two Gaussian releases of ε 3, composed
    assert (record["study"]["usedJobs"], len(record["study"]["history"])) == (1, 2)
    (site.home / stored_state.RECORD).write_text(json.dumps(record, indent=1))
    releases.write_archive(FOLDER / releases.SITE_HOME, site.home)
    stored_state.check_home(FOLDER / releases.SITE_HOME, tmp_path)
