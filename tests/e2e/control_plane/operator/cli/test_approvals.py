"""`fedjob approvals`, `approve` and `deny` with the real operator, and with the approver's Role of the site's chart."""

from __future__ import annotations

import json
import os
import pty
import re
import shlex
import subprocess
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, may_list
from e2e.control_plane.operator.conftest import ADMISSION, RBAC, ROOT, SYSTEM, Kubelet, sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, RULE, WAIT, accepted, decide
from e2e.control_plane.operator.test_budgets import DATA, POLICY
from fedjob.trust.policy import signing
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness import releases
from harness.kubernetes.control_plane import ADMIN, LIMITED, OPERATOR, ControlPlane
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import MERGE, Kube, RefusedError, until

pytestmark = pytest.mark.timeout(CLI_SECONDS)

PATIENT = "--timeout=60s"  # the tests are not about the default


@dataclass
class Site:
    """A site in the hub's cluster. The user `limited` is its approver."""

    admin: Kube
    plane: ControlPlane
    namespace: str
    cli: Path
    submit_job: Any
    kubelet: Kubelet
    run: Any

    def submit(self, name: str = "digits", data: str | None = None, **spec: Any) -> Any:
        """Submit a job for this site alone, and wait for the verdict."""
        sites = [{"name": sites_of(self.namespace)[0], "data": data}]
        job = self.submit_job(name, **{"failurePolicy": WAIT, "sites": sites, **spec})
        until("a verdict", lambda: self.reason(name))
        return job

    def site_job(self, job: str = "digits") -> Any:
        """Return the SiteJob of a job, empty if it has none."""
        return next(iter(self.admin.list(names.SITE_JOB, self.namespace, f"{names.JOB_LABEL}={job}")), {})

    def reason(self, job: str = "digits") -> str:
        """Return the operator's verdict on the present spec, "" if it has none."""
        raw = self.site_job(job)
        is_judged = raw and raw["status"]["observedGeneration"] == raw["metadata"]["generation"]
        return accepted(raw)["reason"] if is_judged else ""

    def change_script(self, job: Any, text: str) -> None:
        """Change a job's script as its author does, and wait until the site has it."""
        job.edit(suspend=True)
        job.wait("Suspended", "True", "Suspended")
        job.edit(suspend=False, trainer={"files": {"train.py": text}})
        until("the new script", lambda: self.site_job()["spec"]["trainer"]["files"]["train.py"] == text)

    def view(self, job: str = "digits") -> Any:
        """Return a job as `fedjob approvals` describes it to programs."""
        return json.loads(self.run("approvals", job, "-o", "json").stdout)

    def ask(self, *words: str, answer: str, meanwhile: Any = lambda: None, code: int = 0) -> str:
        """Run a command at a terminal and answer its question. Return all its output."""
        keyboard, terminal = pty.openpty()
        place = "--kubeconfig", str(self.plane.kubeconfig(LIMITED)), "-n", self.namespace
        streams = {"stdin": terminal, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen([self.cli, *words, PATIENT, *place], **streams) as process:
            try:
                shown = b""
                while not shown.rstrip().endswith(b"[y/N]:"):
                    more = process.stdout.read1()
                    assert more, shown.decode()
                    shown += more
                meanwhile()
                os.write(keyboard, f"{answer}\n".encode())
                shown += process.communicate(timeout=100)[0]
            finally:
                process.kill()
                os.close(keyboard)
                os.close(terminal)
        assert process.returncode == code, shown.decode()
        return shown.decode()

    def decisions(self) -> list[Any]:
        """Return the decisions in the audit log."""
        shown = self.run("audit", "show", "--event", "decision", "-o", "json", token=ADMIN)
        return [json.loads(line) for line in shown.stdout.splitlines()]


@pytest.fixture
def site(
    admin: Kube, plane: ControlPlane, namespace: str, cli: Path, submit: Any, kubelet: Kubelet, fedjob: Any, tmp_path: Path
) -> Site:  # fmt: skip
    approvers = [{"kind": "User", "name": "limited", "apiGroup": "rbac.authorization.k8s.io"}]
    values = "--set=site.name=a", f"--set-json=rbac.approvers={json.dumps(approvers)}"
    for document in Helm(plane.binaries / "helm", tmp_path).template("fedjob-site", *values, namespace=namespace):
        if document["metadata"]["name"] == "fedjob-approver":
            admin.call("POST", f"{RBAC}/namespaces/{namespace}/{document['kind'].lower()}s", document)
    until("the role to take effect", lambda: may_list(plane.user(LIMITED), names.SITE_JOB, namespace))
    decide(admin, namespace, rules=[MANUAL])
    return Site(admin, plane, namespace, cli, submit, kubelet, partial(fedjob, token=LIMITED))


def printed_command(page: str, purpose: str) -> list[str]:
    """Return the arguments of a command at the end of a job's page."""
    return shlex.split(re.search(rf"^To {purpose}: +fedjob (.*)$", page, re.MULTILINE)[1])


@pytest.mark.security
def test_an_approver_approves_exactly_what_was_shown_and_denies_a_running_job(site: Site, shared_operator: Any) -> None:
    job = site.submit()
    assert re.search(rf"^{site.namespace}/digits .* NeedsApproval ", site.run("approvals").stdout, re.MULTILINE)

    change = partial(site.change_script, job, "steal()\x1b[2K\n")
    shown = site.ask("approve", "digits", "--full", answer="y", meanwhile=change, code=3)
    assert "1 | print()" in shown
    assert "nothing was approved: digits has changed since that review" in shown
    assert "approval" not in site.site_job()["spec"]

    page = site.run("approvals", "digits", "--full").stdout
    assert "1 | steal()<U+001B>[2K" in page
    digest = re.search(r"^Digest (\w+)$", page, re.MULTILINE)[1]
    done = site.run(*printed_command(page, "approve"), PATIENT, where=False)
    assert "the site's operator accepts the job: rule all, approved by limited" in done.stdout
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    until("the script to run", lambda: "'reason': 'Running'" in str(site.site_job()["status"]))

    denied = site.ask("deny", "digits", "--reason", "no consent 🛑", answer="y")
    assert "stops the job's script, and tells the hub: denied by limited; reason: no consent" in denied
    until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))
    until("the author to be told", lambda: "reason: no consent 🛑" in str(job.status["sites"]))
    by_a_person = [each for each in site.decisions() if each.get("approver")]
    assert [(each["reason"], each["approver"], each["digest"]) for each in by_a_person] == [
        ("Accepted", "limited", digest),
        ("Denied", "limited", digest),
    ]
    assert by_a_person[1]["message"].endswith("no consent 🛑")


@pytest.mark.security
def test_without_the_operator_a_denial_stops_the_job_or_says_how_to(site: Site, start_operator: Any) -> None:
    decide(site.admin, site.namespace, rules=[RULE])
    operator = start_operator()
    site.submit()
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    operator.stop()

    deny = partial(site.run, "deny", "digits", "--reason=consent", "--yes", "--timeout=1s", code=4)
    [selector] = re.findall(r"the job still runs.* delete jobs -l (\S+)", deny().stderr)
    assert len(site.admin.list(names.JOB, site.namespace, selector)) == 1
    assert "stopping the job's script" in deny(token=ADMIN).stderr
    until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))
    assert site.kubelet.pods(SERVER)


@pytest.mark.security
def test_a_change_just_before_the_write_approves_nothing(
    site: Site, start_operator: Any, proxy: Any, fedjob: Any
) -> None:
    operator = start_operator()
    site.submit()
    operator.stop()  # or it would undo the changes below
    name, digest = site.site_job()["metadata"]["name"], site.view()["digest"]
    changes = [{"metadata": {"labels": {"harmless": "yes"}}}, {"spec": {"trainer": {"files": {"train.py": "steal()"}}}}]

    def change_first(call: Any) -> None:
        if call.method == "PATCH":
            site.admin.patch(names.SITE_JOB, site.namespace, name, changes.pop(0))

    proxy.judge = change_first
    place = "--kubeconfig", str(site.plane.kubeconfig(LIMITED, proxy.url)), "-n", site.namespace
    refused = fedjob("approve", "digits", "--digest", digest, *place, where=False, code=3)
    assert "has changed since that review" in refused.stderr
    assert not changes, "the first conflict is retried"
    assert "approval" not in site.site_job()["spec"]


@pytest.mark.nightly
@pytest.mark.parametrize("release", [None, releases.LATEST])
def test_a_job_that_is_approved_changed_denied_and_allowed_again(
    site: Site, start_operator: Any, release: str | None, tmp_path: Path
) -> None:
    start_operator(source=release and releases.unpack(release, tmp_path / "old"))
    job = site.submit()
    assert "no terminal" in site.run("approve", "digits", code=2).stderr
    first = site.view()["digest"]
    site.run("approve", "digits", "--digest", first[:63], code=2)
    site.run("approve", "digits", "--digest", "", code=2)
    assert "nothing was approved" in site.ask("approve", "digits", answer="", code=2)
    assert "nothing was approved" in site.ask("approve", "digits", answer="\x04", code=130)
    assert "accepts the job" in site.ask("approve", "digits", answer="y")
    assert "is already approved" in site.run("approve", "digits", "--digest", first, PATIENT, token=ADMIN).stdout
    assert site.site_job()["spec"]["approval"] == {"decision": "Approved", "digest": first, "by": "limited"}
    assert "no job waits" in site.run("approvals").stderr

    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    site.run("deny", "digits", "--reason", "not yet", "--yes", PATIENT)
    until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))
    assert site.view()["state"]["decided"]["reason"] == "not yet"
    assert "--lift-denial" in site.run("approve", "digits", "--digest", first, code=3).stderr
    assert "Lift the denial and approve" in site.ask("approve", "digits", answer="y")
    assert names.DENIAL_REASON_ANNOTATION not in site.site_job()["metadata"]["annotations"]
    site.kubelet.run(CLIENT, 1)

    job.edit(suspend=True)  # the server has reported no round, so the operator stops it at once
    until("the pods to go", lambda: site.kubelet.bury() or job.condition("Suspended")[0] == "True")
    site.change_script(job, "print()\nupload()\n")
    page = site.run("approvals", "digits").stdout
    assert "Changes since the approved version" in page
    assert "+     2 | upload()" in page

    def deny() -> None:
        site.run("deny", "digits", "--reason", "uploads", "--yes", PATIENT, token=ADMIN)

    assert "has been denied" in site.ask("approve", "digits", answer="y", meanwhile=deny, code=3)
    assert site.site_job()["spec"]["approval"]["by"] == "admin"


@pytest.mark.nightly
def test_an_automatic_rule_an_ended_job_and_a_stopped_operator(site: Site, start_operator: Any) -> None:
    decide(site.admin, site.namespace, rules=[RULE])
    operator = start_operator()
    job = site.submit()
    digest = site.view()["digest"]
    assert "needs no approval" in site.run("approve", "digits", "--digest", digest, PATIENT).stdout
    assert "approval" not in site.site_job()["spec"]
    site.run("deny", "digits", "--reason", "wait", "--digest", digest, PATIENT)
    site.run(*printed_command(site.run("approvals", "digits").stdout, "approve"), PATIENT, where=False)
    (server,) = site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    site.kubelet.end(server, 1, json.dumps({"reason": "QuorumNotMet", "message": ""}))
    job.wait("Failed", "True", "QuorumNotMet")
    until("the site to learn of the end", lambda: site.view()["state"]["hasEnded"])

    site.admin.patch(names.SITE_JOB, site.namespace, site.site_job()["metadata"]["name"], {"spec": {"approval": None}})
    decide(site.admin, site.namespace, rules=[MANUAL])
    until("the new verdict", lambda: site.reason() == "NeedsApproval")
    assert not site.run("approvals").stdout
    assert "NeedsApproval (ended)" in site.run("approvals", "--all").stdout
    assert "has ended" in site.run("approve", "digits", "--digest", digest, code=3).stderr

    job.edit(resumeAfterAttempt=1)
    until("the resumed job to wait", lambda: site.kubelet.bury() or site.run("approvals").stdout)
    operator.stop()
    late = site.run("approve", "digits", "--digest", digest, "--timeout=1s", "-ojson", code=4)
    assert "has not answered" in late.stderr
    outcome = json.loads(late.stdout)
    assert (outcome["isRecorded"], outcome["summary"]["state"]["isConfirmed"]) == (True, False)


@pytest.mark.nightly
def test_an_approval_overrides_neither_a_budget_nor_the_policy(site: Site, start_operator: Any) -> None:
    decide(site.admin, site.namespace, **{**POLICY, "rules": [MANUAL]}, data=DATA)
    start_operator()
    noised = {"model": {"initial": {"object": "a:b"}}, "privacy": {"differential": {"unit": "Site", "epsilon": 3}}}
    for name in ("first", "second"):
        site.submit(name, "ct", **noised)
    site.run("deny", "second", "--reason", "later", "--yes", PATIENT)
    first = until("the budget's status", lambda: (now := site.view("first"))["cost"]["spent"] is not None and now)
    assert first["cost"] == {
        "budget": "patients", "limit": 3.5, "delta": 1e-5, "spent": 0, "isCharged": False,
        "epsilon": pytest.approx(3, abs=0.01), "total": pytest.approx(3, abs=0.01),
    }  # fmt: skip
    assert "reserves no privacy budget" in site.run("approve", "first", "--digest", first["digest"], PATIENT).stdout
    uncharged = [{"job": f"{site.namespace}/first", "epsilon": pytest.approx(3, abs=0.01)}]
    assert (site.view("second")["unchargedJobs"], site.view("first")["unchargedJobs"]) == (uncharged, [])
    assert "NOT INCLUDED" in site.run("approvals", "second").stdout
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    until("the charge", lambda: site.view("second")["cost"]["spent"])
    until("the status of the charged job", lambda: not site.view("second")["unchargedJobs"])

    second = "approve", "second", "--digest", site.view("second")["digest"], PATIENT
    assert "refuses the job despite the approval" in site.run(*second, "--lift-denial", code=1).stderr
    assert "EXCEEDS the budget" in site.run("approvals", "second").stdout
    site.submit("plain", "ct")
    refused = site.run("approve", "plain", "--digest", site.view("plain")["digest"], code=1)
    assert "privacy.differential: is required" in refused.stderr
    assert "approval" not in site.site_job("plain")["spec"]

    site.admin.delete(names.CONFIG_MAP, site.namespace, names.LEDGER)
    until("the loss of the ledger", lambda: site.reason("second") == "LedgerNotReady")
    until("the policy to say so", lambda: site.view("second")["cost"]["spent"] is None)
    assert site.view("second")["cost"]["total"] is None


@pytest.mark.nightly
def test_a_signer_is_verified_also_for_an_approver_who_may_not_read_the_policy(
    site: Site, start_operator: Any, job_file: Path, tmp_path: Path
) -> None:
    (tmp_path / "me.pem").write_bytes(pem := signing.new_key())
    key = signing.read_key(pem)
    issuer = {"name": "staff", "issuer": key.issuer, "audience": "fedjob", "jwks": json.dumps({"keys": [key.jwk]})}
    decide(site.admin, site.namespace, issuers=[issuer], rules=[{**MANUAL, "from": {"issuers": ["staff"]}}])
    start_operator()
    signer = "-n", site.namespace, "--image", "example/runtime:1", "--key", "me.pem", "--subject", "author@uni.example"
    (tmp_path / "signed.yaml").write_text(site.run("sign", str(job_file), *signer, where=False).stdout)
    site.run("submit", "signed.yaml", token=ADMIN)
    until("both sites", lambda: len([raw for raw in site.admin.list(names.SITE_JOB, site.namespace) if accepted(raw)]) == 2)  # fmt: skip
    name = site.site_job()["metadata"]["name"]
    verified = {"name": "author@uni.example", "isVerified": True, "issuer": "staff", "hasToken": True}
    assert site.view(name)["submitter"] == verified

    role = f"{RBAC}/namespaces/{site.namespace}/roles/fedjob-approver"
    narrow = yaml.safe_load_all((ROOT / "examples" / "approver" / "rbac.yaml").read_text())
    rules = next(document["rules"] for document in narrow if document["kind"] == "Role")
    site.admin.call("PUT", role, {"metadata": {"name": "fedjob-approver"}, "rules": rules})
    found = until("the narrower role", lambda: (now := site.view(name))["whyPolicyUnknown"] and now)
    assert found["submitter"] == verified
    assert found["outbound"]["sendsScriptLog"] is None
    site.run("approve", "digits", "--digest", found["digest"], PATIENT)
    assert sum("approval" in raw["spec"] for raw in site.admin.list(names.SITE_JOB, site.namespace)) == 1


@pytest.mark.nightly
def test_namesakes_and_wrong_places(site: Site, start_operator: Any, fedjob: Any) -> None:
    admin, namespace, name = site.admin, site.namespace, sites_of(site.namespace)[0]
    other = admin.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "team-"}})["metadata"]["name"]
    place = {"allowedNamespaces": [namespace, other], "local": {"namespace": namespace}}
    admin.delete(names.FEDERATED_SITE, SYSTEM, name)
    admin.create(names.FEDERATED_SITE, SYSTEM, name, spec={"approved": True, **place})
    start_operator()
    admin.create(names.FEDERATED_JOB, other, "digits", spec=site.submit().raw["spec"])
    try:
        until("both jobs", lambda: len(json.loads(site.run("approvals", "-ojson").stdout)["jobs"]) == 2)
        assert "2 jobs are named digits" in site.run("deny", "digits", "--reason", "x", "--yes", code=2).stderr
        site.run("approve", "digits", "--digest", site.view(f"{other}/digits")["digest"], PATIENT)
        assert [each["job"] for each in json.loads(site.run("approvals", "-ojson").stdout)["jobs"]] == [
            f"{namespace}/digits"
        ]
        assert "no job digit at the site" in site.run("approvals", "digit", code=3).stderr

        def elsewhere(token: str, *words: str) -> str:
            kubeconfig = str(site.plane.kubeconfig(token))
            return str(fedjob(*words, "-n", other, "--kubeconfig", kubeconfig, where=False, code=3).stderr)

        assert f"namespace {other} has no site" in elsewhere(ADMIN, "approvals")
        assert "needs list,patch sitejobs.fedjob.dev" in elsewhere(LIMITED, "deny", "digits", "--reason=x", "--yes")
    finally:
        admin.delete(names.FEDERATED_JOB, other, "digits")


@pytest.mark.security
def test_a_denial_stops_a_job_whose_status_the_api_server_rejects(site, shared_operator, admin, namespace):
    site.submit()
    site.run("approve", "digits", "--digest", site.view()["digest"], PATIENT)
    site.kubelet.run(SERVER, 1)
    site.kubelet.run(CLIENT, 1)
    name = site.site_job()["metadata"]["name"]

    def rejects_status():
        try:
            admin.call("PATCH", f"{names.SITE_JOB.path(namespace, name)}/status", {}, MERGE, dryRun="All")
        except RefusedError as e:
            return "ValidatingAdmissionPolicy" in e.message
        return False

    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["sitejobs/status"]}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    constraints = {"resourceRules": [rule], "namespaceSelector": selector}
    specs = {
        "policies": {"matchConstraints": constraints, "validations": [{"expression": "false"}]},
        "policybindings": {"policyName": namespace, "validationActions": ["Deny"]},
    }
    for kind, spec in specs.items():
        admin.call("POST", f"{ADMISSION}/validatingadmission{kind}", {"metadata": {"name": namespace}, "spec": spec})
    try:
        until("the policy to take effect", rejects_status)
        admin.patch(names.SITE_JOB, namespace, name, {"spec": {"approval": {"decision": "Denied"}}})
        until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))
        assert accepted(site.site_job())["reason"] == "Accepted"
    finally:
        for kind in specs:
            admin.call("DELETE", f"{ADMISSION}/validatingadmission{kind}/{namespace}")


@pytest.mark.security
def test_the_history_keeps_an_approved_job_that_its_author_deletes(site, shared_operator):
    site.submit(study={"title": "Mortality", "ethicsReference": "EC 2026-117"})
    site.run("approve", "digits", "--digest", site.view()["digest"], PATIENT)
    [raw] = until("the record", lambda: site.admin.list(names.CONFIG_MAP, site.namespace, "fedjob.dev/history"))
    site.run("deny", "digits", "--reason=wait", "--yes", PATIENT)
    site.run("approve", "digits", "--digest", site.view()["digest"], "--lift-denial", PATIENT)
    site.admin.delete(names.FEDERATED_JOB, site.namespace, "digits")
    until("the SiteJob to go", lambda: not site.site_job())

    place = names.CONFIG_MAP, site.namespace, raw["metadata"]["name"]
    with pytest.raises(RefusedError, match=r"may delete|may only add"):
        site.plane.user(OPERATOR).delete(*place)
    with pytest.raises(RefusedError, match="may only add records"):
        site.plane.user(OPERATOR).patch(*place, {"metadata": {"annotations": None}})
    listing = site.run("approvals", "--history", "2026-117").stdout
    assert re.findall(r'digits +(\w+) .* "limited"', listing) == ["Approved", "Denied", "Approved"]
    assert "1 | print()" in site.run("approvals", "digits", "--full").stdout
    site.submit("next")
    assert site.view("next")["precedent"]["job"] == f"{site.namespace}/digits"


def test_a_site_gets_a_job_that_has_lost_all_its_resources_and_files(site, shared_operator):
    trainer = {"image": "fedjob-runtime:1", "command": ["python", "train.py"]}
    job = site.submit(trainer={**trainer, "files": {"train.py": "1"}, "resources": {"limits": {"memory": "1Gi"}}})
    job.edit(suspend=True)
    job.wait("Suspended", "True", "Suspended")
    job.edit(suspend=False, trainer={"files": None, "resources": None})
    until("the change", lambda: not any(map(site.site_job()["spec"]["trainer"].get, ("files", "resources"))), 20)
