"""`helm upgrade` from the latest release, whose own charts and operator have set up a hub, a site and jobs."""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.conftest import Kubelet, TheJob
from fedjob_operator import names
from harness import releases
from harness.kubernetes.chart_operator import Replica, operator_arguments
from harness.kubernetes.control_plane import ADMIN, ControlPlane, control_plane
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import Kube, until

pytestmark = [pytest.mark.security, pytest.mark.timeout(600)]

HUB, TEAM, SITE = "fedjob-system", "team-a", "hospital-a"
CHARTS = ROOT / "charts"
LIMITS = {"exchange": {"maxRounds": 5, "lastWords": "ExitCode"}, "pod": {"maxPerJob": {"memory": "1Gi"}}}
RULE = {"name": "a", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow", "env": ["LR"]}
PLACED = {"scheduling": {"nodeSelector": {"pool": "servers"}, "tolerations": [{"key": "pool", "operator": "Exists"}]}}
ALLOWED = {"nodeLabels": {"pool": ["servers"]}, "tolerations": PLACED["scheduling"]["tolerations"]}
BINDINGS = "/apis/rbac.authorization.k8s.io/v1"


def job_spec(**workflow: Any) -> dict[str, Any]:
    return {
        "workflow": {
            "rounds": 3,
            "options": {"evaluate": True},
            "stopWhen": {"metric": "accuracy", "value": 1.0},
            **workflow,
        },
        "trainer": {"files": {"train.py": "print('é')"}, "resources": {"limits": {"memory": "1Gi"}}},
        "sites": [{"name": SITE, "env": [{"name": "LR", "value": "0.1"}]}],
        "server": PLACED,
    }


@dataclass
class Hub:
    """A control plane with a release. before: what `stored` returned ahead of the upgrade."""

    source: Path
    plane: ControlPlane
    admin: Kube
    helm: Helm
    before: dict[str, Any] = field(default_factory=dict)

    @contextlib.contextmanager
    def operator(self, source: Path | None = None) -> Iterator[None]:
        """Run the release's operator inside the block. source: of an earlier version."""
        replica = Replica(self.plane, self.admin, HUB, self.source / f"operator-{bool(source)}.log", source)
        try:
            yield
        finally:
            replica.process.terminate()
            replica.process.wait(60)

    def values(self, name: str, values: Any) -> tuple[str, str]:
        """Write a file; return the option that names it."""
        (self.source / name).write_text(yaml.safe_dump(values))
        return "-f", str(self.source / name)

    def submit(self, name: str, spec: Any) -> TheJob:
        """Create a job in the team's namespace."""
        self.admin.create(names.FEDERATED_JOB, TEAM, name, spec=spec)
        return TheJob(self.admin, TEAM, name)

    def of(self, job: str, kind: names.Kind, namespace: str = SITE) -> list[Any]:
        """Return a job's objects that are not being deleted."""
        found = self.admin.list(kind, namespace, f"{names.JOB_LABEL}={job}")
        return [each for each in found if "deletionTimestamp" not in each["metadata"]]

    def verdict(self, job: str) -> Any:
        """Wait for the site to judge a job's present assignment; return the condition Accepted."""

        def judged() -> Any:
            for raw in self.of(job, names.SITE_JOB):
                if raw.get("status", {}).get("observedGeneration") == raw["metadata"]["generation"]:
                    return next(each for each in raw["status"]["conditions"] if each["type"] == "Accepted")
            return None

        return until(f"the site's answer to {job}", judged)

    def digest(self, job: str) -> str:
        """Return the digest that the site asks to approve."""
        return str(re.findall(r"Approved, digest: (\w+)", self.verdict(job)["message"])[0])

    def approve(self, job: str, digest: str, decision: str = "Approved") -> None:
        """Approve or deny a job's assignment."""
        [raw] = self.of(job, names.SITE_JOB)
        approval = {"decision": decision, "digest": digest}
        self.admin.patch(names.SITE_JOB, SITE, raw["metadata"]["name"], {"spec": {"approval": approval}})

    def train(self, job: str) -> None:
        """Approve a job, and run its pods."""
        self.approve(job, self.digest(job))
        for namespace in (TEAM, SITE):
            [pod] = until(f"a pod of {job} in {namespace}", lambda at=namespace: self.of(job, names.POD, at))
            Kubelet(self.admin, namespace).start(pod)
        status = TheJob(self.admin, TEAM, job)
        until(f"{job} to run", lambda: status.status["sites"][0]["state"] == "Running")

    def stored(self) -> dict[str, Any]:
        """Return what an upgrade must not change."""
        configs = [self.of("training", names.CONFIG_MAP, at)[0]["data"]["config.json"] for at in (TEAM, SITE)]
        server, client = map(json.loads, configs)
        return {
            "ca": self.admin.get(names.SECRET, HUB, names.AUTHORITY_SECRET)["data"],
            "pods": [
                each["metadata"]["uid"]
                for kind in (names.JOB, names.POD)
                for at in (TEAM, SITE)
                for each in self.of("training", kind, at)
            ],
            "client": {key: value for key, value in client.items() if key != "version"},
            "server": {key: value for key, value in server.items() if key not in ("version", "job")},
        }


def install(hub: Hub) -> None:
    """Install the released charts."""
    for namespace in (HUB, TEAM, SITE):
        hub.admin.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    given = hub.values("hub.yaml", {"rbac": {"namespaces": [TEAM], "granted": [SITE]}, "server": {"allowed": ALLOWED}})
    hub.helm.run("install", "fedjob", str(hub.source / "charts" / "fedjob"), "-n", HUB, *given)
    hub.plane.kubectl("wait", "--for=condition=Established", "crd", "--all")
    site = {
        "site": {"name": SITE},
        "hub": {"register": True, "allowedNamespaces": [TEAM]},
        "policy": {"limits": LIMITS, "rules": [RULE]},
    }
    chart = str(hub.source / "charts" / "fedjob-site")
    hub.helm.run("install", "site", chart, "-n", SITE, *hub.values("site.yaml", site))


@pytest.fixture(scope="module")
def hub(helm: Helm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hub]:
    """A hub after its upgrade, with the current operator. It has its own control plane, for the old definitions."""
    source = releases.unpack(releases.LATEST, tmp_path_factory.mktemp("release"))
    with control_plane(Path(os.environ["FEDJOB_CONTROL_PLANE"])) as plane:
        installer = Helm(helm.binary, helm.folder, plane.kubeconfig(ADMIN))
        made = Hub(source, plane, plane.user(ADMIN), installer)
        install(made)
        with made.operator(source):
            for name in ("training", "waiting", "edited"):
                made.submit(name, job_spec())
            made.train("training")
            made.train("edited")
            made.before = {"digest": made.digest("waiting"), "stored": made.stored()}
            # The old operator is still running when the definitions change.
            installer.run("upgrade", "fedjob", str(CHARTS / "fedjob"), "-n", HUB, "--reuse-values")
        with made.operator():
            made.submit("too-long", job_spec(rounds=50))
            made.verdict("too-long")  # behind all stored resources in the operator's queue
            yield made


def test_the_operator_keeps_its_namespaces(hub: Hub) -> None:
    assert f"--watch-namespaces={TEAM},{SITE}" in operator_arguments(hub.admin, HUB)


def test_a_running_job_keeps_its_approval_pods_and_configuration(hub: Hub) -> None:
    job = TheJob(hub.admin, TEAM, "training")
    job.wait("Accepted", "True", "Accepted")
    assert hub.verdict("training")["reason"] == "Accepted"
    assert hub.stored() == hub.before["stored"]
    resource = {key: job.raw[key] for key in ("apiVersion", "kind")} | {"metadata": {"name": "training"}}
    hub.plane.kubectl("replace", "-n", TEAM, *hub.values("job.yaml", {**resource, "spec": job_spec()}))
    until("the replaced job", lambda: job.status["observedGeneration"] == job.raw["metadata"]["generation"])
    assert hub.verdict("training")["reason"] == "Accepted"
    assert hub.stored()["pods"] == hub.before["stored"]["pods"]


def test_a_digest_of_the_release_approves_its_assignment_and_no_other(hub: Hub) -> None:
    hub.approve("waiting", hub.before["digest"])
    assert hub.verdict("waiting")["reason"] == "Accepted"
    assert hub.verdict("edited")["reason"] == "Accepted"
    TheJob(hub.admin, TEAM, "edited").edit(failurePolicy={"siteRestarts": 9})
    until("the client to be stopped", lambda: not hub.of("edited", names.JOB))
    assert hub.verdict("edited")["reason"] == "NeedsApproval"


def test_a_new_job_in_another_namespace_runs_and_its_log_stays_at_the_site(hub: Hub) -> None:
    job = hub.submit("new", job_spec())
    hub.train("new")
    assert hub.of("new", names.SITE_JOB)[0]["spec"]["serverLostSeconds"] == 7200
    Kubelet(hub.admin, SITE).end(hub.of("new", names.POD)[0], 7, "row 12 of the patients")
    until("the failure", lambda: "exit code 7" in json.dumps(job.status))
    assert "patients" not in json.dumps([job.status, hub.of("new", names.SITE_JOB)])


def test_the_sites_limits_and_grant_outlast_upgrades_of_both_charts(hub: Hub) -> None:
    assert "50 exceeds 5" in hub.verdict("too-long")["message"]
    for how in ("--reuse-values", "--reset-then-reuse-values"):
        hub.helm.run("upgrade", "site", str(CHARTS / "fedjob-site"), "-n", SITE, how)
        granted = [
            each["metadata"]["name"]
            for each in hub.admin.call("GET", f"{BINDINGS}/namespaces/{SITE}/rolebindings")["items"]
        ]
        assert "fedjob-operator" in granted
    hub.submit("still-too-long", job_spec(rounds=6))
    assert "6 exceeds 5" in hub.verdict("still-too-long")["message"]


def test_the_policy_loses_the_condition_that_fixed_its_default(hub: Hub) -> None:
    until(
        "the new status",
        lambda: "LastWordsDefault" not in json.dumps(hub.admin.get(names.SITE_POLICY, SITE, "default")),
    )
