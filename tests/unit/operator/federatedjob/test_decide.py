"""Life cycle of a FederatedJob, with simulated users, kubelets and operator."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS
from fedjob.telemetry.records import Status
from fedjob_operator import names
from fedjob_operator.hub_api import progress
from fedjob_operator.names import CLIENT, SERVER

COMPLETE = json.dumps({"reason": "RoundsCompleted", "message": ""})


def test_the_first_reconcile_sets_every_condition(world: Any) -> None:
    key = world.submit()
    world.one_pass(key)
    assert [c["type"] for c in world.status(key)["conditions"]] == [
        c for c in JOB_CONDITIONS if c not in ("VolumeReady", "Tracking", "SitesAvailable")
    ]
    assert world.status(key)["observedGeneration"] == 1


def test_clients_start_once_the_server_is_ready(world: Any) -> None:
    key = world.submit()
    world.settle()
    assert len(world.jobs(SERVER)) == 1
    assert world.jobs(CLIENT) == []
    world.start_pods()
    world.settle()
    assert len(world.jobs(CLIENT)) == 2
    assert world.condition(key, "ServerReady") == ("True", "Ready")
    world.start_pods()
    world.report(key)
    world.settle()
    assert world.condition(key, "QuorumReached") == ("True", "Reached")
    assert world.condition(key, "Progressing") == ("True", "Training")
    assert world.status(key)["state"] == "Training"
    assert world.status(key)["siteSummary"]["text"] == "2/2"


def test_starting_two_sites_takes_a_bounded_number_of_calls(world: Any) -> None:
    key = world.submit()
    world.up(key)
    assert len(world.writes) <= 40


@pytest.mark.integration
def test_nothing_is_written_when_nothing_changes(world: Any) -> None:
    key = world.submit()
    world.up(key)
    before = list(world.writes)
    for _ in range(20):
        world.now += timedelta(seconds=30)
        world.settle()
    assert world.writes == before


def test_the_servers_result_is_final(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 0, COMPLETE)
    world.settle()
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
    for job in world.jobs(SERVER):
        world.remove((names.JOB.name, "team-a", job["metadata"]["name"]))
    world.now += timedelta(days=2)
    world.settle()
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
    assert world.jobs(SERVER) == []


def test_a_job_that_stops_early_is_complete_and_says_why(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "accuracy is 0.9, at least 0.8", "message": ""}))
    world.settle()
    assert world.condition(key, "Complete") == ("True", "EarlyStopped")


def test_a_job_that_never_starts_fails_with_the_reason(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=60)
    world.settle()
    waiting = {
        "name": "server",
        "image": "nowhere/x",
        "state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}},
    }
    world.add_pod(world.jobs(SERVER)[0], {"phase": "Pending", "containerStatuses": [waiting]})
    world.settle()
    assert world.condition(key, "ServerReady") == ("False", "ImagePull")
    world.now += timedelta(seconds=61)
    world.settle()
    assert world.condition(key, "Failed") == ("True", "StartDeadlineExceeded")
    failed = next(c for c in world.status(key)["conditions"] if c["type"] == "Failed")
    assert "no such image" in failed["message"]
    assert world.jobs(SERVER) == []  # cleanPodPolicy: Running


def test_a_complete_server_that_delivers_the_model_outlasts_the_deadline_but_not_for_ever(world: Any) -> None:
    workflow = {"rounds": 3, "roundTimeoutSeconds": 500}
    key = world.submit(startDeadlineSeconds=60, activeDeadlineSeconds=600, workflow=workflow)
    world.up(key)
    world.report(key, "Complete", 2)
    world.now += timedelta(seconds=660 + 1000)
    world.settle()
    assert "completionTime" not in world.status(key)
    world.now += timedelta(seconds=301)
    world.settle()
    assert world.status(key)["state"] == "Complete"
    assert "DeadlineExceeded" in world.status(key)["progress"]["warnings"][0]["message"]


def test_neither_a_rule_nor_the_servers_death_fails_a_job_that_delivers_its_model(world: Any) -> None:
    rule = {"name": "bug", "onExitCodes": {"operator": "In", "values": [42]}, "action": "FailJob"}
    key = world.submit(failurePolicy={"serverRestarts": 0, "rules": [rule]})
    world.up(key)
    world.report(key, "Complete", 3)
    world.end_pod(world.script("a"), 42)
    world.settle()
    assert "completionTime" not in world.status(key), "other sites still get the model"
    job = world.store.job(key).raw
    restarted = progress.manifest(job, Status(), world.now)["status"]["progress"]
    assert (restarted["state"], restarted["completedRounds"]) == ("Complete", 3)
    world.end_pod(world.pods(SERVER)[0], 137)
    world.settle()
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
    assert [each["reason"] for each in world.status(key)["progress"]["warnings"]] == ["ModelNotDelivered"]


def test_the_active_deadline_stops_a_job_whose_server_cannot(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=60, activeDeadlineSeconds=600)
    world.up(key)
    world.now += timedelta(seconds=661)
    world.settle()
    assert world.condition(key, "Failed") == ("True", "DeadlineExceeded")


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        pytest.param({"sites": [{"name": "nowhere"}]}, "SiteNotFound", id="a site that is not registered"),
        pytest.param(
            {"workflow": {"type": "FedAvg", "rounds": 3, "quorum": 5}}, "Invalid", id="a quorum above the sites"
        ),
    ],
)
def test_a_rejected_job_says_why_and_has_no_children(world: Any, change: dict[str, Any], reason: str) -> None:
    key = world.submit(**change)
    world.settle()
    assert world.condition(key, "Accepted") == ("False", reason)
    assert world.jobs(SERVER) == []
    assert not any(kind == names.SITE_JOB.name for kind, _, _ in world.objects)


def test_an_invalid_spec_does_not_affect_a_running_job(world: Any) -> None:
    key = world.submit(failurePolicy={"refillOnRounds": 1})
    world.up(key)
    world.end_pod(world.script("a"), 70)
    world.now += timedelta(seconds=5)
    world.settle()
    world.start_pods()
    world.report(key, completed=2)
    world.settle()
    before = world.status(key)
    assert next(s for s in before["sites"] if s["name"] == "a")["forgiven"] == 1
    world.edit(key, startDeadlineSeconds=-1)
    world.settle()
    told = world.status(key)
    assert world.condition(key, "Accepted") == ("False", "Invalid")
    assert (told["sites"], told["siteSummary"]) == (before["sites"], before["siteSummary"])
    assert told["server"] == before["server"]
    kept = ("ServerReady", "QuorumReached", "Progressing", "Degraded")
    assert {kind: world.condition(key, kind) for kind in kept} == {
        c["type"]: (c["status"], c["reason"]) for c in before["conditions"] if c["type"] in kept
    }


@pytest.mark.parametrize("policy", ["Running", "All", "None"])
@pytest.mark.parametrize("ending", ["complete", "deadline"])
def test_clean_up_follows_the_policy_for_every_result(world: Any, policy: str, ending: str) -> None:
    key = world.submit(cleanPodPolicy=policy, startDeadlineSeconds=60, activeDeadlineSeconds=600)
    world.up(key)
    if ending == "complete":
        world.end_pod(world.pods(SERVER)[0], 0, COMPLETE)
    else:
        world.now += timedelta(seconds=700)
    world.settle()
    world.now += timedelta(seconds=120)
    world.settle()
    finished_server = ending == "complete"
    assert len(world.jobs(SERVER)) == {"Running": finished_server, "All": 0, "None": 1}[policy]
    assert len(world.jobs(CLIENT)) == {"Running": 0, "All": 0, "None": 2}[policy]


def test_a_finished_job_is_deleted_after_its_ttl(world: Any) -> None:
    key = world.submit(ttlSecondsAfterFinished=100)
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 0, COMPLETE)
    world.settle()
    world.now += timedelta(seconds=99)
    world.settle()
    assert world.status(key)
    world.now += timedelta(seconds=2)
    world.settle()
    assert (names.FEDERATED_JOB.name, "team-a", "digits") not in world.objects


def test_deleted_and_modified_children_are_restored(world: Any) -> None:
    key = world.submit()
    world.up(key)
    services = [place for place in world.objects if place[0] == names.SERVICE.name]
    world.remove(services[0])
    raw = world.objects[next(place for place in world.objects if place[0] == names.NETWORK_POLICY.name)]
    by_hand = {"manager": "kubectl-edit", "operation": "Update", "time": "2030-01-01T00:00:00Z"}
    metadata = {**raw["metadata"], "resourceVersion": str(world.version + 1), "managedFields": [by_hand]}
    raw = {**raw, "metadata": metadata, "spec": {}}
    world.store.listed(names.NETWORK_POLICY.name, [raw])
    world.writes.clear()
    world.settle()
    assert world.writes.count("apply Service") == 1
    assert world.writes.count("apply NetworkPolicy") >= 1


def test_certificates_are_renewed_after_two_thirds_of_their_lifetime(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=10_000_000, activeDeadlineSeconds=10_000_000)
    world.up(key)
    world.writes.clear()
    world.now += timedelta(days=7 * 0.5)
    world.settle()
    assert "issue" not in world.writes
    world.now += timedelta(days=7 * 0.3)
    world.settle()
    assert world.writes.count("issue") == 3  # of the server and two sites
    assert world.condition(key, "CertificatesReady") == ("True", "Issued")


def test_certificates_ready_is_false_only_without_a_certificate(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=10_000_000, activeDeadlineSeconds=10_000_000)
    world.up(key)
    world.now += timedelta(days=7 * 0.78)
    world.one_pass(key)  # the next reconcile issues a new one
    assert world.condition(key, "CertificatesReady") == ("True", "Issued")
    world.store.certificates.clear()  # a new process has not read it yet
    world.one_pass(key)
    assert world.condition(key, "CertificatesReady") == ("False", "Issuing")


def test_a_deleted_job_loses_its_sites_and_leaves_the_rest_to_the_garbage_collector(world: Any) -> None:
    key = world.submit()
    world.up(key)
    raw = world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]
    metadata = {**raw["metadata"], "deletionTimestamp": "2030-01-01T00:01:00Z"}
    world.put(names.FEDERATED_JOB, "team-a", "digits", metadata=metadata)
    world.writes.clear()
    world.one_pass(key)
    assert world.writes == ["delete SiteJob"] * 2


@pytest.mark.parametrize(("field", "reason"), [("differential", "Invalid"), ("colludingSites", "Accepted")])
def test_a_protection_that_kubectl_has_applied_without_a_value_stops_the_job(world: Any, field: str, reason: str):
    key = world.submit()
    applied = f'{{"spec": {{"privacy": {{"{field}": null}}}}}}'
    metadata = world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]["metadata"]
    metadata["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": applied}
    world.settle()
    assert world.condition(key, "Accepted")[1] == reason
    assert bool(world.jobs(SERVER)) == (reason == "Accepted")


def test_external_exposure_is_unsupported(world: Any) -> None:
    key = world.submit(server={"exposure": {"type": "LoadBalancer"}})
    world.settle()
    assert world.condition(key, "Accepted") == ("False", "Unsupported")
    told = next(c for c in world.status(key)["conditions"] if c["type"] == "Accepted")["message"]
    assert (
        told
        == "spec.server.exposure.type: LoadBalancer is not supported; use ClusterIP, as remote sites use the gateway"
    )
    assert world.jobs(SERVER) == []
    world.edit(key, server={"exposure": {"type": "ClusterIP"}})
    world.settle()
    assert world.condition(key, "Accepted") == ("True", "Accepted")


def claim_of(world: Any) -> dict[str, Any]:
    """Return the spec of the only PersistentVolumeClaim."""
    return next(dict(raw["spec"]) for (kind, *_), raw in world.objects.items() if kind == names.VOLUME_CLAIM.name)


@pytest.mark.parametrize("suspend", [False, True])
def test_a_volume_can_grow_during_a_suspension(world: Any, suspend: bool) -> None:
    key = world.submit()
    world.up(key)
    if suspend:
        world.edit(key, suspend=True)
        world.settle()
        world.now += timedelta(hours=3)
        world.settle()
        assert world.condition(key, "Admitted") == ("False", "Suspended")
    world.edit(key, server={"storage": {"size": "100Gi"}})
    world.settle()
    assert claim_of(world)["resources"]["requests"]["storage"] == "100Gi"


def test_a_volume_keeps_its_storage_class_when_the_default_changes(world: Any) -> None:
    world.settings = replace(world.settings, storage_class="fast")
    key = world.submit()
    world.up(key)
    assert world.status(key)["server"]["storageClassName"] == "fast"
    world.settings = replace(world.settings, storage_class="slow")
    before = len(world.writes)
    world.settle()
    assert claim_of(world)["storageClassName"] == "fast"
    assert world.writes[before:] == []
    world.submit("named", server={"storage": {"storageClassName": "mine"}})
    world.settle()
    claims = [
        raw["spec"]["storageClassName"] for (kind, *_), raw in world.objects.items() if kind == names.VOLUME_CLAIM.name
    ]
    assert sorted(claims) == ["fast", "mine"]
