"""`fedjob resume` and `fedjob submit --resume`: a failed job continues, and a stopped one gets other sites."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, Fedjob
from e2e.control_plane.operator.conftest import SYSTEM, TheJob, sites_of
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER

pytestmark = pytest.mark.timeout(CLI_SECONDS)


def training(job: TheJob, kubelet: Any) -> Any:
    """Let the server of the present attempt report a round; return its pod."""
    (server,) = kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    job.report()
    job.wait("Progressing", "True", "Training")
    return server


def fail(job: TheJob, kubelet: Any, reason: str, message: str) -> None:
    kubelet.end(training(job, kubelet), 1, json.dumps({"reason": reason, "message": message}))
    job.wait("Failed", "True", reason)


def edit(file: Path, **spec: Any) -> None:
    document = yaml.safe_load(file.read_text())
    file.write_text(yaml.safe_dump({**document, "spec": {**document["spec"], **spec}}))


def test_a_failed_job_continues_with_other_sites_and_stays_failed_the_next_time(
    shared_operator: Any, admin: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, job_file: Path, namespace: str, until: Any
) -> None:  # fmt: skip
    (a, b), c, job = sites_of(namespace), f"c-{namespace}"[:63].rstrip("-"), TheJob(admin, namespace, "digits")
    admin.create(names.FEDERATED_SITE, SYSTEM, c, spec={"approved": True, "allowedNamespaces": [namespace]})
    edit(job_file, ttlSecondsAfterFinished=3600, activeDeadlineSeconds=600)
    assert "deletes digits 1 h" in fedjob("submit", "job.yaml").stderr
    uid = job.raw["metadata"]["uid"]
    fail(job, kubelet, "DeadlineExceeded", "the job has run for 600 s (spec.activeDeadlineSeconds)")
    last = fedjob("status", "digits", "--wait", code=1).stderr
    for said in (f"fedjob resume digits -n {namespace}", "--checkpoint", "Z; it cannot be resumed after that"):
        assert said in last
    assert (
        "spec.activeDeadlineSeconds is 600 and the job has run for 600 s" in fedjob("resume", "digits", code=3).stderr
    )

    edit(job_file, sites=[{"name": a}, {"name": c}], activeDeadlineSeconds=6000)
    told = fedjob("submit", "job.yaml", "--resume").stdout
    for said in (f"spec.sites[{b}]: present -> none", f"spec.sites[{c}]: none -> present", "resumed at round 2 of 3"):
        assert said in told
    until("the next attempt", lambda: job.status["attempt"] == 2)
    assert {site["name"]: site["state"] for site in job.status["sites"]}[b] == "Removed"
    assert (job.raw["metadata"]["uid"], job.status["progress"]["completedRounds"]) == (uid, 1)

    fail(job, kubelet, "QuorumNotMet", "again")
    assert [site["name"] for site in job.status["sites"]] == [a, c]
    assert sorted(each["spec"]["site"] for each in admin.list(names.SITE_JOB, namespace)) == [a, c]
    assert (job.status["attempt"], job.raw["spec"]["resumeAfterAttempt"]) == (2, 1)


def test_resume_retries_a_failed_script_and_leaves_the_other_site_alone(
    shared_operator: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, submit: Any, until: Any
) -> None:
    job = submit(failurePolicy={"siteRestarts": 0, "onQuorumLost": "Wait"})
    training(job, kubelet)
    healthy, failing = kubelet.run(CLIENT, 2)
    kubelet.end(failing, 1)
    until("the back-off", lambda: "RestartBudgetExhausted" in [site.get("reason") for site in job.status["sites"]])
    assert "`fedjob resume JOB`" in " ".join(fedjob("status", "digits").stdout.split())

    site = failing["metadata"]["labels"][names.SITE_LABEL]
    assert f"digits retries its script at {site};" in fedjob("resume", "digits").stdout
    until("the retry to be free", lambda: [each["forgiven"] for each in job.status["sites"]].count(1) == 1)
    assert healthy["metadata"]["uid"] in [pod["metadata"]["uid"] for pod in kubelet.run(CLIENT, 2)]
    assert job.status["attempt"] == 1


@pytest.mark.nightly
def test_suspend_resume_and_submit_do_what_they_say_in_any_order(
    start_operator: Any, admin: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, job_file: Path, namespace: str, until: Any
) -> None:  # fmt: skip
    operator, (a, b), job = start_operator(), sites_of(namespace), TheJob(admin, namespace, "digits")
    assert "no job digits" in fedjob("submit", "job.yaml", "--resume", code=3).stderr
    fedjob("submit", "job.yaml")
    server = training(job, kubelet)
    edit(job_file, sites=[{"name": a}])
    assert "suspend it first" in fedjob("submit", "job.yaml", "--resume", code=3).stderr
    assert "fedjob suspend; fedjob submit --resume" in fedjob("submit", "job.yaml", code=3).stderr
    fedjob("suspend", "digits")
    job.wait("Admitted", "False", "Suspending")
    assert "wait until its state is Suspended" in fedjob("submit", "job.yaml", code=3).stderr
    kubelet.end(server, 75)
    assert "resumed at round 2 of 3" in fedjob("submit", "job.yaml", "--resume").stdout
    assert "unchanged" in fedjob("submit", "job.yaml").stdout
    assert (job.raw["spec"]["suspend"], job.status["quorum"]) == (False, 1)

    fail(job, kubelet, "QuorumNotMet", "first")
    assert "add --resume" in fedjob("submit", "job.yaml", code=3).stderr
    assert "nothing changed" in fedjob("submit", "job.yaml", "--resume").stdout
    fedjob("suspend", "digits")
    assert "digits stays suspended" in fedjob("submit", "job.yaml").stderr
    admin.patch(names.FEDERATED_JOB, namespace, "digits", {"spec": {"sites": [{"name": a}, {"name": b}]}})
    assert f"{b} would stay in the job" in fedjob("submit", "job.yaml", "--resume", code=3).stderr
    until("the pods to go", lambda: kubelet.bury() or not kubelet.live(SERVER))
    fedjob("resume", "digits")

    fail(job, kubelet, "QuorumNotMet", "second")
    operator.kill()
    job.edit(resumeAfterAttempt=job.status["attempt"])
    assert "has not ended" in fedjob("status", "digits", "--wait", "--timeout", "1s", code=4).stderr


@pytest.mark.nightly
def test_a_mended_script_gets_its_state_folder_from_another_operator(
    start_operator: Any, admin: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, job_file: Path, namespace: str, until: Any
) -> None:  # fmt: skip
    def folders(run: int) -> set[str]:
        pods = [
            each["spec"]["template"]["spec"]
            for each in admin.list(names.JOB, namespace, f"{names.ROLE_LABEL}={names.CLIENT},{names.RUN_LABEL}={run}")
        ]
        mounts = [mount for pod in pods for mount in pod["containers"][0]["volumeMounts"]]
        return {mount["subPath"] for mount in mounts if mount["mountPath"] == names.STATE_FOLDER}

    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"pods": {"stateClaim": "kept"}}})
    operator, job = start_operator(), TheJob(admin, namespace, "digits")
    fedjob("submit", "job.yaml")
    server = training(job, kubelet)
    until("the clients", lambda: len(folders(1)) == 2)
    first = folders(1)
    kubelet.end(server, 1, '{"reason": "QuorumNotMet", "message": ""}')
    job.wait("Failed", "True", "QuorumNotMet")
    operator.kill()
    start_operator()
    edit(job_file, sites=[{"name": name, "args": ["--mended"]} for name in sites_of(namespace)])
    assert "does not carry over" not in fedjob("submit", "job.yaml", "--resume").stderr
    training(job, kubelet)
    until("the next clients", lambda: kubelet.bury() or len(folders(2)) == 2)
    assert folders(2) == first
