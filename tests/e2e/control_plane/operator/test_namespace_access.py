"""An operator with permissions per namespace: one that denies access does not affect the others."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.conftest import allow_all
from fedjob_operator import names
from fedjob_operator.hub_api.progress import answer
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import limited
from harness.kubernetes.control_plane import ADMIN, LIMITED
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import RefusedError
from harness.kubernetes.probes import works

ROOT = Path(__file__).parents[4]
RBAC = "/apis/rbac.authorization.k8s.io/v1"
SYSTEM = "fedjob-system"
COMPLETE = json.dumps({"reason": "RoundsCompleted", "message": ""})
EVERYWHERE, OWN = yaml.safe_load_all((ROOT / "operator" / "role.yaml").read_text())


def grant(admin: Any, namespace: str, *roles: Any) -> None:
    """Grant the limited operator permissions in a namespace, as the charts do."""
    subject = {"kind": "User", "name": "limited", "apiGroup": "rbac.authorization.k8s.io"}
    for number, role in enumerate(roles):
        name, place = f"limited-{number}", f"{RBAC}/namespaces/{namespace}"
        reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name}
        admin.call("POST", f"{place}/roles", {"metadata": {"name": name}, "rules": role["rules"]})
        body = {"metadata": {"name": name}, "roleRef": reference, "subjects": [subject]}
        admin.call("POST", f"{place}/rolebindings", body)


def withdraw(admin: Any, namespace: str) -> None:
    """Revoke all of its permissions in a namespace."""
    for kind in ("rolebindings", "roles"):
        for found in admin.call("GET", f"{RBAC}/namespaces/{namespace}/{kind}")["items"]:
            if found["metadata"]["name"].startswith("limited-"):
                admin.call("DELETE", f"{RBAC}/namespaces/{namespace}/{kind}/{found['metadata']['name']}")


@pytest.fixture
def hospital(admin: Any, namespace: str, kubelet: Any) -> Iterator[Any]:
    """The kubelet of a site's own namespace, which grants the operator no permissions. The site has the same name."""
    made = str(
        admin.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "hospital-"}})["metadata"]["name"]
    )
    spec = {"approved": True, "allowedNamespaces": [namespace], "local": {"namespace": made}}
    admin.create(names.FEDERATED_SITE, SYSTEM, made, spec=spec)
    allow_all(admin, made)
    grant(admin, namespace, EVERYWHERE)
    grant(admin, SYSTEM, EVERYWHERE, OWN)
    yield type(kubelet)(admin, made)
    withdraw(admin, SYSTEM)


@pytest.fixture
def start(start_operator: Any, namespace: str, hospital: Any) -> Callable[[], Any]:
    """Start an operator that watches both namespaces."""

    def begin() -> Any:
        return start_operator("--watch-namespaces", f"{namespace},{hospital.namespace}", token=LIMITED)

    return begin


def reachable(admin: Any, site: str) -> tuple[str, str]:
    """Return status and reason of a FederatedSite's condition Reachable."""
    status = admin.get(names.FEDERATED_SITE, SYSTEM, site).get("status") or {}
    found = [c for c in status.get("conditions") or () if c["type"] == "Reachable"]
    return (found[0]["status"], found[0]["reason"]) if found else ("", "")


def entry(job: Any, site: str) -> Any:
    """Return a site's entry in a job's status."""
    return next((found for found in job.status.get("sites") or () if found["name"] == site), {})


def completes(job: Any, kubelet: Any, site: Any, until: Any) -> None:
    """Run the namespace's only server and the site's client, and complete the job."""
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    site.run(CLIENT, 1)
    kubelet.end(kubelet.live(SERVER)[0], 0, COMPLETE)
    job.wait("Complete", "True", "RoundsCompleted")


@pytest.mark.nightly
def test_a_namespace_without_the_role_does_not_block_others_and_joins_once_granted(
    admin: Any, start: Any, submit: Any, kubelet: Any, hospital: Any, until: Any
) -> None:
    site = hospital.namespace
    operator = start()
    waits = submit("waits", sites=[{"name": site}])
    waits.wait("Accepted", "False", "SiteForbidden")
    until("the site to report it", lambda: reachable(admin, site) == ("False", "Forbidden"))
    told = next(c for c in waits.status["conditions"] if c["type"] == "Accepted")["message"]
    assert told.startswith(f"{site}: the operator has no access to the site's namespace"), told
    assert f'in the namespace "{site}"' in told
    goes = submit("goes", sites=[{"name": f"a-{kubelet.namespace}"}])
    completes(goes, kubelet, kubelet, until)
    assert f'fedjob_namespace_forbidden{{watched_namespace="{site}"}} 1.0' in operator.scrape()
    assert operator.log.read_text().count("namespace denies access") == 1

    grant(admin, site, EVERYWHERE)
    completes(waits, kubelet, hospital, until)
    until("the site to be reachable", lambda: reachable(admin, site) == ("True", "Reachable"))
    assert f'fedjob_namespace_forbidden{{watched_namespace="{site}"}} 0.0' in operator.scrape()
    assert operator.alive


def test_a_namespace_that_permits_lists_but_no_watches_leaves_the_hub_ready(
    plane: Any, admin: Any, start: Any, hospital: Any, until: Any
) -> None:
    site = hospital.namespace
    rules = [{**rule, "verbs": [verb for verb in rule["verbs"] if verb != "watch"]} for rule in EVERYWHERE["rules"]]
    grant(admin, site, {"rules": rules})
    until("the Role to take effect", lambda: not forbidden(plane, site))
    operator = start()
    until("the site to report it", lambda: reachable(admin, site) == ("False", "Forbidden"))
    until("the operator to work", lambda: works(operator.metrics))
    until("a second check", lambda: re.search(r'code="403".* [2-9]\.0', operator.scrape()))
    assert "namespace grants access" not in operator.log.read_text()
    assert "watches stopped" not in operator.log.read_text()
    assert works(operator.metrics)


def forbidden(plane: Any, namespace: str) -> bool:
    """Whether the revocation has taken effect, which takes the API server a moment."""
    try:
        plane.user(LIMITED).list(names.SITE_POLICY, namespace)
    except RefusedError as error:
        return error.code == 403
    return False


@pytest.mark.nightly
def test_a_job_survives_a_namespace_that_revokes_the_role_for_a_while(
    plane: Any, admin: Any, start: Any, submit: Any, kubelet: Any, hospital: Any, until: Any
) -> None:
    site = hospital.namespace
    grant(admin, site, EVERYWHERE)
    operator = start()
    job = submit(sites=[{"name": f"a-{kubelet.namespace}"}, {"name": site}])
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    kubelet.run(CLIENT, 1)
    (client,) = hospital.run(CLIENT, 1)
    until("the site to run", lambda: entry(job, site).get("state") == "Running")

    withdraw(admin, site)
    until("the API server to forbid it", lambda: forbidden(plane, site))
    hospital.end(client, 1, "out of luck")  # open watches continue, but the writes that follow are rejected
    until("the job to report it", lambda: entry(job, site).get("reason") == "SiteForbidden")
    until("the site to report it", lambda: reachable(admin, site) == ("False", "Forbidden"))
    assert entry(job, site)["state"] == "Running", "its pod may still run"
    assert job.condition("Accepted") == ("True", "Accepted")
    kubelet.end(kubelet.live(SERVER)[0], 137, "out of memory")
    until("the second run", lambda: job.status["server"]["run"] == 2)
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    again = operator.stop(), start()
    until("the new process to lead", lambda: "fedjob_operator_leader 1.0" in again[1].scrape())
    other = submit("other", sites=[{"name": f"b-{kubelet.namespace}"}])
    other.wait("Accepted", "True", "Accepted")
    until("its server", lambda: len(kubelet.live(SERVER)) == 2)

    grant(admin, site, EVERYWHERE)
    hospital.run(CLIENT, 1)
    until("the site to run", lambda: (entry(job, site)["state"], entry(job, site).get("restarts")) == ("Running", 1))
    assert entry(job, site).get("reason") != "SiteForbidden"
    assert again[1].alive


@pytest.mark.security
def test_uninstalling_a_site_stops_its_clients_although_the_role_goes_first(
    plane: Any, admin: Any, start: Any, submit: Any, kubelet: Any, hospital: Any, until: Any, tmp_path: Path
) -> None:
    site, helm = (
        hospital.namespace,
        Helm(Path(os.environ["FEDJOB_CONTROL_PLANE"], "helm"), tmp_path, plane.kubeconfig(ADMIN)),
    )
    rules = admin.get(names.SITE_POLICY, site, "default")["spec"]["rules"]
    admin.delete(names.SITE_POLICY, site, "default")
    values = "--set", f"site.name={site}", "--set-json", f"policy.rules={json.dumps(rules)}"
    helm.run("install", "site", str(ROOT / "charts" / "fedjob-site"), "-n", site, *values)
    subjects = {"subjects": [{"kind": "User", "name": "limited", "apiGroup": "rbac.authorization.k8s.io"}]}
    admin.call(
        "PATCH", f"{RBAC}/namespaces/{site}/rolebindings/fedjob-operator", subjects, "application/merge-patch+json"
    )
    start()
    job = submit(sites=[{"name": f"a-{kubelet.namespace}"}, {"name": site}], workflow={"rounds": 3, "quorum": 1})
    kubelet.run(SERVER, 1)
    hospital.run(CLIENT, 1)
    until("the site to run", lambda: entry(job, site).get("state") == "Running")

    def is_idle() -> bool:
        """A refused request would end the watch before the policy goes. Lists follow a watch's start by 2 s."""
        before = len([each for each in plane.audit("limited") if site in each["requestURI"]])
        time.sleep(3)
        return before == len([each for each in plane.audit("limited") if site in each["requestURI"]])

    until("the operator to finish its writes", is_idle)
    helm.run("uninstall", "site", "-n", site)
    until(
        "its client to be deleted",
        lambda: all("deletionTimestamp" in pod["metadata"] for pod in hospital.pods(CLIENT)),
        120.0,
    )
    assert not admin.list(names.JOB, site)
    until("the server to be told", lambda: answer(job.raw, 1)["revoked"] == [site])


@pytest.fixture
def reads_namespaces(admin: Any) -> Iterator[None]:
    """Let the limited operator get Namespaces, as the hub's chart does."""
    with limited.reading_namespaces(admin):
        yield


@pytest.mark.usefixtures("reads_namespaces")
@pytest.mark.parametrize(
    "recreated", [pytest.param(False, marks=pytest.mark.security), pytest.param(True, marks=pytest.mark.nightly)]
)
def test_a_sites_client_outlasts_a_revoked_role_but_not_the_namespace_of_its_job(
    admin: Any, start: Any, submit: Any, kubelet: Any, hospital: Any, until: Any, recreated: bool
) -> None:
    site, team = hospital.namespace, kubelet.namespace
    grant(admin, site, EVERYWHERE)
    operator = start()
    submit(sites=[{"name": site}])
    kubelet.run(SERVER, 1)
    hospital.run(CLIENT, 1)
    operator.stop()
    withdraw(admin, team)
    if recreated:
        limited.delete_namespace(admin, kubelet, again=True)
    operator = start()
    if not recreated:
        until("a look at the namespace", lambda: 'resource="namespaces"' in operator.scrape())
        assert admin.list(names.JOB, site)
        admin.call("DELETE", f"/api/v1/namespaces/{team}")
    until("the client's Job to go", lambda: not admin.list(names.SITE_JOB, site) and not admin.list(names.JOB, site))


@pytest.mark.nightly
@pytest.mark.usefixtures("reads_namespaces")
def test_a_job_tells_of_a_sites_namespace_that_was_deleted_without_an_operator(
    admin: Any, start: Any, submit: Any, kubelet: Any, hospital: Any, until: Any
) -> None:
    site = hospital.namespace
    grant(admin, site, EVERYWHERE)
    operator = start()
    job = submit(sites=[{"name": site}])
    kubelet.run(SERVER, 1)
    hospital.run(CLIENT, 1)
    until("the site to run", lambda: entry(job, site).get("state") == "Running")
    operator.stop()
    limited.delete_namespace(admin, hospital)
    start()
    until("the server to be told", lambda: answer(job.raw, 1)["revoked"] == [site])


def test_an_operator_without_permissions_in_its_own_namespace_exits_with_the_reason(
    admin: Any, start: Any, hospital: Any, until: Any
) -> None:
    until("a Role", lambda: admin.call("GET", f"{RBAC}/namespaces/{SYSTEM}/roles")["items"])
    withdraw(admin, SYSTEM)
    grant(admin, SYSTEM, OWN)
    operator = start()
    until("it to exit", lambda: not operator.alive)
    assert '"API request failed; exiting"' in operator.log.read_text()
    assert f'in the namespace \\"{SYSTEM}\\"' in operator.log.read_text()
