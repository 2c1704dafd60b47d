"""A job's sites and their SiteJobs: approval, refusal, failure, removal."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

from fedjob_operator import names
from fedjob_operator.kube.cluster import ApiError
from fedjob_operator.names import CLIENT, SERVER
from harness.script_errors import raised


def test_approving_a_site_starts_a_waiting_job(world: Any) -> None:
    world.add_site("b", approved=False)
    key = world.submit()
    world.settle()
    assert world.condition(key, "Accepted") == ("False", "SiteNotApproved")
    world.add_site("b")
    world.settle()
    assert world.condition(key, "Accepted") == ("True", "Accepted")
    assert len(world.jobs(SERVER)) == 1


def test_a_running_job_assigns_nothing_to_a_site_in_a_forbidden_namespace(world: Any) -> None:
    world.add_site("c", namespace="far")
    world.allow_all("far")
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "quorum": 1})
    world.up(key)
    world.store.forbidden["far"] = "sitejobs.fedjob.dev is forbidden"
    world.edit(key, sites=[{"name": "a"}, {"name": "b"}, {"name": "c"}])
    world.settle()
    reasons = {site["name"]: site["reason"] for site in world.status(key)["sites"]}
    assert reasons["c"] == "SiteForbidden"
    assert [place for place in world.objects if place[:2] == (names.SITE_JOB.name, "far")] == []

    world.store.forbidden.clear()
    world.settle()
    assert len([place for place in world.objects if place[:2] == (names.SITE_JOB.name, "far")]) == 1


def test_a_refusal_by_a_required_site_fails_the_job(world: Any) -> None:
    key = world.submit(sites=[{"name": "a"}, {"name": "b", "required": True}])
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": []})
    world.settle()
    assert world.condition(key, "Failed") == ("True", "RequiredSiteFailed")


def test_a_refusal_of_an_older_spec_does_not_fail_the_job(world: Any) -> None:
    """Suspend, set an image that the site refuses, replace it, resume: the site has not evaluated the new one yet."""
    key = world.submit(sites=[{"name": "a", "required": True}, {"name": "b"}])
    world.up(key)
    world.edit(key, suspend=True)
    world.now += timedelta(days=1)
    world.settle()
    assigned = (raw for raw in world.objects.values() if raw["kind"] == names.SITE_JOB.name)
    mine = next(raw for raw in assigned if raw["spec"]["site"] == "a")
    place = (names.SITE_JOB.name, key.namespace, mine["metadata"]["name"])
    refused = {"type": "Accepted", "status": "False", "reason": "Refused", "message": "no rule"}
    status = world.objects[place]["status"]
    others = [c for c in status["conditions"] if c["type"] != "Accepted"]
    world.put(names.SITE_JOB, place[1], place[2], status={**status, "conditions": [refused, *others]})
    world.edit(key, suspend=False, trainer={"files": {"train.py": "pass"}})
    for _ in range(3):
        world.one_pass(key)
    assert world.condition(key, "Failed")[0] == "False"
    world.settle()
    assert world.condition(key, "Degraded")[0] == "False"


def test_a_rejected_site_job_does_not_stop_the_other_sites(world: Any) -> None:
    words = 'PATCH sitejobs: 404 NotFound: namespaces "nowhere" not found'
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "quorum": 1})
    world.settle()
    place = next(p for p, raw in world.objects.items() if p[0] == names.SITE_JOB.name and raw["spec"]["site"] == "b")
    world.remove(place)
    world.store.rejected_site_jobs[key] = {"b": words}
    world.one_pass(key)
    entry = next(site for site in world.status(key)["sites"] if site["name"] == "b")
    assert (entry["state"], entry["reason"], entry["message"]) == ("Assigning", "Forbidden", words)
    quorum = next(c for c in world.status(key)["conditions"] if c["type"] == "QuorumReached")
    assert f"b (Forbidden: {words}" in quorum["message"]
    assert world.condition(key, "Failed")[0] == "False"
    del world.store.rejected_site_jobs[key]
    world.settle()
    assert next(site for site in world.status(key)["sites"] if site["name"] == "b")["reason"] != "Forbidden"


def test_refusals_are_client_errors_of_writes() -> None:
    def refused(status: int, what: str) -> bool:
        return ApiError(status, "", "", what).refused

    assert all(refused(status, "PATCH sitejobs") for status in (400, 401, 403, 404, 422))
    assert refused(404, "POST jobs")
    assert not any(refused(status, "GET pods") for status in (400, 404))
    assert not any(refused(status, "PATCH services") for status in (0, 409, 429, 500, 503))


def test_a_failed_site_degrades_the_job(world: Any) -> None:
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "quorum": 1}, failurePolicy={"siteRestarts": 0})
    world.up(key)
    victim = world.script("b")
    world.end_pod(victim, 1, raised("ValueError: bad data"))
    world.settle()
    assert world.condition(key, "Degraded") == ("True", "SiteFailed")
    assert world.condition(key, "Failed")[0] == "False"
    entry = next(site for site in world.status(key)["sites"] if site["name"] == "b")
    assert "ValueError" in entry["message"]


def test_a_removed_site_loses_its_assignment(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.edit(key, sites=[{"name": "a"}])
    world.settle()
    assert [job["metadata"]["labels"][names.SITE_LABEL] for job in world.jobs(CLIENT)] == ["a"]


def test_an_unapproved_site_loses_its_assignment(world: Any) -> None:
    key = world.submit(sites=[{"name": "a"}])
    world.up(key)
    assert len(world.jobs(CLIENT)) == 1
    world.add_site("a", approved=False)
    world.settle()
    assert world.jobs(CLIENT) == []


def test_a_site_that_moves_to_another_namespace_leaves_no_assignment_behind(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.add_site("a", namespace="elsewhere")
    world.settle()
    placed = {place[1] for place in world.objects if place[0] == names.SITE_JOB.name and "-a-" in place[2]}
    assert placed == {"elsewhere"}


def test_upgrading_the_hub_does_not_stop_approved_scripts(world: Any) -> None:
    rule = {"name": "asks", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow", "approval": "Manual"}
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [rule]})
    key = world.submit()
    world.settle()
    world.approve_all()
    world.up(key)
    before = {job["metadata"]["name"] for job in world.jobs(CLIENT)}
    assert len(before) == 2
    world.upgrade_the_hub("next")
    world.settle()
    assert {job["metadata"]["name"] for job in world.jobs(CLIENT)} == before
    assert world.status(key)["runtimeImage"] == "fedjob-runtime:test"


def test_a_site_job_not_created_by_the_hub_gets_no_certificate(world: Any) -> None:
    """Otherwise its creator could impersonate another site of the job."""
    key = world.submit()
    world.up(key)
    mine = next(
        raw for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name and raw["spec"]["site"] == "b"
    )
    world.put(
        names.SITE_POLICY,
        "team-b",
        "default",
        spec=world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"],
    )
    forged = {**mine["spec"], "site": "a"}
    uid = world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]["metadata"]["uid"]
    for name in ("mine", names.site_job("digits", uid, "a")):
        world.put(names.SITE_JOB, "team-b", name, spec=forged, metadata={"labels": {}})
    world.settle()
    assert not [place for place in world.store.certificates if place[0] == "team-b"]
    assert not [job for job in world.jobs(CLIENT) if job["metadata"]["namespace"] == "team-b"]
    told = world.objects[(names.SITE_JOB.name, "team-b", "mine")]["status"]["conditions"]
    assert ("Accepted", "NotAssigned") in {(c["type"], c["reason"]) for c in told}


def test_no_script_restarts_after_the_jobs_end(world: Any) -> None:
    key = world.submit(cleanPodPolicy="None", startDeadlineSeconds=60, activeDeadlineSeconds=600)
    world.up(key)
    world.now += timedelta(seconds=700)
    world.settle()
    world.now += timedelta(seconds=120)
    world.settle()
    before = {job["metadata"]["name"] for job in world.jobs(CLIENT)}
    for pod in world.pods(CLIENT):
        world.end_pod(pod, 1)
    world.settle()
    world.now += timedelta(hours=1)
    world.settle()
    assert {job["metadata"]["name"] for job in world.jobs(CLIENT)} == before


def remote(world: Any) -> None:
    """Let the hub have a gateway, and site b be in another cluster."""
    world.settings = replace(world.settings, gateway="hub.example:443")
    spec = {"type": "Remote", "approved": True, "allowedNamespaces": ["team-a"]}
    world.put(names.FEDERATED_SITE, "fedjob-system", "b", spec=spec)


def test_the_hub_runs_nothing_for_a_site_in_another_cluster(world: Any) -> None:
    """Its SiteJob is in the job's namespace, whose policy is not the site's."""
    remote(world)
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "quorum": 1}, startWhen="Quorum")
    world.up(key)
    world.allow_all()  # a change of the policy concerns the namespace's own SiteJobs
    world.settle()
    assert {job["metadata"]["labels"][names.SITE_LABEL] for job in world.jobs(CLIENT)} == {"a"}
    [far] = [
        raw for (kind, *_), raw in world.objects.items() if kind == names.SITE_JOB.name and raw["spec"]["site"] == "b"
    ]
    service = names.base("digits", far["spec"]["job"]["uid"])
    assert far["spec"]["server"] == {"address": "hub.example:443", "name": f"{service}.team-a.jobs.fedjob.local"}
    assert "status" not in far, "only the site reports"
    assert not world.store.is_assigned("team-a", far["metadata"]["name"]), "no certificate for anyone in this cluster"
    assert [job.name for job in world.store.remote_jobs("b")] == [far["metadata"]["name"]]


def test_a_job_with_a_site_in_another_cluster_needs_a_gateway(world: Any) -> None:
    remote(world)
    world.settings = replace(world.settings, gateway="")
    key = world.submit()
    world.settle()
    assert world.condition(key, "Accepted") == ("False", "NoGateway")
