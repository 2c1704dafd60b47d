"""One approval for a series, with the real operator and the approver's Role of the site's chart."""

# ruff: noqa: F811
import json
import re
from datetime import UTC, datetime, timedelta

import pytest
import requests
import yaml

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_approvals import PATIENT, printed_command, site  # noqa: F401 - a fixture
from e2e.control_plane.operator.conftest import sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, accepted, decide
from e2e.control_plane.operator.test_budgets import DATA, POLICY
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import fake_kubelet
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import until
from harness.registry import registry

pytestmark = pytest.mark.timeout(CLI_SECONDS)
IMAGE = "example/runtime:1"
PINNED = f"{IMAGE}@sha256:{'a' * 64}"


def submit_fold(site, name, fold="0", script="print()", **scope):
    scope = {"maxJobs": 3, "vary": [{"field": "trainer.env.FOLD", "min": 0, "max": 4}], "pinnedImage": PINNED, **scope}
    trainer = {"image": IMAGE, "files": {"train.py": script}, "env": [{"name": "FOLD", "value": fold}]}
    site.submit(name, study={"title": "Folds", "scope": scope}, trainer=trainer)
    return site.reason(name)


def approve_study(site, job):
    command = printed_command(site.run("approvals", job).stdout, "approve the study")
    return json.loads(site.run(*command, PATIENT, "-o", "json", where=False).stdout)["study"]


@pytest.mark.security
def test_one_approval_covers_the_declared_jobs_until_it_is_withdrawn(site, start_operator):
    decide(site.admin, site.namespace, rules=[MANUAL | {"anyEnv": True}])
    operator = start_operator()
    submit_fold(site, "first")
    submit_fold(site, "second", "1")
    [entry] = site.run("approvals").stdout.splitlines()[1:]
    assert "NeedsApproval (study, 2 jobs)" in entry
    shown = site.ask("approve", "first", answer="y")
    assert "trainer.env.FOLD: any number from 0 to 4" in shown
    study = re.search(r"approved (study-\w+) for up to 3 jobs", shown)[1]
    site.kubelet.run(SERVER, 2)
    assert [pod["spec"]["containers"][0]["image"] for pod in site.kubelet.run(CLIENT, 2)] == [PINNED] * 2

    assert submit_fold(site, "outside", "5") == "NeedsApproval"
    assert submit_fold(site, "edited", "3", script="print(1)") == "NeedsApproval"
    changes = site.view("edited")["precedent"]["changes"]
    assert (changes["settings"], changes["program"]) == ([], ["files"])
    assert submit_fold(site, "third", "2") == "Accepted"
    site.admin.delete(names.FEDERATED_JOB, site.namespace, "third")
    operator.stop()
    start_operator()
    assert submit_fold(site, "fourth", "3") == "NeedsApproval"
    assert "is used up" in accepted(site.site_job("fourth"))["message"]

    def list_ended():
        entries = map(json.loads, site.run("audit", "show", "-o", "json", token=ADMIN).stdout.splitlines())
        return {each["job"] for each in entries if each["event"] == "end"} - {"third"}

    withdrawal = "deny", study, "--reason=no consent", "--yes"
    for pod in site.kubelet.pods(CLIENT):
        fake_kubelet.bind(site.admin, pod, "node")  # a deleted pod then stays until it is buried
    site.run(*withdrawal, "--timeout=1s", code=4)
    until("the verdicts", lambda: {site.reason("first"), site.reason("second")} == {"NeedsApproval"})
    assert "is still stopping" in site.run(*withdrawal, "--timeout=1s", code=4).stderr
    until("the pods to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))
    assert "has applied the withdrawal" in site.run(*withdrawal, PATIENT).stderr
    assert "(withdrawn study, " in site.run("approvals").stdout
    until("the log to have their ends", lambda: list_ended() == {"first", "second"})
    last, _ = json.loads(site.run("approvals", "--history", "first", "-o", "json").stdout)["records"]
    assert (last["decision"], last["by"], last["reason"]) == ("Withdrawn", "limited", "no consent")
    assert "withdrawn by limited; reason: no consent" in accepted(site.site_job("first"))["message"]
    entries = map(json.loads, site.run("audit", "show", "-o", "json", token=ADMIN).stdout.splitlines())
    of_study = [(each.get("job", each["reason"]), each["approver"]) for each in entries if each.get("study") == study]
    assert sorted(of_study) == [(each, "limited") for each in ("Approved", "Withdrawn", "first", "second", "third")]


@pytest.mark.security
def test_a_withdrawal_reaches_jobs_with_their_own_approval(site, shared_operator):
    def approve_alone(name, *options):
        site.run("approve", name, "--digest", site.view(name)["digest"], PATIENT, *options)

    decide(site.admin, site.namespace, rules=[MANUAL | {"anyEnv": True}])
    submit_fold(site, "paused")
    site.submit("other", study={"title": "Folds"}, trainer={"image": IMAGE, "files": {"train.py": "print(2)"}})
    assert site.reason("other") == "NeedsApproval"
    approve_alone("other")
    study = approve_study(site, "paused")
    assert f"fedjob deny {study}" in site.run("deny", "paused", "--reason=a pause", "--yes", PATIENT).stderr
    approve_alone("paused", "--lift-denial")
    assert site.view("paused")["code"]["image"] == PINNED

    withdrawal = "deny", study, "--reason=no consent", "--yes", PATIENT
    site.run(*withdrawal)
    assert [site.reason(name) for name in ("paused", "other")] == ["NeedsApproval"] * 2
    assert "withdrawn by limited; reason: no consent" in site.view("other")["earlier"]

    def read_at_hub():
        [entry] = site.admin.get(names.FEDERATED_JOB, site.namespace, "other")["status"]["sites"]
        return entry.get("withdrawn"), entry["message"]

    until(
        "the hub", lambda: read_at_hub() == (True, "the study's approval was withdrawn by limited; reason: no consent")
    )

    assert "--lift-denial" in site.run("approve", "other", "--digest", site.view("other")["digest"], code=3).stderr
    approve_alone("other", "--lift-denial")
    assert [site.reason(name) for name in ("paused", "other")] == ["NeedsApproval", "Accepted"]
    assert "denied the jobs that were approved since" in site.run(*withdrawal).stdout
    assert [site.reason(name) for name in ("paused", "other")] == ["NeedsApproval", "Denied"]


@pytest.mark.security
def test_a_job_that_runs_its_tag_restarts_with_the_image_that_its_study_pins(site, shared_operator):
    def list_images():
        site.kubelet.bury()
        jobs = site.admin.list(names.JOB, site.namespace, f"{names.JOB_LABEL}=pilot,{names.ROLE_LABEL}={CLIENT}")
        return [job["spec"]["template"]["spec"]["containers"][0]["image"] for job in jobs]

    decide(site.admin, site.namespace, rules=[MANUAL | {"anyEnv": True}])
    submit_fold(site, "pilot")
    site.run("approve", "pilot", "--digest", site.view("pilot")["digest"], PATIENT)
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    assert list_images() == [IMAGE]
    submit_fold(site, "second", "1")
    approve_study(site, "second")
    until("the pinned image", lambda: list_images() == [PINNED])


@pytest.mark.nightly
def test_a_study_expires_and_can_be_denied(site, shared_operator):
    decide(site.admin, site.namespace, rules=[MANUAL | {"anyEnv": True}])
    end = (datetime.now(UTC) + timedelta(seconds=60)).isoformat(timespec="seconds")
    submit_fold(site, "short", validUntil=end)
    approve_study(site, "short")
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)

    for name in ("a", "b", "c"):
        submit_fold(site, name)
    site.run("approve", "c", "--digest", site.view("c")["digest"], PATIENT)
    site.ask("deny", "a", "--reason=no", answer="y")
    until("the verdicts", lambda: list(map(site.reason, "abc")) == ["Denied", "Denied", "Accepted"])
    until("the expiry", lambda: "expired on" in accepted(site.site_job("short"))["message"], 90)
    until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))


@pytest.mark.nightly
def test_without_the_operator_a_withdrawal_stops_the_jobs_or_says_how_to(site, start_operator):
    decide(site.admin, site.namespace, rules=[MANUAL | {"anyEnv": True}])
    operator = start_operator()
    submit_fold(site, "first")
    withdrawal = "deny", approve_study(site, "first"), "--reason=no", "--yes", "--timeout=1s"
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    operator.stop()
    assert "may still run" in site.run(*withdrawal, code=4).stderr
    site.run(*withdrawal, code=4, token=ADMIN)
    until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))

    operator = start_operator()
    submit_fold(site, "later", "1")
    site.run("approve", "later", "--digest", site.view("later")["digest"], "--lift-denial", PATIENT)
    operator.stop()
    assert "may still run" in site.run(*withdrawal, code=4).stderr


@pytest.mark.nightly
def test_a_budget_refuses_the_job_of_an_approved_study_that_exceeds_it(site, shared_operator):
    decide(site.admin, site.namespace, **POLICY | {"rules": [MANUAL], "data": DATA})
    limit = POLICY["budgets"][0]["epsilon"]
    spec = {
        "study": {"title": "Noise", "scope": {"maxJobs": 2}},
        "trainer": {"files": {"train.py": "print()"}},
        "privacy": {"differential": {"unit": "Site", "epsilon": 0.9 * limit, "clip": 1}},
        "model": {"initial": {"object": "train:make"}},
    }
    site.submit("tag", "ct", **spec)
    view = site.view("tag")
    assert "no digest" in view["whySingle"]
    spec["study"]["scope"]["pinnedImage"] = PINNED.replace(IMAGE, view["code"]["image"])
    site.submit("first", "ct", **spec)
    assert site.view("first")["studyApproval"]["epsilon"] == pytest.approx(1.8 * limit)
    approve_study(site, "first")
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    site.submit("second", "ct", **spec)
    assert site.reason("second") == "Refused"


def push(host, note):
    """Point the tag train:1 at an index without images, and return its digest."""
    kind = "application/vnd.oci.image.index.v1+json"
    index = {"schemaVersion": 2, "mediaType": kind, "manifests": [], "annotations": {"note": note}}
    reply = requests.put(f"http://{host}/v2/train/manifests/1", json=index, headers={"Content-Type": kind}, timeout=30)
    return reply.headers["Docker-Content-Digest"]


@pytest.mark.nightly
def test_submit_declares_a_series_and_a_moved_tag_needs_a_new_approval(site, shared_operator, job_file, tmp_path):
    def submit(*options):
        return site.run("submit", str(job_file), *options, token=ADMIN).stderr

    with registry(tmp_path / "registry") as host:
        rule = MANUAL | {"images": [{"repository": f"{host}/train"}], "workflows": ["FedAvg", "Alone"]}
        decide(site.admin, site.namespace, rules=[rule])
        document = yaml.safe_load(job_file.read_text())
        document["spec"]["sites"] = [{"name": sites_of(site.namespace)[0]}]
        document["spec"]["trainer"]["image"] = f"{host}/train:1"
        job_file.write_text(yaml.safe_dump(document))
        assert "HTTP 404" in submit("--seeds=2", "--set=metadata.name=absent")

        digest = push(host, "reviewed")
        assert "1 approval for 4 jobs" in submit("--seeds=2", "--baseline")
        series = [f"digits-seed-{seed}{end}" for seed in "01" for end in ("", "-alone")]
        until("the verdicts", lambda: all(map(site.reason, series)))
        approve_study(site, series[0])
        assert "1 approval for 2 jobs" in submit("--seeds=3", "--baseline")
        until("the first four", lambda: set(map(site.reason, series)) == {"Accepted"})
        assert until("the added job", lambda: site.reason("digits-seed-2")) == "NeedsApproval"

        narrow = "--set=study={title: Short, scope: {maxJobs: 2, vary: [{field: workflow.rounds, min: 1, max: 2}]}}"
        assert "digits has a workflow.rounds outside spec.study.scope" in submit(narrow)
        declared = "--set=study={title: Open, scope: {maxJobs: 9}}"
        submit(declared, "--set=metadata.name=before")
        until("a verdict", lambda: site.reason("before"))
        approve_study(site, "before")
        submit(declared, "--set=metadata.name=same")
        moved = push(host, "moved")
        submit(declared, "--set=metadata.name=after")
    assert until("a verdict", lambda: site.reason("same")) == "Accepted"
    assert until("a verdict", lambda: site.reason("after")) == "NeedsApproval"
    [change] = site.view("after")["precedent"]["changes"]["settings"]
    assert (change["before"], change["after"]) == (f"{host}/train:1@{digest}", f"{host}/train:1@{moved}")
