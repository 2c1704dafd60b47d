"""Privacy budgets on a real API server: the charge comes before the first pod, once, and nothing gives it back."""

from __future__ import annotations

import json
import threading
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.conftest import Kubelet, sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, RULE, WAIT, accepted, decide, say
from fedjob.trust.audit import ENTRIES_KEY, SEGMENT_LABEL
from fedjob_operator import names
from fedjob_operator.names import CLIENT, CONFIG_MAP, LEDGER, SERVER
from fedjob_operator.resources.observed import condition
from harness.kubernetes.api_proxy import Answer, Call, Cut, Delay, Silence
from harness.kubernetes.control_plane import ADMIN, OPERATOR
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import Kube, RefusedError, until

pytestmark = pytest.mark.security

DIGEST = "sha256:" + "0" * 64
PINNED = {
    **RULE,
    "images": [{"repository": "example/runtime", "digests": [DIGEST]}],
    "inlineCode": "Deny",
    "commands": [["train"]],
}
DATA = [{"name": "ct", "claim": "ct", "budget": "patients"}]
POLICY = {"pods": {"stateClaim": "state"}, "budgets": [{"name": "patients", "epsilon": 3.5}], "rules": [PINNED]}


@dataclass
class Site:
    """A site with a budget of 3.5, which covers one job of ε 3."""

    admin: Kube
    namespace: str
    submit: Any
    kubelet: Kubelet

    def ask(self, name: str, epsilon: float = 3) -> Any:
        """Submit a job."""
        return self.submit(
            name,
            failurePolicy=WAIT,
            sites=[{"name": sites_of(self.namespace)[0], "data": "ct", "examples": 2000}],
            trainer={"command": ["train"]},
            model={"initial": {"object": "model:initial"}},
            privacy={"differential": {"unit": "Record", "epsilon": epsilon}},
        )

    def until(self, what: str, found: Any) -> Any:
        """Wait, while servers start and deleted pods end."""

        def step() -> Any:
            self.kubelet.bury()
            for pod in self.kubelet.live(SERVER):
                if pod["status"].get("phase") != "Running":
                    self.kubelet.start(pod)
            return found()

        return until(what, step)

    def site_job(self, job: str) -> Any:
        """Return the SiteJob of a job, empty if it has none."""
        return next(iter(self.admin.list(names.SITE_JOB, self.namespace, f"{names.JOB_LABEL}={job}")), {})

    def says(self, job: str, reason: str) -> str:
        """Wait for a reason of the condition Accepted, and return its message."""
        found = self.until(reason, lambda: (said := accepted(self.site_job(job))).get("reason") == reason and said)
        return str(found["message"])

    def runs(self) -> list[str]:
        """Return the jobs whose script has a Job."""
        raws = self.admin.list(names.JOB, self.namespace, f"{names.ROLE_LABEL}={CLIENT}")
        return sorted(raw["metadata"]["labels"][names.JOB_LABEL] for raw in raws)

    def charges(self, config_map: str = LEDGER) -> list[Any]:
        """Return the charges in the ledger, or in the audit log."""
        lines = (self.admin.get(CONFIG_MAP, self.namespace, config_map) or {}).get("data", {}).get(ENTRIES_KEY, "")
        return [entry for entry in map(json.loads, lines.splitlines()) if entry["event"] == "charge"]

    def policy(self) -> Any:
        """Return the SitePolicy."""
        return self.admin.get(names.SITE_POLICY, self.namespace, "default")

    def is_charge(self, call: Call) -> bool:
        """Whether a request appends to the ledger."""
        return call.is_write and call.path == CONFIG_MAP.path(self.namespace, LEDGER)


@pytest.fixture
def start_operator(start_operator: Any) -> Any:
    return partial(start_operator, "--runtime-image", f"example/runtime@{DIGEST}")


@pytest.fixture
def site(admin: Kube, namespace: str, submit: Any, kubelet: Kubelet) -> Site:
    decide(admin, namespace, **POLICY, data=DATA)
    return Site(admin, namespace, submit, kubelet)


def test_a_spent_budget_survives_deletion_and_reinstallation(
    site: Site, admin: Kube, plane: Any, start_operator: Any, tmp_path: Path
) -> None:
    """NVIDIA/NVFlare#4470: what was spent vanished when a run ended."""
    namespace, helm = site.namespace, Helm(plane.binaries / "helm", tmp_path, plane.kubeconfig(ADMIN))
    values = {"site": {"name": "a"}, "policy": {**POLICY, "rules": [MANUAL]}, "data": DATA}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    chart = str(ROOT / "charts" / "fedjob-site"), "-n", namespace, "-f", str(tmp_path / "values.yaml")
    admin.delete(names.SITE_POLICY, namespace, "default")
    helm.run("install", "site", *chart)
    assert site.policy()["metadata"]["annotations"][names.REQUIRES_ANNOTATION] == "budgets"
    operator, job = start_operator(), site.ask("first")
    assert "costs ε 3 of the privacy budget" in site.says("first", "NeedsApproval")
    assert site.site_job("first")["status"]["budget"]["charged"] is False
    assert not site.charges()

    say(admin, namespace, "Approved")
    site.until("the script", site.runs)
    (charge,) = site.charges()
    config = admin.get(CONFIG_MAP, namespace, site.site_job("first")["metadata"]["name"])["data"][names.CONFIG_FILE]
    noise = json.loads(config)["noise"]
    assert (charge["noiseMultiplier"], charge["sampleRate"], charge["steps"]) == (noise["multiplier"], 0.032, 3 * 32)
    (log,) = admin.list(CONFIG_MAP, namespace, SEGMENT_LABEL)
    assert [json.loads(line)["event"] for line in log["data"][ENTRIES_KEY].splitlines()][-2:] == ["charge", "start"]
    labels = f'{{budget="patients",site_namespace="{namespace}"}}'
    assert f"fedjob_site_privacy_budget_epsilon{labels} 3.5" in operator.scrape()
    assert f"fedjob_site_privacy_spent_epsilon{labels} 2.99" in operator.scrape()

    def state_folder() -> str:
        (pod,) = site.until("a pod", lambda: site.kubelet.live(CLIENT))
        mounts = pod["spec"]["containers"][0]["volumeMounts"]
        return next(each["subPath"] for each in mounts if each["mountPath"] == names.STATE_FOLDER)

    folder = state_folder()
    job.edit(suspend=True)
    site.until(
        "the pause", lambda: job.condition("Admitted") == ("False", "Suspended") and not site.kubelet.pods(CLIENT)
    )
    job.edit(suspend=False)
    assert state_folder() == folder, "the client finds its count of rounds"
    site.kubelet.end(site.kubelet.live(CLIENT)[0], 1, "ValueError: MRN-4711")
    site.until("a restart", lambda: site.site_job("first")["status"]["restarts"] and site.kubelet.live(CLIENT))
    assert state_folder() == folder
    assert "MRN-4711" not in json.dumps([site.site_job("first"), job.raw])
    assert site.charges() == [charge]

    admin.delete(names.FEDERATED_JOB, namespace, "first")
    site.until("the job to be gone", lambda: not site.site_job("first"))
    operator.kill()
    helm.run("upgrade", "site", *chart, "--set", "policy.limits.exchange.secureAggregation=Required")
    assert site.policy()["metadata"]["annotations"][names.REQUIRES_ANNOTATION] == "budgets secureAggregation"
    helm.run("rollback", "site", "1", "-n", namespace)
    helm.run("uninstall", "site", "-n", namespace)
    helm.run("install", "other", *chart, "--set", "policy.budgets[0].name=new,data[0].budget=new")
    start_operator()
    site.ask("first")
    assert "would bring it to 3.75" in site.says("first", "Refused")
    until("the column", lambda: "ε 3/3.5" in plane.kubectl("get", "sitepolicy", "-n", namespace))
    assert site.charges() == [charge]
    assert len(site.charges(log["metadata"]["name"])) == 1

    owner = {"apiVersion": names.API_VERSION, "kind": "SiteJob", "name": "a", "uid": "a"}
    for forged in ({"data": {ENTRIES_KEY: ""}}, {"metadata": {"ownerReferences": [owner]}}):
        with pytest.raises(RefusedError, match="may only append to the ledger"):
            plane.user(OPERATOR).patch(CONFIG_MAP, namespace, LEDGER, forged)


def test_of_two_jobs_that_race_for_the_rest_one_runs_and_a_killed_operator_charges_it_once(
    site: Site, plane: Any, start_operator: Any, proxy: Any
) -> None:
    both, writes = threading.Event(), list[Call]()

    def judge(call: Call) -> Any:
        if not site.is_charge(call):
            # Once they are charged, the operator learns nothing more, and creates nothing.
            return Answer(503) if both.is_set() and f"/namespaces/{site.namespace}/" in call.path else None
        writes.append(call)
        if len(writes) > 1:
            both.set()
        return Cut(delivered=True)  # so that the second job is judged by a stale ledger

    def hold(call: Call) -> Any:
        return Delay(60) if site.is_charge(call) else None

    proxy.judge = hold
    operator = start_operator(url=proxy.url)
    site.ask("one"), site.ask("two")
    site.until("both charges to be on their way", lambda: sum(map(site.is_charge, proxy.calls)) == 2)
    assert (site.charges(), site.runs()) == ([], [])
    proxy.judge = judge
    proxy.cut_all()
    until("both charges to arrive", lambda: both.is_set() and site.charges())
    operator.kill()
    assert site.runs() == []

    start_operator()
    (charge,) = site.charges()
    (loser,) = {"one", "two"} - {charge["job"]}
    assert "would bring it to 3.75" in site.says(loser, "Refused")
    assert site.until("the script", site.runs) == [charge["job"]]
    assert site.charges() == [charge]
    path = f"{CONFIG_MAP.path(site.namespace, LEDGER)}?"
    codes = {each["responseStatus"]["code"] for each in plane.audit("operator") if each["requestURI"].startswith(path)}
    assert codes == {200, 409}, "a conflict, as a site in another cluster has no admission policy to refuse the second"


def test_a_budget_that_is_lowered_unseen_is_not_charged(site: Site, start_operator: Any, proxy: Any) -> None:
    proxy.judge = lambda call: Silence(1) if call.is_watch and call.path.endswith("/sitepolicies") else None
    start_operator(url=proxy.url)
    until("the watch", lambda: any(call.is_watch and call.path.endswith("/sitepolicies") for call in proxy.calls))
    decide(site.admin, site.namespace, budgets=[{"name": "patients", "epsilon": 2}])
    site.ask("late")
    site.until("a verdict", lambda: site.charges() or accepted(site.site_job("late")).get("reason") == "Refused")
    assert site.charges() == []


def test_a_lost_ledger_refuses_jobs_until_it_is_restored_or_its_loss_is_accepted(
    site: Site, admin: Kube, plane: Any, start_operator: Any, tmp_path: Path
) -> None:
    namespace, backup, operator = site.namespace, tmp_path / "ledger.yaml", start_operator()
    site.ask("first", 1)
    site.until("the script", site.runs)
    backup.write_text(plane.kubectl("-n", namespace, "get", "configmap", LEDGER, "-o", "yaml"))

    operator.kill()  # with its memory, and the policy with its status: only the second ConfigMap knows of the ledger
    admin.delete(CONFIG_MAP, namespace, LEDGER)
    admin.patch(names.SITE_POLICY, namespace, "default", {"status": {"ledgerEntries": None}}, "/status")
    start_operator()
    site.says("first", "LedgerNotReady")
    site.until("the script to stop", lambda: not site.runs())
    assert admin.get(CONFIG_MAP, namespace, LEDGER) is None

    plane.kubectl("-n", namespace, "replace", "--force", "-f", str(backup))
    site.ask("second", 1)
    site.until("both scripts", lambda: site.runs() == ["first", "second"])
    assert [each["job"] for each in site.charges()] == ["first", "second"]

    plane.kubectl("-n", namespace, "replace", "--force", "-f", str(backup))
    until("the remedy", lambda: condition(site.policy(), "LedgerReady")[2].endswith('accept-ledger-loss="3"'))
    site.until("the scripts to stop", lambda: not site.runs())
    plane.kubectl("-n", namespace, "annotate", "sitepolicy", "default", "fedjob.dev/accept-ledger-loss=3")
    site.until("both scripts", lambda: site.runs() == ["first", "second"])
    assert [(each["job"], each["seq"]) for each in site.charges()] == [("first", 2), ("second", 5)]
