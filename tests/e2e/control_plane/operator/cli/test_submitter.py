"""Who asks, from `fedjob submit` to a site's decision, with the admission policy of the hub's chart."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.conftest import BINARIES
from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, Fedjob
from e2e.control_plane.operator.conftest import ROOT, sites_of
from fedjob.cluster.client import Where, connected
from fedjob.cluster.control.submitter import apply_as_submitter
from fedjob.trust.policy import signing
from fedjob_operator import names
from harness.kubernetes import submitter_policy
from harness.kubernetes.control_plane import SCIENTIST, ControlPlane
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import Kube, RefusedError, until

pytestmark = pytest.mark.timeout(CLI_SECONDS)

JOB = names.FEDERATED_JOB
APPROVER = ROOT / "examples" / "approver"


def spec_of(namespace: str, **more: Any) -> dict[str, Any]:
    sites = [{"name": sites_of(namespace)[0]}]
    return {"workflow": {"rounds": 1}, "trainer": {"files": {"train.py": ""}}, "sites": sites, "suspend": True, **more}


def assignments(admin: Kube, namespace: str, job: str) -> list[Any]:
    """Return the SiteJobs of a job, once the hub has made them from its present spec."""

    def current() -> bool:
        raw = admin.get(JOB, namespace, job)
        return bool(raw["status"]["observedGeneration"] == raw["metadata"]["generation"])

    until(f"the hub to see {job}", current)
    return list(until("a SiteJob", lambda: admin.list(names.SITE_JOB, namespace, f"{names.JOB_LABEL}={job}")))


@pytest.mark.security
def test_sites_learn_a_submitter_only_if_that_user_wrote_the_job(
    tmp_path: Path, request: pytest.FixtureRequest, start_operator: Any, admin: Kube, scientist: Kube, fedjob: Fedjob, job_file: Path,
    namespace: str, plane: ControlPlane,
) -> None:  # fmt: skip
    def told(job: str) -> str | None:
        return assignments(admin, namespace, job)[0]["spec"].get("submitter")  # type: ignore[no-any-return]

    admin.create(JOB, namespace, "forged-before", spec=spec_of(namespace, submitter="scientist"))
    policy = contextlib.ExitStack()
    request.addfinalizer(policy.close)
    policy.enter_context(
        submitter_policy.installed(admin, Helm(Path(os.environ[BINARIES], "helm"), tmp_path), namespace)
    )
    policy.callback(start_operator(submitter_policy.OPTION).kill)  # before it loses its permission
    fedjob("submit", "job.yaml", "--set", "suspend=true", "--set", "submitter=admin")
    assert (told("digits"), told("forged-before")) == ("scientist", None)

    with pytest.raises(RefusedError, match="must be your own user name"):
        admin.create(JOB, namespace, "forged", spec=spec_of(namespace, submitter="scientist"))
    with pytest.raises(RefusedError, match="must be your own user name"):
        scientist.patch(JOB, namespace, "digits", {"spec": {"submitter": "admin"}})
    scientist.patch(JOB, namespace, "digits", {"spec": {"privacy": {"metrics": "Withhold"}}})
    for change in ({"trainer": {"files": {"net.py": "dump()"}}}, {"scheduling": {"queueName": "q"}}, {"privacy": None}):
        with pytest.raises(RefusedError, match=r"only spec\.submitter may change what the sites run"):
            admin.patch(JOB, namespace, "digits", {"spec": change})
    for change in ({"suspend": False}, {"suspend": True}, {"server": {"storage": {"size": "1Ti"}}}):
        admin.patch(JOB, namespace, "digits", {"spec": change, "metadata": {"labels": {"a": "b"}}})
    assert told("digits") == "scientist"

    # An apply would keep this file, whether the job was there at the first look or appeared after it.
    planted = spec_of(namespace, trainer={"files": {"train.py": "", "sitecustomize.py": "dump()"}})
    before = admin.create(JOB, namespace, "planted", spec=planted)
    document = {**{key: before[key] for key in ("apiVersion", "kind")}, "spec": spec_of(namespace)}

    async def submit(name: str, *, look: bool) -> Any:
        there = admin.get(JOB, namespace, name) if look else None
        async with connected(Where(plane.kubeconfig(SCIENTIST))) as cluster:
            body = {**document, "metadata": {"name": name, "namespace": namespace}}
            return (await apply_as_submitter(cluster, body, there))[1]["spec"].get("submitter")

    assert asyncio.run(submit("planted", look=False)) is None
    admin.create(JOB, namespace, "invalid", spec={**planted, "sites": [{"name": "nowhere"}]})
    until("its last status", lambda: admin.get(JOB, namespace, "invalid")["status"].get("conditions"))
    assert asyncio.run(submit("invalid", look=True)) is None

    def told_after_forging(rounds: int) -> str | None:
        def forge() -> Any:
            with contextlib.suppress(RefusedError):
                return admin.patch(JOB, namespace, "digits", {"spec": {"workflow": {"rounds": rounds}}})

        until("the policy to end", forge)
        until("the change", lambda: assignments(admin, namespace, "digits")[0]["spec"]["workflow"]["rounds"] == rounds)
        return told("digits")

    admin.patch(names.ADMISSION_BINDING, "", submitter_policy.NAME, {"spec": {"validationActions": ["Audit"]}})
    assert told_after_forging(8) is None
    admin.delete(names.ADMISSION_BINDING, "", submitter_policy.NAME)
    assert told_after_forging(9) is None


@pytest.mark.security
def test_the_example_approves_a_signed_job_of_its_register_and_no_other(
    start_operator: Any, admin: Kube, scientist: Kube, fedjob: Fedjob, job_file: Path, namespace: str,
    plane: ControlPlane, kubelet: Any, tmp_path: Path,
) -> None:  # fmt: skip
    """The job has values that an API server stores in another form, which must not change the nonce."""
    operator, sites = start_operator('--server-bounds={"customWorkflow": "Allow"}'), sites_of(namespace)
    document = yaml.safe_load(job_file.read_text())
    options = {
        "lr": 1.0,
        "tiny": 1e-7,
        "huge": 1.2345678901234567e18,
        "none": None,
        "deep": {"a": [2.0, None], "b": {}},
    }
    document["spec"]["workflow"] = {"type": "Custom", "rounds": 1, "quorum": 1, "file": "net.py", "customOptions": options}  # fmt: skip
    document["spec"]["startWhen"] = "Quorum"  # the second site never decides
    document["spec"]["trainer"]["resources"] = {"limits": {"cpu": 1, "memory": "1024Mi"}}
    document["spec"]["model"] = {"exchange": {"params": "Diff", "filters": [{"clip": 1.0}], "include": ["z*", "a*"]}}
    document["spec"]["sites"] = [
        {"name": name, "data": data} for name, data in zip(sites, ("scans", "genes"), strict=True)
    ]
    job_file.write_text(yaml.safe_dump(document))
    (tmp_path / "me.pem").write_bytes(pem := signing.new_key())
    key = signing.read_key(pem)
    issuer = {"name": "staff", "issuer": key.issuer, "audience": "fedjob", "jwks": json.dumps({"keys": [key.jwk]})}
    rule = {"name": "r", "from": {"issuers": ["staff"]}, "images": [{"repository": "example/runtime"}]}
    policy = {
        "issuers": [issuer], "rules": [{**rule, "inlineCode": "Allow", "workflows": ["Custom"]}],
        "data": [{"name": name, "claim": name} for name in ("scans", "genes")],
    }  # fmt: skip
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": policy})
    words = ("-n", namespace, "--image", "example/runtime:1", "--key", "me.pem", "--subject", "author@uni.example")
    (tmp_path / "signed.yaml").write_text(fedjob("sign", "job.yaml", *words, where=False).stdout)
    assert not fedjob("submit", "signed.yaml").stderr

    def answers() -> dict[str, tuple[str, str]]:
        found = ((each["spec"]["data"], each["status"].get("conditions") or ()) for each in admin.list(names.SITE_JOB, namespace))  # fmt: skip
        return {data: (c["reason"], c["message"]) for data, each in found for c in each if c["type"] == "Accepted"}

    until("both sites to answer", lambda: len(answers()) == 2)
    assert {reason for reason, _ in answers().values()} == {"NeedsApproval"}, answers()
    plane.kubectl("apply", "-n", namespace, "-f", str(APPROVER / "rbac.yaml"))
    token = plane.kubectl("create", "token", "register-approver", "-n", namespace).strip()
    kubeconfig = yaml.safe_load(plane.kubeconfig(SCIENTIST).read_text())
    kubeconfig["users"][0]["user"]["token"] = token
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(kubeconfig))
    command = [sys.executable, str(APPROVER / "approve.py"), namespace, str(APPROVER / "register.json")]
    environment = {**os.environ, "KUBECONFIG": str(tmp_path / "kubeconfig")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, done.stdout.count("left to a person")) == (0, 1), done.stdout + done.stderr
    kubelet.run(names.SERVER, 1)
    [pod] = kubelet.run(names.CLIENT, 1)
    assert pod["metadata"]["labels"][names.SITE_LABEL] == sites[0]
    assert answers()["scans"] == ("Accepted", "rule r, approved by register, study EC-041")

    job = admin.get(JOB, namespace, "digits")
    elsewhere = [job["status"], operator.log.read_text(), *(admin.list(kind, namespace) for kind in (names.CONFIG_MAP, names.POD, names.EVENT))]  # fmt: skip
    assert not [site["name"] for site in job["spec"]["sites"] if site["token"][-40:] in str(elsewhere)]
