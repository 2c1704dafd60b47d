"""The remedy for a denied command: it suffices at the first attempt, and grants nothing else."""

from __future__ import annotations

import itertools
import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, COMPLETE, Fedjob
from e2e.control_plane.operator.cli.test_results import Hands, volume  # noqa: F401 - a fixture
from e2e.control_plane.operator.conftest import RBAC, SYSTEM, sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, WAIT, accepted, decide
from fedjob.api.v1alpha1.adoption import RESTORING_ANNOTATION
from fedjob.cluster.access.rights import parse_denial, remedy
from fedjob.transport.objects.tensor_file import write_values
from fedjob_operator import names
from fedjob_operator.controllers.audit import segments
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes.control_plane import ADMIN, ControlPlane
from harness.kubernetes.fake_kubelet import bind
from harness.kubernetes.kube import Kube, RefusedError, until
from harness.registry import registry

pytestmark = pytest.mark.timeout(2 * CLI_SECONDS)

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"


def create_account(admin: Kube, namespace: str, name: str) -> str:
    """Create a service account without any permission, and return its token."""
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    admin.call("POST", path, {"metadata": {"name": name}})
    return admin.call("POST", f"{path}/{name}/token", {"spec": {}})["status"]["token"]


def write_kubeconfig(plane: ControlPlane, token: str, path: Path) -> str:
    config = yaml.safe_load(plane.kubeconfig(ADMIN).read_text())
    config["users"][0]["user"]["token"] = token
    path.write_text(yaml.safe_dump(config))
    return str(path)


def grant(plane: ControlPlane, message: str, folder: Path) -> None:
    """Paste the commands of a message into an administrator's shell, and wait until the last one has taken effect."""
    (commands,) = set(re.findall("an administrator can grant it with: (.*)", message))
    path = f"{plane.binaries}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(plane.folder), "KUBECONFIG": str(plane.kubeconfig(ADMIN))}
    done = subprocess.run(["bash", "-c", commands], cwd=folder, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    admin, (_, _, kind, name, *options) = plane.user(ADMIN), commands.split(" && ")[-1].split()
    namespace = options[1] if kind == "rolebinding" else ""
    place = f"{RBAC}/namespaces/{namespace}" if namespace else RBAC
    (subject,) = admin.call("GET", f"{place}/{kind}s/{name}")["subjects"]
    rule = admin.call("GET", f"{place}/{kind.removesuffix('binding')}s/{name}")["rules"][0]
    account = f"system:serviceaccount:{subject.get('namespace')}:" if subject["kind"] == "ServiceAccount" else ""
    access = (rule["verbs"][0], rule["apiGroups"][0], rule["resources"][0], rule.get("resourceNames", [""])[0])
    until("the permission", lambda: may(admin, account + subject["name"], namespace, *access))


def may(admin: Kube, user: str, namespace: str, verb: str, group: str, resource: str, name: str = "") -> bool:
    resource, _, subresource = resource.partition("/")
    access = {"namespace": namespace, "verb": verb, "group": group, "resource": resource, "name": name}
    spec = {"user": user, "resourceAttributes": {**access, "subresource": subresource}}
    return admin.call("POST", REVIEWS, {"spec": spec})["status"]["allowed"]


@dataclass
class Newcomers:
    """Runs each command as another user, who begins without any permission."""

    plane: ControlPlane
    admin: Kube
    fedjob: Fedjob
    namespace: str
    folder: Path
    numbers: Iterator[int] = field(default_factory=itertools.count)

    def run(self, command: str, *, pods: bool = False, code: int = 0, narrow_first: bool = False) -> str:
        """Run a command, its remedy, and the command again; return its output. pods: whether it needs to create one.

        narrow_first: it first suggests permissions without pods, which do not suffice for this job.
        """
        account = f"user-{next(self.numbers)}"
        token = create_account(self.admin, self.namespace, account)
        words = [*shlex.split(command), "--kubeconfig", write_kubeconfig(self.plane, token, self.folder / account)]
        if "-n" not in words:
            words += ["-n", self.namespace]
        denied = self.fedjob(*words, where=False, code=3).stderr
        if narrow_first:
            assert "read every Secret" not in denied
            grant(self.plane, denied, self.folder)
            denied = self.fedjob(*words, where=False, code=3).stderr
        assert "--clusterrole=" not in denied or "-A" in words
        assert ("read every Secret" in denied) == pods, denied
        grant(self.plane, denied, self.folder)
        done = self.fedjob(*words, where=False, code=code)
        assert "not allowed" not in done.stderr
        self.check_limits(f"system:serviceaccount:{self.namespace}:{account}", command, pods=pods)
        return done.stdout

    def check_limits(self, user: str, command: str, *, pods: bool) -> None:
        """Assert that a user has gained no access to keys, to the audit log, or to other jobs and sites."""
        for space in (SYSTEM, self.namespace):
            forbidden = [
                ("get", "", "secrets", "fedjob-authority"),
                ("list", "", "secrets"),
                *((verb, "", "configmaps", segments.name_of(1)) for verb in ("update", "patch", "delete")),
                ("create", "batch", "jobs"),
                ("patch", "fedjob.dev", "sitepolicies", "default"),
                *(
                    (verb, "fedjob.dev", kind, "another")
                    for verb in ("get", "create", "patch", "delete")
                    for kind in ("federatedjobs", "federatedsites")
                ),
            ]
            if not pods or space == SYSTEM:
                forbidden += [("create", "", "pods"), ("get", "", "pods/exec"), ("delete", "", "pods")]
            assert [each for each in forbidden if may(self.admin, user, space, *each)] == [], command


@pytest.fixture
def newcomers(
    plane: ControlPlane, admin: Kube, fedjob: Fedjob, start_operator: Any, submit: Any, kubelet: Any, node: Any,
    volume: Path, job_file: Path, namespace: str, tmp_path: Path,  # noqa: F811
) -> Iterator[Newcomers]:  # fmt: skip
    """A complete job, with its model, logs, outputs and audit log."""
    admin.create(names.VOLUME_CLAIM, namespace, "kept", spec=CLAIM)
    kept = {"outputs": {"claim": "kept"}, "audit": {"claim": "kept"}}
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": kept})
    (script := volume / "outputs" / "done" / "team.20260101T000000Z.a" / "script").mkdir(parents=True)
    (script / "notes.txt").write_text("kept")
    start_operator("--gateway-address", "hub.example.com:443")
    job = submit("done")
    (server,) = kubelet.run(SERVER, 1)
    bind(admin, server, namespace[:60].rstrip("-"))
    node.write(server["metadata"]["name"], SERVER, "listening")
    kubelet.run(CLIENT, 2)
    kubelet.end(server, 0, COMPLETE)
    job.wait("Complete", "True", "RoundsCompleted")
    until("the defaults", lambda: "podDefaults" in admin.get(names.SITE_POLICY, namespace, "default").get("status", {}))
    with Hands(admin, namespace), Hands(admin, namespace, "writer"):
        yield Newcomers(plane, admin, fedjob, namespace, tmp_path)


@pytest.mark.nightly
def test_one_remedy_suffices_and_grants_no_more(newcomers: Newcomers, namespace: str, tmp_path: Path) -> None:
    assert sites_of(namespace)[0] in newcomers.run(f"site list -n {SYSTEM}")
    assert "decision" in newcomers.run("audit show")
    assert "created" in newcomers.run("submit job.yaml")
    newcomers.run("download done", pods=True)
    assert (tmp_path / "done.safetensors").stat().st_size == 1_000_003


@pytest.mark.nightly
def test_one_remedy_suffices_for_every_other_command(
    newcomers: Newcomers, admin: Kube, job_file: Path, namespace: str, tmp_path: Path
) -> None:
    run, site = newcomers.run, sites_of(namespace)[0]
    for command in ("get", "get -A", "get done", "get done -o json", "status done"):
        assert "done" in run(command)
    assert "listening" in run("logs done --server -f")
    run("report done", pods=True, narrow_first=True)
    run("download done --checkpoint", pods=True)
    run("track done --tensorboard events", pods=True)
    with registry(tmp_path / "registry") as host:
        run(f"export done oci://{host}/models:1 --plain-http", pods=True)
    run("site download done -o kept", pods=True)
    run("site download done --claim kept -o named", pods=True)
    assert (tmp_path / "kept" / "script" / "notes.txt").read_text() == "kept"
    run("audit verify")
    run("audit show --clients", pods=True)

    assert "every site accepts" in run("submit job.yaml --check")
    run("status digits --wait --timeout 1s", code=4)
    run("submit job.yaml --resume")
    run("suspend digits")
    run("resume digits")
    run("cancel digits --yes")
    assert admin.get(names.FEDERATED_JOB, namespace, "digits") is None
    run("results list")

    write_values(tmp_path / "start.safetensors", {"w": np.ones(3)})
    document = yaml.safe_load(job_file.read_text())
    document["spec"] |= {"suspend": True, "model": {"initial": {"path": "start.safetensors"}}}
    job_file.write_text(yaml.safe_dump(document))
    assert "uploaded" in run("submit job.yaml", pods=True)
    assert "uploaded" in run("upload digits start.safetensors", pods=True)

    run(f"site revoke {site} -n {SYSTEM}")
    run(f"site approve {site} -n {SYSTEM}")
    assert run(f"site invite invited --allow {namespace} -n {SYSTEM}").strip()


@pytest.mark.nightly
def test_one_remedy_suffices_for_an_approver(newcomers: Newcomers, admin: Kube, submit: Any, namespace: str) -> None:
    decide(admin, namespace, rules=[MANUAL])
    submit("asks", failurePolicy=WAIT, sites=[{"name": sites_of(namespace)[0]}])

    def reason() -> str:
        found = admin.list(names.SITE_JOB, namespace, f"{names.JOB_LABEL}=asks")
        return (accepted(found[0]) or {}).get("reason", "") if found else ""

    until("the question", lambda: reason() == "NeedsApproval")
    assert "asks" in newcomers.run("approvals")
    digest = json.loads(newcomers.run("approvals asks -o json"))["digest"]
    newcomers.run(f"approve asks --digest {digest}")
    assert reason() == "Accepted"
    newcomers.run("deny asks --yes --reason later")
    assert reason() == "Denied"


@pytest.mark.nightly
def test_remedies_across_namespaces_suffice_to_back_up_and_restore_a_hub(
    newcomers: Newcomers, plane: ControlPlane, admin: Kube, fedjob: Fedjob, namespace: str, tmp_path: Path
) -> None:
    def hub(user: str, *words: str, code: int = 0) -> str:
        where = ("--kubeconfig", str(tmp_path / user))
        return fedjob("hub", *words, *where, where=False, code=code).stderr

    for user in ("saver", "restorer"):
        write_kubeconfig(plane, create_account(admin, namespace, user), tmp_path / user)
    denied = hub("saver", "backup", "none", code=3)
    assert "that of the hub's CA" in denied
    grant(plane, denied, tmp_path)
    grant(plane, hub("saver", "backup", "without-volumes", code=3), tmp_path)
    hub("saver", "backup", "whole")

    site = sites_of(namespace)[0]
    admin.delete(names.FEDERATED_SITE, SYSTEM, site)
    grant(plane, hub("restorer", "restore", "whole", code=3), tmp_path)
    (claim,) = admin.list(names.VOLUME_CLAIM, namespace, f"{names.ROLE_LABEL}={SERVER}")
    unfilled = {"metadata": {"annotations": {RESTORING_ANNOTATION: "true"}}}  # as after an interrupted restore
    admin.patch(names.VOLUME_CLAIM, namespace, claim["metadata"]["name"], unfilled)
    assert "restoring the volume" in hub("restorer", "restore", "whole")
    assert admin.get(names.FEDERATED_SITE, SYSTEM, site)
    for user in ("saver", "restorer"):
        account = f"system:serviceaccount:{namespace}:{user}"
        assert not may(admin, account, SYSTEM, "create", "", "pods")
        assert not may(admin, account, SYSTEM, "get", "", "secrets", "another")
        assert not may(admin, account, namespace, "patch", "fedjob.dev", "federatedjobs", "another")


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("command", "resource", "verbs", "lacking"),
    [
        ("submit job.yaml", "federatedjobs.fedjob.dev", "get,patch", "create federatedjobs.fedjob.dev digits"),
        ("download done", "federatedjobs.fedjob.dev,pods,persistentvolumeclaims,jobs,limitranges", "*", "get,create pods/exec"),
    ],
    ids=["apply", "exec"],
)  # fmt: skip
def test_a_late_denial_is_remedied_by_what_is_lacking(
    newcomers: Newcomers, plane: ControlPlane, fedjob: Fedjob, namespace: str, tmp_path: Path,
    command: str, resource: str, verbs: str, lacking: str,
) -> None:  # fmt: skip
    token = create_account(newcomers.admin, namespace, "lead")
    words = [*command.split(), "-n", namespace, "--kubeconfig", write_kubeconfig(plane, token, tmp_path / "lead")]
    plane.kubectl("create", "role", "some", "-n", namespace, f"--verb={verbs}", f"--resource={resource}")
    plane.kubectl("create", "rolebinding", "some", "-n", namespace, "--role=some", f"--serviceaccount={namespace}:lead")
    user = f"system:serviceaccount:{namespace}:lead"
    until("the role", lambda: may(newcomers.admin, user, namespace, "get", "fedjob.dev", "federatedjobs"))
    denied = fedjob(*words, where=False, code=3).stderr
    assert f": needs {lacking}; " in denied
    grant(plane, denied, tmp_path)
    fedjob(*words, where=False)


@pytest.mark.parametrize("user", ['R&D\\o\'brien, <a> "$(touch run)"; `touch run`', "-a\tb"], ids=["shell", "tab"])
def test_a_users_name_stays_a_name(plane: ControlPlane, namespace: str, tmp_path: Path, user: str) -> None:
    kube = plane.user(ADMIN, as_user=user)
    with pytest.raises(RefusedError) as refused:
        kube.list(names.POD, namespace)
    grant(plane, remedy(parse_denial(refused.value.message)), tmp_path)
    assert kube.list(names.POD, namespace) == []
    assert not list(tmp_path.iterdir())


@pytest.mark.security
def test_a_kubeconfig_that_impersonates_a_user_has_only_that_users_rights(plane, namespace, fedjob, tmp_path):
    def get_jobs(fields, code):
        content = yaml.safe_load(plane.kubeconfig(ADMIN).read_text())
        content["users"][0]["user"] |= fields
        (tmp_path / "as.yaml").write_text(yaml.safe_dump(content))
        return fedjob("get", "-n", namespace, "--kubeconfig", "as.yaml", where=False, code=code).stderr

    user = {"as": "auditor", "as-uid": "7", "as-user-extra": {"example.org/scopes": ["read"]}}
    assert "--user=auditor" in get_jobs(user, code=3)
    get_jobs({**user, "as-groups": ["first", "system:masters", "last"]}, code=0)
    assert "need the name of a user" in get_jobs({"as-groups": ["first"]}, code=3)
