"""`fedjob submit` with a series: it creates ordinary jobs, continues where it stopped, and mixes in no other series."""

import json

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_resume import fail
from e2e.control_plane.operator.conftest import TheJob
from fedjob_operator import names

pytestmark = pytest.mark.timeout(CLI_SECONDS)


def test_a_repeated_command_continues_a_series(start_operator, admin, kubelet, scientist, fedjob, job_file, namespace):
    def workflows():
        return {
            job["metadata"]["name"]: job["spec"]["workflow"]["type"]
            for job in admin.list(names.FEDERATED_JOB, namespace)
        }

    start_operator()
    fedjob("submit", "job.yaml", "--seeds", "1")  # as far as an interrupted command would have come
    first = TheJob(admin, namespace, "digits-seed-0")
    fail(first, kubelet, "DeadlineExceeded", "too slow")
    series = ("submit", "job.yaml", "--seeds", "2", "--baseline")

    changed = fedjob(*series, "--set", "trainer.env.LR=1", code=3)
    assert "differs in trainer.env.LR; nothing was submitted" in changed.stderr
    assert list(workflows()) == ["digits-seed-0"]

    assert "digits-seed-0 has failed" in fedjob(*series, code=1).stdout
    assert workflows() == {
        "digits-seed-0": "FedAvg",
        "digits-seed-0-alone": "Alone",
        "digits-seed-1": "FedAvg",
        "digits-seed-1-alone": "Alone",
    }

    baseline = TheJob(admin, namespace, "digits-seed-0-alone")
    baseline.wait("Failed", "True", "QuorumUnreachable")
    assert "workflow Alone" in json.dumps(baseline.raw["status"])  # the sites' policy does not list it

    resumed = fedjob("submit", "job.yaml", "--seeds", "2", "--resume", "-o", "json")
    assert "digits-seed-1 unchanged" in resumed.stderr
    assert [job["metadata"]["name"] for job in json.loads(resumed.stdout)["items"]] == [
        "digits-seed-0",
        "digits-seed-1",
    ]
    assert first.raw["status"]["attempt"] == 2
    assert "has no results" in fedjob("download", "digits-seed-1-alone", code=3).stderr
