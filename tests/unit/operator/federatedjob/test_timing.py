"""Timing of a FederatedJob: deadlines, suspensions, missing reports and clean-up; and the objects of each plan."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.controllers.common.diff import differing
from fedjob_operator.controllers.federatedjob.decide import desired_state
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.observed import BatchJob, Child
from fedjob_operator.resources.plan import NOTHING, Delete

COMPLETE = json.dumps({"reason": "RoundsCompleted", "message": ""})
SLOW = {"startDeadlineSeconds": 10_000_000, "activeDeadlineSeconds": 10_000_000}


def message(world: Any, key: Any, kind: str) -> str:
    """Return the message of a job's condition."""
    return str(next(c for c in world.status(key)["conditions"] if c["type"] == kind)["message"])


def judged(world: Any, **spec: Any) -> Any:
    """Return a job that its sites have just accepted."""
    key = world.submit(**spec)
    world.one_pass(key)
    for one in [one for one in world.store.all_keys() if one.controller == "site"]:
        world.one_pass(one)
    return key


def wait(world: Any, seconds: float) -> None:
    """Advance the time and reconcile."""
    world.now += timedelta(seconds=seconds)
    world.settle()


def ahead(world: Any, key: Any) -> float:
    """Return the seconds until the next reconcile according to the job's plan."""
    again = world.plan(key).again
    assert again is not None
    return float(again)


def scripts(world: Any) -> int:
    """Return the unfinished Jobs of scripts."""
    return sum(not world.finished(job) for job in world.jobs(CLIENT))


def up(world: Any, **spec: Any) -> Any:
    """Return a training job whose server has reported."""
    key = world.submit(**{**SLOW, **spec})
    world.up(key)
    return key


def end(world: Any, code: int = 0, words: str = COMPLETE) -> None:
    """End the server's container."""
    (alive,) = (pod for pod in world.pods(SERVER) if pod["status"]["phase"] == "Running")
    world.end_pod(alive, code, words)
    world.settle()


# ------------------------------------------------------------------------------------------------------ deadlines


def test_the_start_deadline_is_enforced_to_the_second(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=600)
    world.settle()
    assert ahead(world, key) == 600.0
    wait(world, 599)
    assert world.condition(key, "Failed")[0] == "False"
    assert ahead(world, key) == 1.0
    wait(world, 1)
    assert world.condition(key, "Failed") == ("True", "StartDeadlineExceeded")
    said = "not running after 600 s (spec.startDeadlineSeconds)"
    assert message(world, key, "Failed") == said


def test_a_running_job_ends_at_the_sum_of_both_deadlines(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=600, activeDeadlineSeconds=1000)
    world.up(key)
    assert world.status(key)["runningTime"] == "2030-01-01T00:00:00Z"
    assert ahead(world, key) == 1600.0
    wait(world, 1599)
    assert world.condition(key, "Failed")[0] == "False"
    wait(world, 1)
    assert world.condition(key, "Failed") == ("True", "DeadlineExceeded")
    said = "not finished after 1600 s (spec.startDeadlineSeconds + spec.activeDeadlineSeconds)"
    assert message(world, key, "Failed") == said


def test_deadlines_exclude_suspensions(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=600, activeDeadlineSeconds=1000)
    world.up(key)
    wait(world, 100)
    world.edit(key, suspend=True)
    end(world, 143, "")
    wait(world, 5000)
    world.edit(key, suspend=False)
    wait(world, 0)
    assert world.status(key)["suspendedSeconds"] == 5000
    assert ahead(world, key) <= 1500.0
    wait(world, 1499)
    assert world.condition(key, "Failed")[0] == "False"
    wait(world, 1)
    assert world.condition(key, "Failed") == ("True", "DeadlineExceeded")


# ------------------------------------------------------------------------------------------------------- silence


def test_a_ready_server_without_reports_is_noticed_after_twenty_seconds(world: Any) -> None:
    key = world.submit(**SLOW)
    world.settle()
    world.start_pods()
    world.settle()
    assert ahead(world, key) == 20.0
    wait(world, 19)
    assert world.condition(key, "Progressing") == ("False", "Waiting")
    wait(world, 1)
    assert world.condition(key, "Progressing") == ("False", "NotReported")
    said = "the server is ready but has not reported to the hub at https://hub.test:8443"
    assert message(world, key, "Progressing") == said
    world.settings = replace(world.settings, hub_url="")
    wait(world, 1)
    assert message(world, key, "Progressing").endswith("to the hub (the operator has no --hub-url)")
    world.report(key)
    wait(world, 1)
    assert world.condition(key, "Progressing") == ("True", "Training")


def test_a_report_of_an_older_attempt_does_not_count(world: Any) -> None:
    key = up(world)
    world.report(key, attempt=1)
    wait(world, 100)
    assert world.condition(key, "Progressing") == ("True", "Training")
    world.report(key, attempt=7)
    wait(world, 100)
    assert world.condition(key, "Progressing") == ("False", "NotReported")


@pytest.mark.parametrize(("policy", "patience"), [({"onQuorumLost": "Fail"}, 100), ({"quorumTimeoutSeconds": 50}, 150)])
def test_a_round_is_overdue_after_its_timeout_and_five_minutes(
    world: Any, policy: dict[str, Any], patience: int
) -> None:
    workflow = {"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100}
    key = up(world, workflow=workflow, failurePolicy=policy)
    assert ahead(world, key) == patience + 300.0
    wait(world, patience + 299)
    assert world.condition(key, "Progressing") == ("True", "Training")
    wait(world, 1)
    assert world.condition(key, "Progressing") == ("False", "RoundOverdue")
    said = f"0 of 3 rounds complete, the next is overdue; a round may take {patience} s"
    assert message(world, key, "Progressing") == said
    world.report(key, completed=1)
    wait(world, patience + 299)
    assert world.condition(key, "Progressing") == ("True", "Training")
    wait(world, 1)
    assert message(world, key, "Progressing").startswith("1 of 3 rounds")


def test_a_restarting_server_is_not_stalled(world: Any) -> None:
    key = up(world, workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100})
    end(world, 137, "")
    wait(world, 1000)
    assert world.condition(key, "ServerReady")[0] == "False"
    assert world.condition(key, "Progressing") == ("False", "Waiting")


def test_a_server_without_a_running_workflow_is_not_stalled(world: Any) -> None:
    key = up(world, workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100})
    world.report(key, state="Waiting")
    wait(world, 10_000)
    assert world.condition(key, "Progressing") == ("False", "Waiting")


# ------------------------------------------------------------------------------------------------------- the pause


def test_a_suspension_waits_for_the_round_timeout_and_a_minute(world: Any) -> None:
    key = up(world, workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100})
    world.edit(key, suspend=True)
    world.settle()
    assert ahead(world, key) == 160.0
    wait(world, 159)
    assert world.condition(key, "Admitted") == ("False", "Suspending")
    assert world.condition(key, "ServerReady") == ("True", "Ready")
    assert (len(world.live_servers()), scripts(world)) == (1, 2)
    wait(world, 1)
    assert world.condition(key, "Admitted") == ("False", "Suspended")
    assert message(world, key, "Admitted") == "spec.suspend is true"
    assert world.condition(key, "ServerReady") == ("False", "NotStarted")
    assert (world.jobs(SERVER), scripts(world)) == ([], 0)
    assert world.plan(key).again is None


def test_a_job_between_rounds_is_suspended_at_once(world: Any) -> None:
    key = up(world)
    world.report(key, state="Waiting")
    world.edit(key, suspend=True)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "Suspended")
    assert world.jobs(SERVER) == []


def test_a_suspension_does_not_wait_for_the_quorum_timeout(world: Any) -> None:
    policy = {"onQuorumLost": "Wait", "quorumTimeoutSeconds": 50}
    key = up(world, workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100}, failurePolicy=policy)
    world.edit(key, suspend=True)
    world.settle()
    assert ahead(world, key) == 160.0


def test_no_certificate_is_issued_after_the_pods_are_deleted(world: Any) -> None:
    key = up(world)
    world.edit(key, suspend=True)
    end(world, 143, "")
    world.store.certificates.clear()
    world.writes.clear()
    wait(world, 86_400 * 30)
    assert "issue" not in world.writes


# ---------------------------------------------------------------------------------------------- no hope, and quorum


@pytest.mark.parametrize(
    ("policy", "verdict"), [("Fail", ("True", "QuorumUnreachable")), ("Wait", ("False", "NotFinished"))]
)
def test_a_failed_script_fails_the_job_unless_it_waits(world: Any, policy: str, verdict: tuple[str, str]) -> None:
    both = {"type": "FedAvg", "rounds": 3, "quorum": 2}
    key = up(world, workflow=both, failurePolicy={"siteRestarts": 0, "onQuorumLost": policy})
    world.end_pod(world.script("b"), 1, "ValueError")
    wait(world, 1)
    assert world.condition(key, "Failed") == ("False", "NotFinished"), "the server is asked first"
    wait(world, 20)
    assert world.condition(key, "Failed") == verdict


def test_a_failure_rule_ends_a_job_that_waits_for_its_quorum(world: Any) -> None:
    rule = {"name": "r", "action": "FailJob", "onExitCodes": {"values": [42]}}
    key = up(world, failurePolicy={"onQuorumLost": "Wait", "rules": [rule]})
    world.end_pod(world.script("b"), 42)
    wait(world, 1)
    assert world.condition(key, "Failed") == ("True", "FailedByRule")


# --------------------------------------------------------------------------------------------------------- the end


def test_scripts_of_a_complete_job_have_a_minute_to_exit(world: Any) -> None:
    key = up(world)
    end(world)
    assert world.condition(key, "Complete")[0] == "True"
    assert scripts(world) == 2
    assert ahead(world, key) == 60.0
    wait(world, 59)
    assert scripts(world) == 2
    wait(world, 1)
    assert scripts(world) == 0
    assert len(world.jobs(SERVER)) == 1, "a Job that is over keeps the log of its pod"
    assert world.plan(key).again is None


def test_scripts_of_a_failed_job_are_stopped_at_once(world: Any) -> None:
    key = up(world)
    end(world, 1, json.dumps({"reason": "QuorumNotMet", "message": "w"}))
    assert world.condition(key, "Failed") == ("True", "QuorumNotMet")
    assert scripts(world) == 0


@pytest.mark.parametrize(
    ("policy", "servers", "assigned", "running"), [("None", 1, 2, 2), ("Running", 0, 2, 0), ("All", 0, 0, 0)]
)
def test_clean_up_follows_the_policy(world: Any, policy: str, servers: int, assigned: int, running: int) -> None:
    key = world.submit(cleanPodPolicy=policy, startDeadlineSeconds=60, activeDeadlineSeconds=600)
    world.up(key)
    wait(world, 700)
    assert world.condition(key, "Failed") == ("True", "DeadlineExceeded")
    kinds = [kind for kind, *_ in world.objects]
    assert (len(world.jobs(SERVER)), kinds.count(names.SITE_JOB.name), scripts(world)) == (servers, assigned, running)


def test_scripts_of_a_complete_job_are_cleaned_up_after_a_minute(world: Any) -> None:
    key = up(world, cleanPodPolicy="All")
    end(world)
    assert (world.jobs(SERVER), scripts(world)) == ([], 2)
    wait(world, 20)
    assert ahead(world, key) == 40.0
    world.now += timedelta(seconds=40)
    assert [target.kind for target in world.plan(key).delete] == [names.SITE_JOB.name] * 2, "each once"
    wait(world, 0)
    assert scripts(world) == 0
    assert world.condition(key, "Complete")[0] == "True"


def test_a_script_in_back_off_does_not_restart_after_the_jobs_end(world: Any) -> None:
    up(world, cleanPodPolicy="None")
    world.end_pod(world.script("a"), 1)
    world.settle()
    end(world)
    before = {job["metadata"]["name"] for job in world.jobs(CLIENT)}
    wait(world, 120)
    wait(world, 3600)
    assert {job["metadata"]["name"] for job in world.jobs(CLIENT)} == before
    assert scripts(world) == 1, "what runs may run on"


def test_an_ended_job_is_deleted_exactly_at_its_ttl(world: Any) -> None:
    key = up(world, ttlSecondsAfterFinished=100)
    end(world)
    assert ahead(world, key) == 60.0
    wait(world, 60)
    assert ahead(world, key) == 40.0
    wait(world, 39)
    assert world.status(key)
    world.now += timedelta(seconds=1)
    seen = world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]["metadata"]
    gone = Delete(names.FEDERATED_JOB.name, "team-a", "digits", seen["uid"], seen["resourceVersion"])
    assert world.plan(key).delete == (gone,)
    assert world.plan(key).status is None


def test_the_result_is_written_first_and_another_reconcile_follows_at_once(world: Any) -> None:
    key = up(world)
    (alive,) = world.pods(SERVER)
    world.end_pod(alive, 0, COMPLETE)
    plan = world.plan(key)
    assert (plan.again, plan.delete, plan.apply, plan.create) == (0.0, (), (), ())
    assert plan.status is not None
    assert plan.status["completionTime"] == "2030-01-01T00:00:00Z"


# ---------------------------------------------------------------------------------------------- what a pass makes


def test_scripts_wait_only_for_the_servers_first_readiness(world: Any) -> None:
    key = world.submit(**SLOW)
    world.settle()
    assigned = [raw for (kind, *_), raw in world.objects.items() if kind == names.SITE_JOB.name]
    assert [raw["spec"]["suspend"] for raw in assigned] == [True, True]
    assert world.status(key)["runtimeImage"] == "fedjob-runtime:test"
    assert world.status(key)["server"]["released"] is False
    world.up(key)
    assert world.status(key)["server"]["released"] is True
    end(world, 137, "")
    assigned = [raw for (kind, *_), raw in world.objects.items() if kind == names.SITE_JOB.name]
    assert [raw["spec"]["suspend"] for raw in assigned] == [False, False], "they wait for the next server"


def test_only_the_first_run_skips_the_check_for_live_pods(world: Any) -> None:
    key = judged(world, **SLOW)
    (first,) = world.plan(key).create
    assert first.require_no_live_pods is None
    world.up(key)
    end(world, 137, "")
    world.now += timedelta(seconds=1)
    (second,) = world.plan(key).create
    uid = world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]["metadata"]["uid"]
    assert second.require_no_live_pods == {names.UID_LABEL: uid, names.ROLE_LABEL: SERVER}
    assert second.manifest["metadata"]["labels"][names.RUN_LABEL] == "2"


def test_every_run_uses_the_image_that_the_job_started_with(world: Any) -> None:
    key = up(world)
    world.upgrade_the_hub("newer")
    end(world, 137, "")
    world.now += timedelta(seconds=1)
    (second,) = world.plan(key).create
    assert second.manifest["spec"]["template"]["spec"]["containers"][0]["image"] == "fedjob-server:test"


def test_a_server_of_an_older_version_keeps_the_runtime_image(world: Any) -> None:
    key = up(world)
    status = world.status(key)
    server = {name: value for name, value in status["server"].items() if name != "image"}
    world.put(names.FEDERATED_JOB, "team-a", "digits", status={**status, "server": server})
    world.upgrade_the_hub("newer")
    end(world, 137, "")
    world.now += timedelta(seconds=1)
    (second,) = world.plan(key).create
    assert second.manifest["spec"]["template"]["spec"]["containers"][0]["image"] == "fedjob-runtime:test"


def test_runs_before_the_previous_one_are_deleted(world: Any) -> None:
    key = up(world, failurePolicy={"serverRestarts": 9})
    for run in (1, 2, 3):
        end(world, 137, "")
        wait(world, 60)
        world.start_pods()
        world.settle()
        numbers = sorted(int(job["metadata"]["labels"][names.RUN_LABEL]) for job in world.jobs(SERVER))
        assert numbers == [run, run + 1]
    assert world.status(key)["server"]["run"] == 4


def test_the_status_has_the_certificates_expiry_to_the_second(world: Any) -> None:
    key = judged(world, **SLOW)
    plan = world.plan(key)
    (issue,) = plan.issue
    assert (issue.site, plan.again) == (None, 1.0)
    assert issue.dns_names[0].startswith("fj-digits-")
    world.up(key)
    assert message(world, key, "CertificatesReady") == "valid until 2030-01-08T00:00:00Z"
    wait(world, 7 * 86_400 * 0.55)
    assert world.plan(key).issue == ()
    assert 0 < ahead(world, key) < 7 * 86_400 * 0.25, "the renewal comes next"


@pytest.mark.parametrize("change", [{"identity": "spiffe://fedjob.local/job/other/server"}, {"not_after": None}])
def test_an_expired_or_foreign_certificate_does_not_count(world: Any, change: dict[str, Any]) -> None:
    key = up(world)
    uid = world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]["metadata"]["uid"]
    place = ("team-a", names.base("digits", uid))
    present = world.store.certificates[place]
    world.store.certificates[place] = replace(present, **{k: v or world.now for k, v in change.items()})
    assert len(world.plan(key).issue) == 1
    told = {c["type"]: c for c in world.plan(key).status["conditions"]}["CertificatesReady"]
    assert (told["status"], told["reason"]) == ("False", "Issuing")


def test_a_certificate_of_the_previous_ca_is_valid_while_it_is_renewed(world: Any) -> None:
    key = up(world)
    world.authority = pki.introduce(world.authority, pki.new_signer("fedjob.local", world.now, timedelta(days=3650)))
    assert len(world.plan(key).issue) == 1
    assert world.condition(key, "CertificatesReady") == ("True", "Issued")


def test_a_name_conflict_is_reported(world: Any) -> None:
    key = world.submit()
    raw = {"metadata": {"name": "fj-digits", "namespace": "team-a", "uid": "theirs"}}
    world.store.add_foreign(key, names.SERVICE.name, raw)
    world.settle()
    assert world.condition(key, "Accepted") == ("False", "NameConflict")
    assert message(world, key, "Accepted") == "Service fj-digits exists and has another owner"


def test_a_name_conflict_hides_the_refusal_that_follows_from_it(world: Any) -> None:
    key = world.submit()
    world.settle()
    raw = {"metadata": {"name": "fj-digits", "namespace": "team-a", "uid": "theirs"}}
    world.store.add_foreign(key, names.SERVICE.name, raw)
    world.store.last_error[key] = "PATCH services: 422 Invalid: denied"
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "NotAccepted")
    assert world.objects[(names.FEDERATED_JOB.name, "team-a", "digits")]["status"]["state"] == "NameConflict"


def test_a_running_job_that_is_no_longer_accepted_continues(world: Any) -> None:
    key = up(world)
    world.add_site("b", approved=False)
    world.settle()
    assert world.condition(key, "Accepted") == ("False", "SiteNotApproved")
    assert len(world.live_servers()) == 1
    assert scripts(world) == 1, "without the site that it may not use any more"


def test_site_jobs_in_inaccessible_namespaces_are_not_touched(world: Any) -> None:
    world.add_site("c", namespace="far")
    world.allow_all("far")
    key = up(world, sites=[{"name": "a"}, {"name": "c"}])
    world.store.forbidden["far"] = "no"
    world.edit(key, sites=[{"name": "a"}])
    assert "far" not in [target.namespace for target in world.plan(key).delete]
    world.store.forbidden.clear()
    assert "far" in [target.namespace for target in world.plan(key).delete]


def test_missing_outdated_and_modified_children_are_written() -> None:
    notes = {names.HASH_ANNOTATION: "d"}
    wanted = {"kind": "Service", "metadata": {"namespace": "n", "name": "x", "annotations": notes}}
    child = Child("Service", "n", "x", "u", "d", owned=True)
    assert differing([wanted], [child]) == []
    others = [replace(child, **change) for change in ({"kind": "Pod"}, {"namespace": "m"}, {"name": "y"}, {"digest": "e"}, {"drifted": True})]  # fmt: skip
    for other in others:
        assert differing([wanted], [other]) == [wanted]
    assert differing([wanted], []) == [wanted]


def test_a_queued_job_says_how_many_jobs_may_run(world: Any) -> None:
    world.store.jobs_at_once = 1
    world.settings = replace(world.settings, jobs_at_once=1)
    for name, second in (("one", 1), ("two", 2)):
        key = world.submit(name)
        at = {"creationTimestamp": f"2030-01-01T00:00:0{second}Z"}
        world.put(names.FEDERATED_JOB, key.namespace, key.name, metadata=at)
    world.settle()
    said = "1 job per namespace runs at a time; older jobs go first"
    assert (world.condition(key, "Admitted"), message(world, key, "Admitted")) == (("False", "WaitingForTurn"), said)


def test_an_ended_job_with_an_invalid_spec_is_left_alone(world: Any) -> None:
    key = up(world)
    end(world)
    wait(world, 120)
    world.edit(key, startDeadlineSeconds=-1)
    assert world.plan(key) == NOTHING
    assert world.condition(key, "Complete")[0] == "True"


def test_a_server_job_is_not_deleted_twice(world: Any) -> None:
    key = up(world, cleanPodPolicy="All")
    end(world)
    seen = world.store.job(key)
    jobs = (BatchJob("x", "u", 1, finished="Complete", leaving=True), BatchJob("y", "v", 1, finished="Complete"))
    plan = desired_state(replace(seen, server_jobs=jobs), world.now, world.settings, world.trust)
    assert [target.name for target in plan.delete] == ["y"]


def test_an_overdue_round_causes_no_hot_loop(world: Any) -> None:
    key = up(world, workflow={"type": "FedAvg", "rounds": 3, "roundTimeoutSeconds": 100})
    wait(world, 86_800)
    assert world.condition(key, "Progressing") == ("False", "RoundOverdue")
    assert ahead(world, key) > 1000.0


def test_site_states_are_updated_after_the_jobs_end(world: Any) -> None:
    key = up(world, failurePolicy={"refillOnRounds": 1})
    world.end_pod(world.script("a"), 1)
    world.next_run(timedelta(seconds=5))
    world.report(key, completed=2)
    end(world)
    assert world.status(key)["siteSummary"]["text"] == "2/2"
    wait(world, 60)
    told = {site["name"]: site for site in world.status(key)["sites"]}
    assert (told["a"]["state"], told["a"]["restarts"], told["a"]["forgiven"]) == ("Stopped", 1, 1)
    assert world.status(key)["siteSummary"]["text"] == "0/2"
    assert world.condition(key, "Complete") == ("True", "RoundsCompleted")
