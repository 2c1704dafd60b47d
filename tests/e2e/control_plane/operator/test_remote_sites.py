"""A site in another cluster: two API servers, the hub's operator, and the site's, which only dials out."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob import __version__
from fedjob.api.v1alpha1.adoption import ADOPT_ANNOTATION
from fedjob.api.v1alpha1.retention import CLAIM_UID_ANNOTATION
from fedjob.local.ports import reserve_port
from fedjob.telemetry.records import read_history
from fedjob.trust.security import join_code
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.settings import Ports
from harness import releases
from harness.gateway import before_operator, proxy
from harness.kubernetes import limited, pages, pod_processes, submitter_policy
from harness.kubernetes.control_plane import ADMIN, LIMITED, OPERATOR, ControlPlane, control_plane
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import Kube, until
from harness.kubernetes.prometheus import Prometheus
from harness.kubernetes.replica import Operator, begin
from harness.kubernetes.site_keys import GUIDE, SiteAdmin
from harness.kubernetes.site_monitoring import hub_and_site

from ...conftest import BINARIES, install
from .conftest import RBAC, ROOT, SYSTEM, Kubelet, TheJob, allow_all, sites_of
from .test_namespace_access import EVERYWHERE, OWN, grant, withdraw

pytestmark = pytest.mark.timeout(600)  # each wait has a deadline of its own

HOSPITAL = "hospital"


@pytest.fixture(scope="module")
def site_plane() -> Iterator[ControlPlane]:
    """The site's control plane, with the CRDs and the permissions of a site."""
    with control_plane(Path(os.environ[BINARIES])) as made:
        admin = made.user(ADMIN)
        for kind in ("sitejobs", "sitepolicies"):
            install(admin, yaml.safe_load((ROOT / "crds" / f"{kind}.yaml").read_text()))
        yield made


@dataclass
class Site:
    """The site's side. code: file with its join code. lease: the lease options of its operators."""

    plane: ControlPlane
    namespace: str
    code: Path
    folder: Path
    lease: tuple[str, ...]
    operators: list[Operator]

    @property
    def admin(self) -> Kube:
        """The site's API server, as its administrator."""
        return self.plane.user(ADMIN)

    def start(self, *more: str, identity: str = "site-1", source: Path | None = None) -> Operator:
        """Start the site's operator. source: the folder of another version."""
        log = self.folder / f"site-{len(self.operators)}.log"
        arguments = [
            "--controllers", "site", "--namespace", self.namespace, "--identity", identity,
            "--join-code-file", str(self.code), *self.lease, *more,
        ]  # fmt: skip
        self.operators.append(
            begin(arguments, self.plane.kubeconfig(OPERATOR), log, reserve_port(), reserve_port(), source)
        )
        return self.operators[-1]

    def site_jobs(self) -> list[Any]:
        """Return the SiteJobs of the site."""
        return self.admin.list(names.SITE_JOB, self.namespace)

    def connection(self) -> tuple[str, str]:
        """Return reason and message of the condition Connected."""
        policy = self.admin.get(names.SITE_POLICY, self.namespace, "default") or {}
        found = [c for c in (policy.get("status") or {}).get("conditions") or () if c["type"] == "Connected"]
        return (found[0]["reason"], found[0]["message"]) if found else ("", "")


@pytest.fixture
def new_site(site_plane: ControlPlane, lease: tuple[str, ...], tmp_path: Path) -> Iterator[Callable[[], Site]]:
    """Create namespaces of the site's cluster, each with a policy that allows everything, and no operator yet."""
    made: list[Site] = []

    def make() -> Site:
        made.append(_site(site_plane, tmp_path / f"site-{len(made)}", lease))
        return made[-1]

    yield make
    for operator in (one for site in made for one in site.operators):
        operator.end()


@pytest.fixture
def site(new_site: Callable[[], Site]) -> Site:
    """One such site."""
    return new_site()


def _site(site_plane: ControlPlane, folder: Path, lease: tuple[str, ...]) -> Site:
    folder.mkdir()
    admin = site_plane.user(ADMIN)
    body = {"metadata": {"generateName": f"{HOSPITAL}-"}}
    namespace = str(admin.call("POST", "/api/v1/namespaces", body)["metadata"]["name"])
    role = yaml.safe_load((ROOT / "operator" / "site-role.yaml").read_text())
    place = f"{RBAC}/namespaces/{namespace}"
    admin.call("POST", f"{place}/roles", role)
    subject = {"kind": "User", "name": "operator", "apiGroup": "rbac.authorization.k8s.io"}
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": role["metadata"]["name"]}
    admin.call(
        "POST", f"{place}/rolebindings", {"metadata": {"name": "site"}, "roleRef": reference, "subjects": [subject]}
    )
    allow_all(admin, namespace)
    return Site(site_plane, namespace, folder / "code", folder, lease, [])


@dataclass
class Hub:
    """The hub's side, with the CLI. ports: of its operator, behind the gateway."""

    plane: ControlPlane
    cli: Path
    begin: Callable[..., Operator]
    ports: Ports
    operators: list[Operator] = field(default_factory=list)

    def start(self, *more: str, source: Path | None = None) -> None:
        """Start the hub's operator, always at the same port. source: the folder of another version."""
        self.operators.append(self.begin(*before_operator.options(self.ports), *more, source=source))

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command of the CLI as the hub's administrator."""
        command = [str(self.cli), *arguments, "--kubeconfig", str(self.plane.kubeconfig(ADMIN))]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    def status(self, site: str) -> Any:
        """Return the status of a FederatedSite."""
        return (self.plane.user(ADMIN).get(names.FEDERATED_SITE, SYSTEM, site) or {}).get("status") or {}

    def condition(self, site: str, kind: str) -> str:
        """Return the reason of a FederatedSite's condition."""
        return next((str(c["reason"]) for c in self.status(site).get("conditions") or () if c["type"] == kind), "")


@pytest.fixture
def hub(plane: ControlPlane, cli: Path, start_operator: Callable[..., Operator], tmp_path: Path) -> Iterator[Hub]:
    """The hub, with its operator and its gateway."""
    made = Hub(plane, cli, start_operator, Ports(reserve_port(), reserve_port(), reserve_port()))
    with before_operator.running(tmp_path, "fedjob.local", made.ports):
        made.start(submitter_policy.OPTION)
        yield made
    admin = plane.user(ADMIN)
    for raw in admin.list(names.FEDERATED_SITE, SYSTEM):
        if raw["spec"].get("type") == "Remote":  # a rotation of the CA in a later test would wait for it
            admin.delete(names.FEDERATED_SITE, SYSTEM, raw["metadata"]["name"])


def invited(hub: Hub, site: Site, name: str, namespace: str) -> None:
    """Invite a site and store the code where its operator reads it."""
    until("the hub to lead", lambda: "initial list complete" in hub.operators[-1].log.read_text())
    found = hub.run("site", "invite", name, "--allow", namespace)
    assert found.returncode == 0, found.stderr
    site.code.write_text(found.stdout)


def approved(hub: Hub, site: Site, name: str) -> None:
    """Approve the key that the site shows, and wait until it is connected."""
    _, message = until("the site to ask for approval", lambda: (now := site.connection())[0] == "NeedsApproval" and now)
    done = hub.run("site", "approve", name, message.split()[-1])
    assert done.returncode == 0, done.stderr
    until("the site to be connected", lambda: site.connection()[0] == "Connected")


@pytest.fixture
def joined(hub: Hub, site: Site, namespace: str, request: pytest.FixtureRequest) -> str:
    """A site that is connected to the hub. Its name. A parameter has further options of the hub."""
    if options := getattr(request, "param", ()):
        hub.operators[-1].stop()
        hub.start(*options)
    name = f"hospital-{namespace}"[:63].rstrip("-")
    invited(hub, site, name, namespace)
    site.start()
    approved(hub, site, name)
    return name


@pytest.fixture
def training(joined: str, site: Site, admin: Kube, namespace: str, kubelet: Kubelet) -> TheJob:
    """A job that trains at the site."""
    spec = {
        "workflow": {"type": "FedAvg", "rounds": 3},
        "trainer": {"files": {"train.py": "print()"}},
        "sites": [{"name": joined}],
    }
    admin.create(names.FEDERATED_JOB, namespace, "digits", spec=spec)
    job = TheJob(admin, namespace, "digits")
    kubelet.run(names.SERVER, 1)
    Kubelet(site.admin, site.namespace).run(names.CLIENT, 1)
    until("the hub to see the site run", lambda: [s["state"] for s in job.status.get("sites") or ()] == ["Running"])
    return job


@pytest.mark.nightly
def test_a_site_keeps_its_budget_and_its_ledger_to_itself(
    joined: str, site: Site, admin: Kube, namespace: str, kubelet: Kubelet
) -> None:
    policy = {
        "pods": {"stateClaim": "state"},
        "budgets": [{"name": "patients", "epsilon": 4}],
        "data": [{"name": "ct", "claim": "ct", "budget": "patients"}],
        "rules": [{"name": "all", "images": [{"repository": "example/runtime"}], "commands": [["train"]]}],
    }
    site.admin.patch(names.SITE_POLICY, site.namespace, "default", {"spec": policy})
    spec = {"workflow": {"rounds": 3}, "trainer": {"command": ["train"]}, "sites": [{"name": joined, "data": "ct"}]}
    spec |= {"model": {"initial": {"object": "a:b"}}, "privacy": {"differential": {"unit": "Site", "epsilon": 3}}}
    admin.create(names.FEDERATED_JOB, namespace, "first", spec=spec)
    digest = until("a digest", lambda: re.search(r"digest: (\w{64})", str(site.site_jobs())))[1]
    approval = {"spec": {"approval": {"decision": "Approved", "digest": digest}}}
    site.admin.patch(names.SITE_JOB, site.namespace, site.site_jobs()[0]["metadata"]["name"], approval)
    kubelet.run(names.SERVER, 1)
    Kubelet(site.admin, site.namespace).run(names.CLIENT, 1)
    admin.create(names.FEDERATED_JOB, namespace, "second", spec=spec)
    until("the job to fail", lambda: TheJob(admin, namespace, "second").condition("Failed")[0] == "True")
    at_the_hub = str([admin.list(kind, namespace) for kind in (names.FEDERATED_JOB, names.SITE_JOB, names.CONFIG_MAP)])
    assert "would bring it to 4.45 of 4" in at_the_hub
    assert "patients" not in at_the_hub
    until("the column", lambda: "ε 3/4" in site.plane.kubectl("get", "sitepolicy", "-n", site.namespace))


def test_a_job_runs_at_a_site_in_another_cluster(training: TheJob, site: Site, kubelet: Kubelet, hub: Hub) -> None:
    assert not kubelet.pods(names.CLIENT), "the hub runs no clients of a site in another cluster"
    [assigned] = site.site_jobs()
    assert assigned["spec"]["server"]["address"] == f"{before_operator.ADDRESS}:{before_operator.PORT}"
    assert assigned["spec"]["server"]["name"].endswith(f".{training.namespace}.jobs.fedjob.local")


@pytest.mark.nightly
def test_a_site_whose_script_has_failed_runs_again_and_loses_the_job_when_it_is_removed(
    training: TheJob, site: Site, kubelet: Kubelet, hub: Hub, namespace: str
) -> None:
    there = Kubelet(site.admin, site.namespace)
    training.edit(failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    until("the new budget", lambda: site.site_jobs()[0]["spec"]["restarts"]["allowed"] == 0)
    for attempt in (1, 2):
        there.end(there.run(names.CLIENT, 1)[0], 3)
        training.wait("Failed", "True", "QuorumUnreachable")
        assert (training.status["attempt"], site.site_jobs()[0]["status"]["attempt"]) == (attempt, attempt)
        if attempt == 2:
            training.edit(sites=[{"name": sites_of(namespace)[0]}])
        resumed = hub.run("resume", "digits", "-n", namespace)
        assert resumed.returncode == 0, resumed.stderr
        kubelet.run(names.SERVER, 1)
    until("the SiteJob to go", lambda: not site.site_jobs())
    kubelet.run(names.CLIENT, 1)


@pytest.mark.nightly
def test_a_denial_outlasts_the_clean_up_of_a_failed_job(training: TheJob, site: Site, hub: Hub, namespace: str) -> None:
    def assigned() -> str:
        return str(site.site_jobs()[0]["metadata"]["annotations"][names.ASSIGNMENT_ANNOTATION])

    def answer(approval: Any) -> None:
        name = site.site_jobs()[0]["metadata"]["name"]
        site.admin.patch(names.SITE_JOB, site.namespace, name, {"spec": {"approval": approval}})

    training.edit(cleanPodPolicy="All")
    answer({"decision": "Denied", "digest": "0" * 8})
    for attempt in (1, 2):
        until("the failure", lambda n=attempt: (training.status["state"], training.status["attempt"]) == ("Failed", n))
        assert "Denied" in str(training.status)
        until("the hub to withdraw the job", lambda: not assigned())
        assert site.site_jobs()[0]["spec"]["job"]["attempt"] == attempt
        if attempt == 1:
            hub.run("resume", "digits", "-n", namespace)
    assert not site.admin.list(names.JOB, site.namespace)
    answer(None)
    until("the SiteJob to go", lambda: not site.site_jobs())


@pytest.mark.nightly
@pytest.mark.parametrize("release", [None, releases.LATEST])
def test_a_site_in_another_cluster_decides_with_the_commands(
    training: TheJob, site: Site, hub: Hub, kubelet: Kubelet, release: str | None, tmp_path: Path
) -> None:
    def at_the_site(*arguments: str) -> str:
        place = "-n", site.namespace, "--kubeconfig", str(site.plane.kubeconfig(ADMIN))
        done = subprocess.run([hub.cli, *arguments, *place], capture_output=True, text=True, timeout=100, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    if release:
        site.operators[-1].stop()
        site.start(source=releases.unpack(release, tmp_path / "old"))
    there = Kubelet(site.admin, site.namespace)
    rule = {"name": "manual", "images": [{"repository": "example/runtime"}], "inlineCode": "Allow"}
    site.admin.patch(names.SITE_POLICY, site.namespace, "default", {"spec": {"rules": [rule]}})
    until("the job to wait", lambda: "NeedsApproval" in at_the_site("approvals"))
    until("the pod to go", lambda: there.bury() or not there.pods(names.CLIENT))
    digest = json.loads(at_the_site("approvals", "digits", "-ojson"))["digest"]
    at_the_hub = hub.run("approve", "digits", "--digest", digest, "-n", training.namespace)
    assert at_the_hub.returncode == 3
    assert "this is the hub's copy" in at_the_hub.stderr

    assert "approved by admin" in at_the_site("approve", "digits", "--digest", digest, "--timeout=60s")
    kubelet.run(names.SERVER, 1)
    there.run(names.CLIENT, 1)
    training.edit(cleanPodPolicy="All")
    at_the_site("deny", "digits", "--reason", "no consent", "--yes", "--timeout=60s")
    until("the failure", lambda: training.status["state"] == "Failed")
    assert "reason: no consent" in str(training.status)
    until("the withdrawal", lambda: "Denied (ended)" in at_the_site("approvals", "--all"))
    at_the_site("approve", "digits", "--digest", digest, "--lift-denial", "--timeout=60s")
    until("the SiteJob to go", lambda: not site.site_jobs())


@pytest.mark.security
def test_no_script_outlives_the_release_of_the_site(training: TheJob, site: Site) -> None:
    """Uninstalling removes the operator and the policy. This SiteJob is older than the policy."""
    [assigned] = site.site_jobs()
    site.operators[-1].stop()
    site.admin.patch(
        names.SITE_JOB, site.namespace, assigned["metadata"]["name"], {"metadata": {"ownerReferences": None}}
    )
    operator = site.start()
    owners = until("an owner", lambda: site.site_jobs()[0]["metadata"].get("ownerReferences"))
    assert owners == assigned["metadata"]["ownerReferences"]
    operator.kill()
    site.admin.delete(names.SITE_POLICY, site.namespace, "default")
    until("the Jobs to go", lambda: not site.admin.list(names.JOB, site.namespace), 120.0)
    log = site.admin.get(names.CONFIG_MAP, site.namespace, "fj-audit-000001")["data"]["entries.jsonl"]
    assert log.count('"event":"start"') == 1, "the site's audit log outlives them"


@pytest.mark.nightly
@pytest.mark.parametrize("what", ["release", "namespace"])
def test_the_hub_learns_of_an_uninstall_but_takes_no_restart_for_one(
    training: TheJob, hub: Hub, site: Site, joined: str, what: str
) -> None:
    assert site.operators[-1].stop() == 0
    assert "uninstalled" not in hub.status(joined)["connection"]
    operator = site.start()
    until("the site to connect", lambda: "connection to the hub: Connected" in operator.log.read_text())
    if what == "release":  # in Helm's order
        site.admin.call("DELETE", f"{RBAC}/namespaces/{site.namespace}/rolebindings/site")
        site.admin.delete(names.SITE_POLICY, site.namespace, "default")
        until("the SiteJob to go", lambda: not site.site_jobs())
    else:
        site.admin.call("DELETE", names.NAMESPACE.path("", site.namespace))
    operator.stop()
    until("the job to tell", lambda: training.status["sites"][0].get("reason") == "SiteUninstalled")
    until("the site to tell", lambda: hub.condition(joined, "Connected") == "SiteUninstalled")


@pytest.mark.nightly
def test_a_job_whose_namespace_was_replaced_without_an_operator_ends_once_that_grants_access(
    training: TheJob, hub: Hub, site: Site, admin: Kube, kubelet: Kubelet
) -> None:
    hub.operators[-1].stop()
    limited.delete_namespace(admin, kubelet, again=True)
    grant(admin, SYSTEM, EVERYWHERE, OWN)
    try:
        with limited.reading_namespaces(admin):
            options = *before_operator.options(hub.ports), "--watch-namespaces", training.namespace
            hub.begin(*options, token=LIMITED)
            assert site.site_jobs(), "the hub cannot tell it from a revoked permission"
            grant(admin, training.namespace, EVERYWHERE)
            until("the SiteJob to go", lambda: not site.site_jobs())
    finally:
        withdraw(admin, SYSTEM)


@pytest.mark.nightly
def test_a_job_deleted_while_the_site_is_away_ends_there_on_its_return(training: TheJob, site: Site) -> None:
    site.operators[0].kill()
    training.kube.delete(names.FEDERATED_JOB, training.namespace, training.name)
    site.start()
    until("the SiteJob and its Jobs to go", lambda: not site.site_jobs())
    until("its Jobs to go", lambda: not site.admin.list(names.JOB, site.namespace))


@pytest.mark.nightly
def test_a_job_that_a_restored_hub_does_not_know_continues_for_a_while(
    training: TheJob, site: Site, hub: Hub, joined: str
) -> None:
    """The backup is older than the job: neither it nor its assignment exist."""
    hub.operators[-1].kill()
    training.kube.delete(names.FEDERATED_JOB, training.namespace, training.name)
    until("the hub's SiteJob to go", lambda: not training.kube.list(names.SITE_JOB, training.namespace))
    status = {"connection": {"jobs": None}}
    training.kube.patch(names.FEDERATED_SITE, SYSTEM, joined, {"status": status}, "/status")
    until("the site to miss the hub", lambda: site.connection()[0] == "HubUnreachable")
    hub.start()
    until("the site to be connected", lambda: site.connection()[0] == "Connected")
    site.operators[-1].stop()
    assert site.site_jobs(), "the hub may have lost it by mistake"
    site.start("--unknown-job-seconds", "1")
    until("the SiteJob to go", lambda: not site.site_jobs())


@pytest.mark.nightly
def test_a_site_pauses_a_job_that_its_hub_may_adopt_and_continues_it_in_the_same_site_job(
    plane, admin, kubelet, training, site, hub
):
    job, at_site = training, Kubelet(site.admin, site.namespace)
    spec, [before] = job.raw["spec"], site.site_jobs()
    hub.operators[-1].kill()
    plane.kubectl("delete", "federatedjob", job.name, "--namespace", job.namespace, "--cascade=orphan")
    [claim] = admin.list(names.VOLUME_CLAIM, job.namespace)
    restored = {"annotations": {CLAIM_UID_ANNOTATION: "of-the-lost-cluster"}}
    admin.patch(names.VOLUME_CLAIM, job.namespace, claim["metadata"]["name"], {"metadata": restored})
    # The site is further than the backup.
    further = {"job": {"attempt": 3}, "restarts": {"forgiven": 2}}
    site.admin.patch(names.SITE_JOB, site.namespace, before["metadata"]["name"], {"spec": further})

    hub.start()
    until("the site to pause the job", lambda: site.site_jobs()[0]["spec"].get("suspend"), 120)
    until("its pods to go", lambda: at_site.bury() or not at_site.live(names.CLIENT))

    metadata = {"annotations": {ADOPT_ANNOTATION: claim["metadata"]["name"]}}
    admin.create(names.FEDERATED_JOB, job.namespace, job.name, metadata=metadata, spec=spec)
    until("the adoption", lambda: kubelet.bury() or job.status.get("attempt") == 101)
    until(
        "the earlier server to go",
        lambda: kubelet.bury() or all(pod["status"]["phase"] == "Pending" for pod in kubelet.pods(names.SERVER)),
    )
    kubelet.run(names.SERVER, 1)
    at_site.run(names.CLIENT, 1)
    [after] = site.site_jobs()
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert (after["spec"]["job"]["attempt"], after["spec"]["restarts"]["forgiven"]) == (101, 2)

    admin.delete(names.FEDERATED_JOB, job.namespace, job.name)
    until("the SiteJob to go with the job", lambda: not site.site_jobs())


def test_a_join_code_works_for_one_key_and_a_copied_identity_in_one_place(
    hub: Hub, site: Site, joined: str, new_site: Callable[[], Site]
) -> None:
    other = new_site()
    other.code.write_text(site.code.read_text())
    operator = other.start()
    until("the second to be refused", lambda: other.connection()[0] == "CodeUsed")
    operator.kill()
    copied = site.admin.get(names.SECRET, site.namespace, names.SITE_SECRET)
    other.admin.create(names.SECRET, other.namespace, names.SITE_SECRET, data=copied["data"])
    other.start()
    until("the copy to be refused", lambda: other.connection()[0] == "ClusterMismatch")
    until("the original to be connected", lambda: hub.condition(joined, "Connected") == "Connected")


def watched(hub: Hub, site: Site) -> contextlib.AbstractContextManager[Prometheus]:
    """Return a Prometheus that scrapes the running replicas of both."""
    ports = [hub.ports.metrics], [one.metrics for one in site.operators if one.alive]
    return hub_and_site(Helm(Path(os.environ[BINARIES], "helm"), site.folder), *ports, site.namespace)


@pytest.fixture
def watching(hub: Hub, site: Site, joined: str) -> Iterator[Prometheus]:
    """A Prometheus that has seen the site connected, at both ends."""
    with watched(hub, site) as found:
        until("both ends in Prometheus", lambda: connected(found, joined) == [1, 1])
        yield found


def connected(watching: Prometheus, name: str) -> list[float]:
    """Return the samples of a site's connection: the hub's, then the site's."""
    queries = f'fedjob_site_connected{{site="{name}"}}', "fedjob_hub_connected"
    return [value for query in queries for value in watching.query(query).values()]


def test_a_revoked_site_is_refused_until_it_is_approved_again(
    hub: Hub, site: Site, joined: str, watching: Prometheus
) -> None:
    board = json.loads((ROOT / "charts" / "fedjob" / "files" / "dashboard.json").read_text())
    panels = {panel["title"]: panel["targets"][0]["expr"] for panel in board["panels"] if "targets" in panel}
    assert watching.query(panels["Sites in other clusters"])[joined,] == 1
    assert -1 < watching.query(panels["Time since last contact"])[joined,] < 60
    left = watching.query('min by (role) (fedjob_certificate_not_after_timestamp_seconds{pod=~"site.*"}) - time()')
    assert 6.9 * 86400 < left["site-operator",] < 7 * 86400 < left["authority",]
    assert not watching.query('{__name__=~"fedjob_(site|hub)_.*", exported_namespace!=""}')
    assert hub.run("site", "revoke", joined).returncode == 0
    until("the site's alert", lambda: watching.holds("FedjobHubDisconnected") and connected(watching, joined) == [0, 0])
    assert watching.query("sum by (reason) (fedjob_hub_connection_info)") == {("NotApproved",): 1}
    assert not watching.holds("FedjobRemoteSiteDisconnected")
    until("the site to learn it", lambda: site.connection()[0] == "NotApproved")
    until("the hub to show it", lambda: hub.condition(joined, "Enrolled") == "NotApproved")
    listed = json.loads(hub.run("site", "list", "-o", "json").stdout)["items"]
    assert [each["spec"]["approved"] for each in listed if each["metadata"]["name"] == joined] == [False]
    wrong = hub.run("site", "approve", joined, "0123456789ab")
    assert (wrong.returncode, "another key" in wrong.stderr) == (3, True)
    assert hub.run("site", "approve", joined, hub.status(joined)["enrolment"]["key"][:12]).returncode == 0
    until("the site to be connected", lambda: site.connection()[0] == "Connected")
    until("the alert to end", lambda: not watching.holds("FedjobHubDisconnected"))


@pytest.mark.nightly
def test_the_alerts_of_a_site_follow_approvals_a_silent_hub_a_new_leader_and_an_outage(
    training: TheJob, hub: Hub, site: Site, joined: str
) -> None:
    first, [assigned] = site.operators[0], site.site_jobs()
    second, name = site.start(identity="site-2"), assigned["metadata"]["name"]
    waiting = f'fedjob_site_waiting_approvals{{site="{joined}"}}'
    with watched(hub, site) as watching:
        until("three replicas", lambda: watching.query("sum(up)") == {(): 3})
        until("one sample from each end", lambda: connected(watching, joined) == [1, 1])
        until("no alert of the site", lambda: not watching.query(f'ALERTS{{namespace="{site.namespace}"}}'))

        [rule] = site.admin.get(names.SITE_POLICY, site.namespace, "default")["spec"]["rules"]
        manual = {"spec": {"rules": [{**rule, "approval": "Manual"}]}}
        site.admin.patch(names.SITE_POLICY, site.namespace, "default", manual)
        until("both ends to count the job", lambda: list(watching.query(waiting).values()) == [1, 1])
        assert not watching.holds("FedjobApprovalWaiting")
        earlier = f"{datetime.now(UTC) - timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}"
        conditions = [{**one, "lastTransitionTime": earlier} for one in site.site_jobs()[0]["status"]["conditions"]]
        site.admin.patch(names.SITE_JOB, site.namespace, name, {"status": {"conditions": conditions}}, "/status")
        until("the alert", lambda: "for 2h" in watching.firing(site.namespace).get("FedjobApprovalWaiting", ""))

        first.kill()
        of_the_second = f'fedjob_site_approval_wait_seconds{{pod="site-{second.metrics}"}} > 7200'
        until("the new leader to know the age", lambda: watching.query(of_the_second), 60)
        until("it to be connected", lambda: connected(watching, joined) == [1, 1])
        training.kube.delete(names.FEDERATED_JOB, training.namespace, training.name)
        until("the alert to end", lambda: not watching.holds("FedjobApprovalWaiting"))

        os.kill(hub.operators[-1].pid, signal.SIGSTOP)  # connections stay open, and nothing answers
        until("the site to notice", lambda: watching.query('fedjob_hub_connection_info{reason="HubUnreachable"}'), 90)
        until("the hub to be missed", lambda: watching.holds("FedjobOperatorAbsent"))
        hub.operators[-1].kill()
        assert not watching.holds("FedjobSiteOperatorAbsent")
        second.kill()
        until("the site to be missed", lambda: watching.holds("FedjobSiteOperatorAbsent"))
    hub.start()
    shutil.rmtree(site.folder / "tsdb")
    with watched(hub, site) as watching:
        until("the new hub to miss the site", lambda: watching.holds("FedjobRemoteSiteDisconnected"), 90)
        training.kube.delete(names.FEDERATED_SITE, SYSTEM, joined)
        until("its series to vanish", lambda: not watching.query(f'{{__name__=~"fedjob_.*", site="{joined}"}}'))


# Whatever happens, it joins again. Each line of `events` has a time.
STUBBORN = """
import time
import numpy as np
import fedjob
from fedjob.client.client import Client

def note(what):
    with open("events", "a") as events:
        print(what, time.time(), file=events)

while True:
    try:
        with Client({"w": np.zeros(1 << 18, np.float32)}) as client:
            while (got := client.receive()) is not None:
                note("received")
                time.sleep(0.05)
                if client.send(fedjob.FLModel(params=dict(w=got.params["w"] + 1))).accepted:
                    note("sent")
    except fedjob.FedJobError:
        note("refused")
        time.sleep(0.5)
"""


@pytest.mark.security
def test_a_revoked_site_that_keeps_calling_is_cut_off_until_it_is_approved(
    hub: Hub, site: Site, joined: str, admin: Kube, namespace: str, kubelet: Kubelet, tmp_path: Path
) -> None:
    """The server and the clients are real processes, which go on when their pods are deleted.

    With `-s` it prints the seconds since the start of the command; REVOCATIONS=N repeats that.
    """
    near, port = sites_of(namespace)[0], reserve_port()
    spec = {"workflow": {"rounds": 9999, "quorum": 1}, "trainer": {"files": {"train.py": "print()"}}}
    admin.create(names.FEDERATED_JOB, namespace, "digits", spec={**spec, "sites": [{"name": joined}, {"name": near}]})
    job, events = TheJob(admin, namespace, "digits"), tmp_path / "far" / "events"
    [server] = kubelet.run(names.SERVER, 1)
    clients = {"near": kubelet, "far": Kubelet(site.admin, site.namespace)}
    path = f"v1alpha1/namespaces/{namespace}/federatedjobs/digits/progress"
    report = {"url": f"https://127.0.0.1:{hub.ports.reports}/{path}", "server_name": "hub.test"}

    def times(*kinds: str) -> list[float]:
        lines = events.read_text().split("\n")[:-1] if events.exists() else []
        return [float(line.split()[1]) for line in lines if line.startswith(kinds)]

    def is_revoked_since() -> float | None:
        return None if admin.get(names.FEDERATED_SITE, SYSTEM, joined)["spec"]["approved"] else time.time()

    def contributors() -> list[set[str]]:
        return [set(record.contributors) for record in read_history(tmp_path / "server" / "run" / "history.jsonl")]

    with contextlib.ExitStack() as stack:
        address, run = f"127.0.0.1:{port}", pod_processes.running
        stack.enter_context(
            run(admin, server, tmp_path / "server", "-m", "fedjob.server", listen=address, report=report)
        )
        for name, node in clients.items():
            [pod] = node.run(names.CLIENT, 1)
            stack.enter_context(run(node.kube, pod, tmp_path / name, "-c", STUBBORN, server=address))
        until("both sites to train", lambda: {joined, near} in contributors())

        for _ in range(int(os.environ.get("REVOCATIONS", "1"))):
            refusals, began = len(times("refused")), time.time()
            with ThreadPoolExecutor() as pool:
                command = pool.submit(hub.run, "site", "revoke", joined)
                stored = until("the revocation to be stored", is_revoked_since)
            assert command.result().returncode == 0
            cut = until("the server to refuse the site", lambda n=refusals: times("refused")[n:])[0]
            rounds, last = len(contributors()) + 1, max(times("received", "sent"))
            print(f"stored {stored - began:.1f} s, last transfer {last - began:.1f} s, cut off {cut - began:.1f} s")  # noqa: T201
            until("the site to stop its client", lambda: not site.admin.list(names.JOB, site.namespace))
            until("further calls", lambda n=refusals: len(times("refused")) > n + 2)
            later = until("further rounds", lambda n=rounds: contributors()[n + 2 :] and contributors()[n:])
            assert all(each == {near} for each in later)
            assert max(times("received", "sent")) < cut
            assert job.condition("Degraded") == ("True", "SiteRefused")

            key = hub.status(joined)["enrolment"]["key"]
            assert hub.run("site", "approve", joined, key).returncode == 0
            until("the site to train again", lambda: contributors()[-1] == {joined, near})
            until("the site to have its job again", lambda: site.admin.list(names.JOB, site.namespace))

    for verb, approves in (("revoke", False), ("approve", True)):
        assert hub.run("site", verb, near).returncode == 0
        assert admin.get(names.FEDERATED_SITE, SYSTEM, near)["spec"]["approved"] == approves
    admin.delete(names.FEDERATED_SITE, SYSTEM, joined)
    until("the deleted site to stop its client", lambda: not site.admin.list(names.JOB, site.namespace))
    admin.delete(names.FEDERATED_JOB, namespace, "digits")


@pytest.mark.nightly
def test_a_site_key_is_rotated_and_restored_by_the_guide_and_outlasts_the_release(
    hub: Hub, site: Site, joined: str, admin: Kube, namespace: str, kubelet: Kubelet, tmp_path: Path
) -> None:
    far, near = SiteAdmin(site.plane, site.namespace, tmp_path), SiteAdmin(hub.plane, namespace, tmp_path)
    for each in (far, near):
        each.allow_swarm()
    sites = [{"name": joined, "args": ["--far"]}, {"name": sites_of(namespace)[0]}]
    spec = {"workflow": {"type": "Swarm", "rounds": 3}, "trainer": {"files": {"train.py": "print()"}}, "sites": sites}
    admin.create(names.FEDERATED_JOB, namespace, "swarm", spec={**spec, "failurePolicy": {"siteRestarts": 9}})
    kubelet.run(names.SERVER, 1)
    node = Kubelet(site.admin, site.namespace)

    def signer_of_the_next_run() -> str:
        node.end(*node.run(names.CLIENT, 1), 1)
        return far.card(*node.run(names.CLIENT, 1)).signed_by()

    first, other = far.card(*node.run(names.CLIENT, 1)), near.card(*kubelet.run(names.CLIENT, 1))
    assert first.terms == other.terms
    assert (far.reason(), far.status["peerTrust"]) == ("KeptBySite", "Hub")
    assert far.status["siteKey"] == first.signed_by() != other.signed_by()

    backup, restore = pages.blocks_under(GUIDE, "Back up")
    announce, switch = pages.blocks_under(GUIDE, "Rotate")
    far.paste(backup)
    second = far.paste(announce)
    assert signer_of_the_next_run() == first.signed_by() != second
    far.paste(switch)
    assert signer_of_the_next_run() == second
    until("the new key", lambda: (far.status["siteKey"], far.status.get("nextSiteKey")) == (second, None))

    site.admin.patch(names.SECRET, site.namespace, names.SITE_KEY_SECRET, {"stringData": {"site.key": "damaged"}})
    until("the damage", lambda: far.reason() == "SiteKeyInvalid" and "siteKey" not in far.status)
    assert signer_of_the_next_run() == ""
    far.paste(restore)
    until("the restored key", lambda: far.status.get("siteKey") == first.signed_by())

    site.operators[-1].stop()
    site.admin.delete(names.SITE_POLICY, site.namespace, "default")
    site.admin.delete(names.SECRET, site.namespace, names.SITE_SECRET)
    allow_all(site.admin, site.namespace)
    invited(hub, site, joined, namespace)
    site.start()
    approved(hub, site, joined)
    assert far.status["siteKey"] == first.signed_by()


SHORT = ("--certificate-seconds", "20", "--authority-seconds", "3600")


@pytest.mark.nightly
@pytest.mark.parametrize("joined", [SHORT], indirect=True)
def test_certificates_renew_while_a_job_runs_also_after_a_restart_of_the_hub(
    hub: Hub, site: Site, joined: str, training: TheJob
) -> None:
    [client] = site.admin.list(names.POD, site.namespace)
    [assigned] = site.site_jobs()

    def keys() -> tuple[str, str]:
        secret = site.admin.get(names.SECRET, site.namespace, assigned["metadata"]["name"])
        return hub.status(joined)["enrolment"]["key"], secret["data"]["tls.crt"]

    def renewed(before: tuple[str, str]) -> bool:
        return not set(before) & set(keys())

    for restart in (False, True, False):
        before = keys()
        if restart:
            hub.operators[-1].kill()
            hub.start(*SHORT)
        until("both certificates to be renewed", partial(renewed, before), 60.0)
    assert [pod["metadata"]["uid"] for pod in site.admin.list(names.POD, site.namespace)] == [client["metadata"]["uid"]]
    until("the site to be connected", lambda: site.connection()[0] == "Connected")


@pytest.mark.security
def test_a_site_stays_connected_until_its_next_join_code_is_approved(
    hub: Hub, site: Site, joined: str, namespace: str, training: TheJob
) -> None:
    before, [assigned] = hub.status(joined)["enrolment"]["key"], site.site_jobs()
    invited(hub, site, joined, namespace)
    until("the new key to be seen", lambda: hub.status(joined)["enrolment"].get("requestedKey") not in (None, before))
    code = site.code.read_text()
    site.code.write_text("fedjob1.damaged")
    until("the damaged code to be read", lambda: "invalid join code" in site.operators[-1].log.read_text())
    assert site.connection()[0] == "Connected"
    site.code.write_text(code)
    key = hub.status(joined)["enrolment"]["requestedKey"]
    assert hub.run("site", "approve", joined, key).returncode == 0
    until("the site to use it", lambda: hub.status(joined)["enrolment"]["key"] == key)
    assert [each["metadata"]["uid"] for each in site.site_jobs()] == [assigned["metadata"]["uid"]], "its job goes on"


@pytest.mark.nightly
def test_a_hub_that_is_built_anew_from_its_ca_and_manifests_gets_its_sites_back(
    hub: Hub, site: Site, joined: str, admin: Kube
) -> None:
    """The FederatedSites come from a repository, without a status. The key of each site is approved once more."""
    hub.operators[-1].kill()
    spec = admin.get(names.FEDERATED_SITE, SYSTEM, joined)["spec"]
    admin.delete(names.FEDERATED_SITE, SYSTEM, joined)
    until("the old registration to go", lambda: admin.get(names.FEDERATED_SITE, SYSTEM, joined) is None)
    admin.create(names.FEDERATED_SITE, SYSTEM, joined, spec={**spec, "remote": {}})
    hub.start()
    approved(hub, site, joined)


@pytest.mark.nightly
@pytest.mark.parametrize("joined", [SHORT], indirect=True)
def test_a_rotation_of_the_ca_waits_for_a_site_that_is_away(hub: Hub, site: Site, joined: str, admin: Kube) -> None:
    site.operators[-1].kill()
    authority = admin.get(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)
    asked = {"metadata": {"annotations": {names.ROTATE_ANNOTATION: "now"}}}
    admin.patch(names.SECRET, SYSTEM, names.AUTHORITY_SECRET, asked)

    def secret() -> Any:
        return admin.get(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)

    until("the next CA", lambda: "next.crt" in secret()["data"])
    until("its log to name the site", lambda: f"site {joined}" in hub.operators[-1].log.read_text())
    time.sleep(25)  # longer than a certificate lives
    assert secret()["data"]["tls.crt"] == authority["data"]["tls.crt"], (
        "the site could not verify the hub on its return"
    )
    site.start()
    until("the next CA to sign", lambda: secret()["data"]["tls.crt"] != authority["data"]["tls.crt"], 90.0)
    until("the old one to go", lambda: "previous.crt" not in secret()["data"], 90.0)
    until("the site to be connected", lambda: site.connection()[0] == "Connected")


@pytest.mark.security
def test_each_fault_of_a_join_code_has_its_reason(
    hub: Hub, new_site: Callable[[], Site], namespace: str, admin: Kube
) -> None:
    name = f"late-{namespace}"[:63].rstrip("-")
    site = new_site()
    site.start()
    until("the missing code", lambda: site.connection()[0] == "NoJoinCode")
    invited(hub, site, name, namespace)
    good = join_code.read(site.code.read_text())
    stranger = pki.create("other.example", datetime.now(UTC), timedelta(days=1)).bundle.decode()
    site.code.write_text(join_code.write(replace(good, ca_bundle=stranger)))
    until("the wrong CA", lambda: site.connection()[0] == "TlsIntercepted")
    assert "CN=" in site.connection()[1], "it names the issuer of the certificate that it has seen"
    site.code.write_text(join_code.write(replace(good, secret="s" * 43)))
    until("the wrong secret", lambda: site.connection()[0] == "InvalidCode")
    invitation = {"secretDigest": good.digest, "expiresAt": "2026-01-01T00:00:00Z"}
    admin.patch(names.FEDERATED_SITE, SYSTEM, name, {"spec": {"remote": {"invitation": invitation}}})
    site.code.write_text(join_code.write(good))
    until("the expired code", lambda: site.connection()[0] == "CodeExpired")


@pytest.mark.nightly
def test_a_site_connects_through_a_proxy_that_asks_for_a_password(
    hub: Hub, site: Site, namespace: str, tmp_path: Path
) -> None:
    name = f"proxied-{namespace}"[:63].rstrip("-")
    invited(hub, site, name, namespace)
    with proxy.running(tmp_path) as through:
        refused = site.start("--proxy-url", through.url("wrong"))
        until("the proxy to refuse", lambda: site.connection()[0] == "ProxyRefused")
        assert site.connection()[1].endswith("check its URL, user and password")
        refused.stop()
        assert not through.connections(before_operator.ADDRESS)
        code = site.code.read_text()
        stranger = pki.create("other.example", datetime.now(UTC), timedelta(days=1)).bundle.decode()
        site.code.write_text(join_code.write(replace(join_code.read(code), ca_bundle=stranger, secret="s" * 43)))
        site.start("--proxy-url", through.url())
        until("the wrong CA", lambda: site.connection()[0] == "TlsIntercepted")
        site.code.write_text(code)
        approved(hub, site, name)
        assert through.connections(before_operator.ADDRESS)


@pytest.mark.nightly
def test_a_stopped_replica_of_a_site_does_no_harm_when_it_wakes(training: TheJob, site: Site) -> None:
    """Another leads by then. The hub knows one of them, and the script is started once."""
    [before] = site.admin.list(names.JOB, site.namespace)
    site.start(identity="site-2")
    os.kill(site.operators[0].pid, signal.SIGSTOP)
    until("the other to lead", lambda: "initial list complete" in site.operators[1].log.read_text())
    until("the other to be connected", lambda: "Connected" in site.operators[1].log.read_text())
    os.kill(site.operators[0].pid, signal.SIGCONT)
    until("the first to exit", lambda: not site.operators[0].alive)
    assert [job["metadata"]["uid"] for job in site.admin.list(names.JOB, site.namespace)] == [before["metadata"]["uid"]]


def test_a_site_starts_nothing_that_its_own_policy_refuses(
    joined: str, site: Site, admin: Kube, namespace: str, kubelet: Kubelet
) -> None:
    """Although the policy in the job's namespace at the hub allows everything."""
    site.admin.patch(names.SITE_POLICY, site.namespace, "default", {"spec": {"rules": []}})
    sites = [{"name": joined}, {"name": sites_of(namespace)[0]}]
    spec = {"workflow": {"rounds": 3, "quorum": 1}, "trainer": {"files": {"train.py": "print()"}}, "sites": sites}
    admin.create(names.FEDERATED_JOB, namespace, "digits", spec=spec)
    job = TheJob(admin, namespace, "digits")
    kubelet.run(names.SERVER, 1)

    def states() -> dict[str, str]:
        return {entry["name"]: entry["state"] for entry in job.status.get("sites") or ()}

    until("the refusal to be shown at the hub", lambda: states().get(joined) == "Refused")
    assert not site.admin.list(names.JOB, site.namespace)


@pytest.fixture
def verified_submitters(admin: Kube, namespace: str, tmp_path: Path) -> Iterator[None]:
    """The hub's admission policy on submitters."""
    with submitter_policy.installed(admin, Helm(Path(os.environ[BINARIES], "helm"), tmp_path), namespace):
        yield


def submit_to(admin: Kube, namespace: str, site: str, name: str, **more: Any) -> TheJob:
    """Submit a job with one site."""
    spec = {"workflow": {"rounds": 1}, "trainer": {"files": {"train.py": "print()"}}, "sites": [{"name": site}]}
    admin.create(names.FEDERATED_JOB, namespace, name, spec=spec | more)
    return TheJob(admin, namespace, name)


def await_site(job: TheJob, **wanted: str) -> Any:
    """Return the entry of a job's only site once it has these values."""

    def find() -> Any:
        return next((each for each in job.status.get("sites") or () if wanted.items() <= each.items()), None)

    return until(f"a site with {wanted}", find)


@pytest.mark.nightly
def test_a_site_of_0_4_is_rejected_and_connects_with_the_same_code_once_it_has_0_5(
    hub: Hub, site: Site, admin: Kube, namespace: str, tmp_path: Path
) -> None:
    name = f"hospital-{namespace}"[:63].rstrip("-")
    invited(hub, site, name, namespace)
    old = site.start(source=releases.unpack(releases.V0_4, tmp_path / "0.4"))
    until("the site to ask for approval", lambda: site.connection()[0] == "NeedsApproval")
    assert hub.run("site", "approve", name, site.connection()[1].split()[-1]).returncode == 0
    job = submit_to(admin, namespace, name, "digits")

    why = f"the site has fedjob 0.4.0, but fedjob {__version__} needs 0.5 or later; upgrade the site"
    until("the site to be rejected", lambda: site.connection()[0] == "UnsupportedVersion")
    assert why in site.connection()[1]
    until("the hub to say so", lambda: hub.condition(name, "Connected") == "UnsupportedVersion")
    assert f"{name}: {why}" in hub.run("site", "list").stderr
    assert why in await_site(job, reason="UnsupportedVersion")["message"]
    assert not site.site_jobs()

    old.stop()
    site.start(source=releases.unpack(releases.V0_5, tmp_path / "0.5"))
    await_site(job, state="Starting")
    until("the hub to say so", lambda: hub.condition(name, "Connected") == "Connected")


@pytest.mark.nightly
def test_a_rejection_in_either_direction_leaves_the_sites_jobs_running(
    hub: Hub, site: Site, training: TheJob, tmp_path: Path
) -> None:
    old = releases.unpack(releases.V0_4, tmp_path / "0.4")
    [assigned] = site.site_jobs()
    site.operators[-1].stop()
    site.start(source=old)
    until("the hub to reject the site", lambda: "the site has fedjob 0.4.0" in site.connection()[1])
    assert [raw["metadata"]["uid"] for raw in site.site_jobs()] == [assigned["metadata"]["uid"]]

    site.operators[-1].stop()
    hub.operators[-1].stop()
    hub.start(source=old)
    site.start()
    until("the site to reject the hub", lambda: "upgrade the hub" in site.connection()[1])
    assert site.connection()[0] == "UnsupportedVersion"
    assert [raw["metadata"]["uid"] for raw in site.site_jobs()] == [assigned["metadata"]["uid"]]

    hub.operators[-1].stop()
    hub.start()
    until("the site to reconnect", lambda: site.connection()[0] == "Connected")


@pytest.mark.usefixtures("verified_submitters")
@pytest.mark.parametrize("older", ["hub", pytest.param("site", marks=pytest.mark.nightly)])
def test_hub_or_site_changes_to_0_5_and_back_while_a_job_runs(
    hub: Hub, site: Site, joined: str, older: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """With each pair of versions, a new job arrives whole, and the running script is left alone."""
    limits = {"exchange": {"lastWords": "Location"}}  # else 0.5.0 would take another default, and restart the script
    site.admin.patch(names.SITE_POLICY, site.namespace, "default", {"spec": {"limits": limits}})
    training = request.getfixturevalue("training")
    changing = hub if older == "hub" else site
    [script] = site.admin.list(names.JOB, site.namespace)
    for name, source in (("mixed", releases.unpack(releases.V0_5, tmp_path / "0.5")), ("same", None)):
        changing.operators[-1].stop()
        changing.start(*([submitter_policy.OPTION] if older == "hub" else []), source=source)
        informative = {"submitter": "admin", "study": {"title": "Folds"}}
        await_site(
            submit_to(training.kube, training.namespace, joined, name, suspend=True, **informative), state="Accepted"
        )
        [spec] = [raw["spec"] for raw in site.site_jobs() if raw["spec"]["job"]["name"] == name]
        assert (spec["submitter"], spec["study"]["title"]) == ("admin", "Folds")
        assert [raw["metadata"]["uid"] for raw in site.admin.list(names.JOB, site.namespace)] == [
            script["metadata"]["uid"]
        ]
    await_site(training, state="Running")


@pytest.mark.security
def test_a_site_joins_again_after_a_leaked_ca_was_replaced(
    hub: Hub, site: Site, joined: str, admin: Kube, namespace: str
) -> None:
    before = hub.status(joined)
    hub.operators[-1].stop()
    admin.delete(names.SECRET, SYSTEM, names.AUTHORITY_SECRET)
    hub.start()
    until("the site to distrust the hub", lambda: site.connection()[0] == "TlsIntercepted")
    until("the new CA", lambda: hub.status(joined)["connection"]["caBundle"] != before["connection"]["caBundle"])
    invited(hub, site, joined, namespace)
    approved(hub, site, joined)
    assert hub.status(joined)["enrolment"]["key"] != before["enrolment"]["key"]
