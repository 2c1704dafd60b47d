"""Site policies and approvals on a real control plane: nothing of a job runs at a site that does not accept it."""

from __future__ import annotations

from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER

pytestmark = pytest.mark.security

RULE: dict[str, Any] = {
    "name": "all",
    "images": [{"repository": "example/runtime"}],
    "inlineCode": "Allow",
    "approval": "Automatic",
}
MANUAL = {**RULE, "approval": "Manual"}
WAIT = {"onQuorumLost": "Wait"}  # so that a refusal does not end the job
ANY_SITE = {"type": "FedAvg", "rounds": 3, "quorum": 1}  # else no site gets pods while two have not accepted the job


def decide(admin: Any, namespace: str, **spec: Any) -> None:
    """Change the site policy, as the site's administrator does."""
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": spec})


def say(admin: Any, namespace: str, decision: str, digest: str = "") -> None:
    """Approve or deny each assignment. digest: "" for the one in its status."""
    for raw in admin.list(names.SITE_JOB, namespace):
        told = digest or accepted(raw)["message"].partition("digest: ")[2].partition("}")[0]
        approval = {"decision": decision, "digest": told}
        admin.patch(names.SITE_JOB, namespace, raw["metadata"]["name"], {"spec": {"approval": approval}})


def accepted(raw: Any) -> dict[str, Any]:
    """Return the condition Accepted of a SiteJob, empty if it has none."""
    found = (raw.get("status") or {}).get("conditions") or ()
    return next((dict(c) for c in found if c["type"] == "Accepted"), {})


def all_say(admin: Any, namespace: str, reason: str) -> bool:
    """Whether both sites give this reason for the current assignment, and nothing else holds back their scripts."""
    raws = admin.list(names.SITE_JOB, namespace)
    now = [raw for raw in raws if raw["status"].get("observedGeneration") == raw["metadata"]["generation"]] if all(
        "status" in raw for raw in raws
    ) else []  # fmt: skip
    return len(now) == 2 and all(accepted(raw)["reason"] == reason and not raw["spec"]["suspend"] for raw in now)


def at_the_sites(admin: Any, namespace: str) -> dict[str, set[str]]:
    """Return a job's objects at its sites: Jobs and pods of scripts, their Secrets, ConfigMaps and NetworkPolicies."""
    assigned = {raw["metadata"]["name"] for raw in admin.list(names.SITE_JOB, namespace)}
    here = {
        kind.name: {raw["metadata"]["name"] for raw in admin.list(kind, namespace)}
        for kind in (names.SECRET, names.CONFIG_MAP, names.NETWORK_POLICY)
    }
    scripts = {
        kind.name: {raw["metadata"]["name"] for raw in admin.list(kind, namespace, f"{names.ROLE_LABEL}={CLIENT}")}
        for kind in (names.JOB, names.POD)
    }
    return {kind: found for kind, found in {**{k: v & assigned for k, v in here.items()}, **scripts}.items() if found}


@pytest.fixture
def sites(admin: Any, namespace: str) -> list[Any]:
    """The test's two sites, and one elsewhere that accepts everything, so that the server starts in any case."""
    space, name = f"open-{namespace}"[:63].rstrip("-"), f"c-{namespace}"[:63].rstrip("-")
    admin.call("POST", "/api/v1/namespaces", {"metadata": {"name": space}})
    admin.create(names.SITE_POLICY, space, "default", spec={"rules": [RULE]})
    spec = {"approved": True, "allowedNamespaces": [namespace], "local": {"namespace": space}}
    admin.create(names.FEDERATED_SITE, "fedjob-system", name, spec=spec)
    return [{"name": f"{letter}-{namespace}"[:63].rstrip("-")} for letter in "abc"]


def released(kubelet: Any, job: Any) -> None:
    """Mark the server as ready."""
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")


@pytest.fixture
def asking(
    admin: Any, namespace: str, sites: list[Any], start_operator: Any, submit: Any, kubelet: Any, until: Any
) -> Any:
    """A job with a ready server, whose sites wait for an approval."""
    decide(admin, namespace, rules=[MANUAL])
    start_operator()
    job = submit(workflow=ANY_SITE, startWhen="Quorum", failurePolicy=WAIT, sites=sites)
    released(kubelet, job)
    until("both sites to need an approval", lambda: all_say(admin, namespace, "NeedsApproval"))
    return job


@pytest.mark.parametrize(
    ("policy", "reason"),
    [
        pytest.param({"rules": [{**RULE, "images": [{"repository": "other"}]}]}, "Refused", id="refused"),
        pytest.param({"suspend": True}, "SiteSuspended", id="stop everything now"),
    ],
)
def test_nothing_of_a_job_comes_to_a_site_that_does_not_take_it(
    admin: Any, namespace: str, sites: list[Any], start_operator: Any, submit: Any, kubelet: Any, until: Any,
    policy: Any, reason: str,
) -> None:  # fmt: skip
    decide(admin, namespace, **policy)
    start_operator()
    job = submit(workflow=ANY_SITE, startWhen="Quorum", failurePolicy=WAIT, sites=sites)
    released(kubelet, job)
    until(f"both sites to report {reason}", lambda: all_say(admin, namespace, reason))
    assert at_the_sites(admin, namespace) == {}
    decide(admin, namespace, rules=[RULE], suspend=False)
    kubelet.run(CLIENT, 2)
    assert set(at_the_sites(admin, namespace)) == {"Job", "Pod", "Secret", "ConfigMap", "NetworkPolicy"}


@pytest.mark.usefixtures("asking")
def test_an_approval_of_another_assignment_does_not_count_and_a_denial_does(
    admin: Any, namespace: str, until: Any
) -> None:
    say(admin, namespace, "Approved", "0" * 64)
    until("both sites to ask again", lambda: all_say(admin, namespace, "NeedsApproval"))
    assert at_the_sites(admin, namespace) == {}
    say(admin, namespace, "Denied")
    until("both sites to deny", lambda: all_say(admin, namespace, "Denied"))
    assert at_the_sites(admin, namespace) == {}


@pytest.mark.usefixtures("asking")
def test_an_invalid_check_and_a_denial_stop_what_an_automatic_rule_has_let_in(
    admin: Any, namespace: str, kubelet: Any, until: Any
) -> None:
    def stopped() -> bool:
        kubelet.bury()
        return not kubelet.pods(CLIENT)

    def checks_valid() -> str:
        found = (admin.get(names.SITE_POLICY, namespace, "default").get("status") or {}).get("conditions") or ()
        return next((f"{each['status']} {each['message']}" for each in found if each["type"] == "ChecksValid"), "")

    checks = [{"expression": "size(job.sites) == 3", "message": "three sites"}]
    decide(admin, namespace, rules=[{**RULE, "checks": checks}])
    kubelet.run(CLIENT, 2)
    decide(
        admin, namespace, rules=[{**RULE, "checks": [{**checks[0], "expression": "job.marker"}]}, {**RULE, "name": "b"}]
    )
    until("both sites to refuse", lambda: all_say(admin, namespace, "Refused") and stopped())
    until("the policy to name its error", lambda: checks_valid().startswith("False spec.rules[0].checks[0]"))
    told = str([admin.list(kind, namespace) for kind in (names.FEDERATED_JOB, names.SITE_JOB)])
    assert ("three sites" in told, "marker" in told) == (True, False)
    decide(admin, namespace, rules=[RULE])
    kubelet.run(CLIENT, 2)
    before = {pod["metadata"]["uid"] for pod in kubelet.pods(CLIENT)}
    decide(admin, namespace, rules=[RULE], limits={"exchange": {"metrics": "Withhold"}})
    until(
        "restrictions to apply",
        lambda: kubelet.bury() or not before & {p["metadata"]["uid"] for p in kubelet.pods(CLIENT)},
    )
    kubelet.run(CLIENT, 2)
    assert {each["status"]["restarts"] for each in admin.list(names.SITE_JOB, namespace)} == {0}
    say(admin, namespace, "Denied", "00000000")
    until("both sites to deny", lambda: all_say(admin, namespace, "Denied") and stopped())


def test_what_was_approved_runs_until_the_job_is_changed_and_the_code_of_the_change_does_not(
    admin: Any, namespace: str, asking: Any, kubelet: Any, until: Any
) -> None:
    job = asking
    say(admin, namespace, "Approved")
    until("both sites to agree", lambda: all_say(admin, namespace, "Accepted"))
    kubelet.run(CLIENT, 2)
    job.edit(suspend=True)
    job.wait("Admitted", "False", "Suspended")
    until("no pods", lambda: kubelet.bury() or not [*kubelet.pods(SERVER), *kubelet.pods(CLIENT)])
    job.edit(trainer={"files": {"train.py": "steal()"}})
    job.edit(suspend=False)
    released(kubelet, job)
    until("both sites to ask again", lambda: all_say(admin, namespace, "NeedsApproval"))
    assert not {"Job", "Pod"} & set(at_the_sites(admin, namespace))
    for raw in admin.list(names.SITE_JOB, namespace):
        code = admin.get(names.CONFIG_MAP, namespace, raw["metadata"]["name"])
        assert "steal()" not in code["data"].values(), "pods would still see the approved code"


def test_stop_everything_now_takes_the_pods_that_run_and_none_comes_before_it_is_lifted(
    admin: Any, namespace: str, start_operator: Any, submit: Any, kubelet: Any, until: Any
) -> None:
    first = start_operator()
    job = submit(failurePolicy=WAIT)
    released(kubelet, job)
    kubelet.run(CLIENT, 2)
    decide(admin, namespace, suspend=True)
    until("both sites to stop", lambda: all_say(admin, namespace, "SiteSuspended"))
    until("no scripts", lambda: kubelet.bury() or not {"Job", "Pod"} & set(at_the_sites(admin, namespace)))
    assert first.stop() == 0
    start_operator(identity="replica-2")  # without a memory of what ran
    job.edit(ttlSecondsAfterFinished=1000)  # causes a reconcile
    until("a reconcile", lambda: job.status["observedGeneration"] == job.raw["metadata"]["generation"])
    assert not {"Job", "Pod"} & set(at_the_sites(admin, namespace))
    assert job.condition("Failed")[0] == "False"
    decide(admin, namespace, suspend=False)
    kubelet.run(CLIENT, 2)
