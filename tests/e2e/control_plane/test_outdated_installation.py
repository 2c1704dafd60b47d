"""Clusters whose CRDs or admission policies are older than this release needs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from e2e.conftest import BINARIES, DEFINITIONS, install
from e2e.control_plane.operator.conftest import ADMISSION, ROOT, SYSTEM, Kubelet, allow_all, grant_rights, policies
from fedjob import __version__
from fedjob.local.ports import reserve_port
from fedjob_operator import names
from harness import releases
from harness.kubernetes.control_plane import ADMIN, OPERATOR, control_plane
from harness.kubernetes.kube import RefusedError, until
from harness.kubernetes.probes import probe, works
from harness.kubernetes.replica import LONG_LEASE, begin

STEP = "kubectl apply --server-side --force-conflicts -f crds/"
SPEC = {"workflow": {"rounds": 2}, "trainer": {"command": ["train"], "image": "x"}, "sites": [{"name": "a"}]}
OF_A_SITE = ("sitejobs", "sitepolicies")


@pytest.fixture
def own_plane():
    with control_plane(Path(os.environ[BINARIES])) as plane:
        yield plane


@pytest.fixture
def start(own_plane, tmp_path):
    """Start an operator."""
    started = []

    def start_operator(*options):
        arguments = ["--namespace", SYSTEM, "--identity", "new", LONG_LEASE, *options]
        kubeconfig = own_plane.kubeconfig(OPERATOR)
        started.append(begin(arguments, kubeconfig, tmp_path / "log", reserve_port(), reserve_port()))
        return started[-1]

    yield start_operator
    for operator in started:
        operator.end()


def apply_crds(admin, source, plurals=None):
    """Create or replace the CRDs of a source tree. plurals: None for all."""
    present = {raw["metadata"]["name"]: raw for raw in admin.call("GET", DEFINITIONS)["items"]}
    for path in sorted((source / "crds").glob("*.yaml")):
        if plurals is not None and path.stem not in plurals:
            continue
        definition = yaml.load(path.read_text(), yaml.CSafeLoader)
        name = definition["metadata"]["name"]
        if name in present:
            admin.call("PUT", f"{DEFINITIONS}/{name}", {**present[name], "spec": definition["spec"]})
        else:
            install(admin, definition)


def add_job(admin):
    allow_all(admin, "default")
    admin.create(names.FEDERATED_SITE, SYSTEM, "a", spec={"approved": True, "allowedNamespaces": ["default"]})
    admin.create(names.FEDERATED_JOB, "default", "digits", spec=SPEC | {"trainer": {"files": {"train.py": ""}}})


def run_helm_test(plane, folder, chart):
    token = folder / "token"
    token.write_text(ADMIN)
    cluster = ["--server", plane.url, "--token", token, "--ca", plane.ca, "--namespace", SYSTEM]
    command = [sys.executable, "-m", "fedjob_operator.install_check", *cluster, chart, "--patience=0"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def await_rejection(operator):
    """Return why an operator is not ready, which it must also log."""
    until("the operator to name the step", lambda: STEP in probe(operator.metrics)[1])
    status, why = probe(operator.metrics)
    assert status == 503
    assert f"the cluster's CRDs are older than fedjob {__version__} needs" in why
    assert probe(operator.metrics, "/healthz")[0] == 200, "a restart would not help"
    assert STEP in operator.log.read_text()
    return why


@pytest.mark.nightly
def test_a_hub_waits_with_the_crds_of_0_4_and_works_once_it_has_its_own(own_plane, start, tmp_path):
    admin = own_plane.user(ADMIN)
    apply_crds(admin, releases.unpack(releases.V0_4, tmp_path / "0.4"))
    grant_rights(admin, ROOT)
    add_job(admin)
    operator = start("--runtime-image", "example/runtime:1")
    why = await_rejection(operator)
    assert f"FAIL {why}" in run_helm_test(own_plane, tmp_path, f"--operator=http://127.0.0.1:{operator.metrics}")
    assert not admin.get(names.LEASE, SYSTEM, names.OPERATOR_LEASE), "the previous operator can go on leading"
    assert not admin.list(names.SITE_JOB)

    apply_crds(admin, ROOT)
    until("the operator to work", lambda: works(operator.metrics))
    kubelet = Kubelet(admin, "default")
    kubelet.run(names.SERVER, 1)
    kubelet.run(names.CLIENT, 1)


@pytest.mark.nightly
def test_a_remote_site_waits_for_its_own_crds_only(own_plane, start, tmp_path):
    admin = own_plane.user(ADMIN)
    grant_rights(admin, ROOT)
    operator = start("--controllers", "site")
    assert "the kind SiteJob" in await_rejection(operator)
    apply_crds(admin, releases.unpack(releases.V0_4, tmp_path / "0.4"), OF_A_SITE)
    until("the missing fields", lambda: "SiteJob.spec." in probe(operator.metrics)[1])
    assert STEP in run_helm_test(own_plane, tmp_path, "--site")

    apply_crds(admin, ROOT, OF_A_SITE)
    until("the operator to lead", lambda: admin.get(names.LEASE, SYSTEM, names.OPERATOR_LEASE))
    assert "ok   the CRDs have every field" in run_helm_test(own_plane, tmp_path, "--site")


@pytest.mark.nightly
def test_no_script_starts_under_admission_policies_that_reject_the_sites_records(own_plane, start, tmp_path):
    admin = own_plane.user(ADMIN)
    apply_crds(admin, ROOT)
    grant_rights(admin, ROOT)

    def apply_policy(policy):
        path = f"{ADMISSION}/validatingadmissionpolicies/{policy['metadata']['name']}"
        replacement = [{"op": "replace", "path": "/spec", "value": policy["spec"]}]
        admin.call(
            "PATCH", path, replacement, "application/json-patch+json"
        )  # a controller writes its status meanwhile

    def rejects_records():
        metadata = {"name": "fj-history.probe", "labels": {names.MANAGED_BY: names.MANAGER}}
        try:
            own_plane.user(OPERATOR).call(
                "POST", names.CONFIG_MAP.path("default"), {"metadata": metadata}, dryRun="All"
            )
        except RefusedError as e:
            return "ValidatingAdmissionPolicy" in e.message
        return False

    old_policy = policies(releases.unpack(releases.V0_2, tmp_path / "0.2"))[0]
    apply_policy(old_policy)
    until("the old policy", rejects_records)
    add_job(admin)
    start("--runtime-image", "example/runtime:1")
    remedy = "apply the admission policies of the operator"
    until("the job to name the step", lambda: remedy in str(admin.list(names.FEDERATED_JOB)))

    # That policy also rejects the claims, which have no owner. Without this obstacle, the job gets a server.
    old_policy["spec"]["matchConstraints"]["resourceRules"][0]["resources"].remove("persistentvolumeclaims")
    apply_policy(old_policy)
    kubelet = Kubelet(admin, "default")
    kubelet.run(names.SERVER, 1)
    until("the SiteJob to name the step", lambda: remedy in str(admin.list(names.SITE_JOB)))
    assert not admin.list(names.JOB, "default", f"{names.ROLE_LABEL}={names.CLIENT}")

    def list_reasons():
        policy = admin.get(names.SITE_POLICY, "default", "default")
        return {each["reason"] for each in policy.get("status", {}).get("conditions", ())}

    until("the policy to say so", lambda: {"AuditNotStored", "SiteKeyRefused"} <= list_reasons())

    apply_policy(policies(ROOT)[0])
    until("the script to start", lambda: kubelet.pods(names.CLIENT), 90)


@pytest.mark.nightly
def test_a_command_names_the_field_that_the_crds_lack_and_changes_nothing(own_plane, tmp_path):
    admin = own_plane.user(ADMIN)
    apply_crds(admin, releases.unpack(releases.V0_2, tmp_path / "0.2"), ["federatedjobs"])
    document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": "digits"}, "spec": SPEC}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(document))

    def fails_for(field, *words):
        place = ["--kubeconfig", str(own_plane.kubeconfig(ADMIN)), "-n", "default"]
        said = releases.fedjob(ROOT, tmp_path, *words, *place, code=3)
        assert f"{field}: the cluster's CRDs are older than fedjob {__version__}" in said
        assert STEP in said

    fails_for("spec.accept", "submit", "job.yaml")
    assert not admin.list(names.FEDERATED_JOB)

    now = "2030-01-01T00:00:00Z"
    failed = {"type": "Failed", "status": "True", "reason": "QuorumNotMet", "message": "", "lastTransitionTime": now}
    status = {"attempt": 1, "observedGeneration": 1, "startTime": now, "completionTime": now, "conditions": [failed]}
    admin.create(names.FEDERATED_JOB, "default", "digits", spec=SPEC)
    admin.patch(names.FEDERATED_JOB, "default", "digits", {"status": status}, "/status")
    fails_for("spec.resumeAfterAttempt", "resume", "digits")
    fails_for("spec.resumeAfterAttempt", "submit", "job.yaml", "--resume")
    assert admin.get(names.FEDERATED_JOB, "default", "digits")["metadata"]["generation"] == 1
