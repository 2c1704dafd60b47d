"""A job waits without pods until every site has decided."""

from dataclasses import replace

import pytest

from fedjob.api import SiteJobSpec
from fedjob.api.limits import UNDECIDED_JOBS
from fedjob.trust.policy.approval import assignment_digest
from fedjob_operator import names
from fedjob_operator.names import SERVER
from unit.operator.federatedjob import test_queue as queue
from unit.operator.federatedjob.test_waiting import MONTH, clients, open_queue, set_policy, start, state

THREE = [{"name": name} for name in "abc"]
WAITING = ("False", "WaitingForDecisions")
MAJORITY = {"defaultQuorum": "Majority"}


@pytest.fixture(autouse=True)
def slow_site(world):
    set_policy(world, "c", approval="Manual")


def raw_status(world, key):
    return world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]["status"]


def deny(world):
    [raw] = (raw for place, raw in world.objects.items() if place[:2] == (names.SITE_JOB.name, "hospital-c"))
    denial = {"decision": "Denied", "digest": assignment_digest(SiteJobSpec.model_validate(raw["spec"]))}
    world.put(names.SITE_JOB, "hospital-c", raw["metadata"]["name"], spec={**raw["spec"], "approval": denial})


def wait_a_month(world):
    world.settle()
    world.now += MONTH
    world.settle()


def suspend_after_a_round(world, key):
    world.up(key)
    world.report(key, state="Interrupted", completed=1, attempt=1)
    for entry in raw_status(world, key)["sites"]:
        entry.update(asked=1, answered=1)
    world.edit(key, suspend=True)
    world.settle()
    world.orphans_die()
    world.settle()


@pytest.mark.parametrize("third", [{}, {"evaluateOnly": True}])
def test_a_job_waits_a_month_for_its_last_site(world, third):
    key = world.submit(sites=[*THREE[:2], {"name": "c", **third}])
    wait_a_month(world)
    assert (state(world, key), world.condition(key, "Admitted")) == ("NeedsApproval", WAITING)
    assert (world.jobs(SERVER), clients(world)) == ([], [])
    world.approve_all()
    world.up(key)
    assert (state(world, key), clients(world)) == ("Training", ["a", "b", "c"])


@pytest.mark.parametrize("scheduling", [{}, {"queueName": "gpus"}])
def test_a_denial_is_a_decision(world, scheduling):
    open_queue(world)
    key = world.submit(sites=THREE, scheduling=scheduling, failurePolicy=MAJORITY)
    world.settle()
    deny(world)
    world.settle()
    start(world)
    assert (clients(world), world.condition(key, "Admitted")[0]) == (["a", "b"], "True")


def test_a_job_that_a_denial_leaves_without_a_quorum_fails_before_the_others_decide(world):
    set_policy(world, "b", approval="Manual")
    key = world.submit(sites=THREE[1:])
    world.settle()
    deny(world)
    world.settle()
    assert world.condition(key, "Failed") == ("True", "QuorumUnreachable")


def test_a_disconnected_site_is_awaited_until_the_author_asks_to_start(world):
    world.settings = replace(world.settings, gateway="hub.example:443")
    spec = {"type": "Remote", "approved": True, "allowedNamespaces": ["team-a"]}
    world.put(names.FEDERATED_SITE, world.settings.namespace, "c", spec=spec)
    key = world.submit(sites=THREE)
    world.settle()
    assert (state(world, key), world.plan(key).again) == ("Starting", 30)
    wait_a_month(world)
    assert (state(world, key), world.jobs(SERVER)) == ("WaitingForDecisions", [])
    assert "waiting for c (no answer)" in str(world.status(key)["conditions"])
    world.edit(key, startWhen="Quorum")
    world.up(key)
    assert (state(world, key), clients(world)) == ("Training", ["a", "b"])


@pytest.mark.parametrize(("others", "expected"), [(THREE[:2], "DataNotFound"), (THREE[:1], "Failed")])
def test_unknown_data_is_no_decision_and_fails_only_a_job_that_has_no_quorum(world, others, expected):
    set_policy(world, "c")
    key = world.submit(sites=[*others, {"name": "c", "data": "scans"}], failurePolicy=MAJORITY)
    wait_a_month(world)
    assert (state(world, key), world.jobs(SERVER)) == (expected, [])


def test_a_running_job_goes_on_when_a_site_asks_for_approval(world):
    set_policy(world, "c")
    key = world.submit(sites=THREE, failurePolicy=MAJORITY)
    world.up(key)
    set_policy(world, "c", approval="Manual")
    world.settle()
    assert (state(world, key), clients(world)) == ("Training", ["a", "b"])


@pytest.mark.parametrize(("policy", "running"), [(MAJORITY, ["a", "b"]), ({}, [])])
def test_a_site_that_joins_later_holds_up_only_a_job_that_needs_every_site(world, policy, running):
    key = world.submit(failurePolicy=policy)
    suspend_after_a_round(world, key)
    world.edit(key, suspend=False, sites=THREE)
    world.up(key)
    assert clients(world) == running


@pytest.mark.integration
def test_a_job_that_is_resumed_with_other_code_waits_for_its_sites_again(world):
    key = world.submit(sites=THREE)
    world.settle()
    world.approve_all()
    suspend_after_a_round(world, key)
    world.edit(key, suspend=False, trainer={"files": {"train.py": "print('changed')"}})
    wait_a_month(world)
    assert (world.condition(key, "Admitted"), world.jobs(SERVER), clients(world)) == (WAITING, [], [])
    world.orphans_die()
    world.approve_all()
    world.up(key)
    assert (clients(world), world.status(key)["server"]["restarts"]) == (["a", "b", "c"], 0)


@pytest.mark.integration
def test_a_series_reaches_its_sites_lets_others_run_and_then_takes_turns(world):
    queue.with_turns(world)
    series = [queue.submit(world, f"fold-{number}", sites=THREE) for number in range(3)]
    world.settle()
    queue.submit(world, "other")
    world.settle()
    assert ([state(world, key) for key in series], queue.running(world)) == (["NeedsApproval"] * 3, ["other"])

    world.approve_all()
    for key in world.store.all_keys():
        if key not in series:
            world.one_pass(key)
    assert not any(world.plan(key).create for key in series), "concurrent reconciles would exceed the limit"
    world.settle()
    assert queue.running(world) == ["fold-0", "other"]
    assert (state(world, series[2]), "waitingTime" in world.status(series[2])) == ("WaitingForTurn", True)
    queue.end(world, "other")
    world.settle()
    assert queue.running(world) == ["fold-0", "fold-1"]


def test_the_number_of_undecided_jobs_is_bounded(world, monkeypatch):
    monkeypatch.setattr("fedjob_operator.kube.cache.UNDECIDED_JOBS", replace(UNDECIDED_JOBS, value=1))
    queue.with_turns(world)
    keys = [queue.submit(world, f"fold-{number}", sites=THREE) for number in range(4)]
    world.settle()
    assert [state(world, key) for key in keys] == ["NeedsApproval"] * 3 + ["WaitingForTurn"]
    world.approve_all()
    world.settle()
    assert queue.running(world) == ["fold-0", "fold-1"]


@pytest.mark.parametrize("third", [{}, {"evaluateOnly": True}])
def test_a_complete_job_names_a_site_that_never_ran_even_without_the_servers_counts(world, third):
    key = world.submit(sites=[*THREE[:2], {"name": "c", **third}], startWhen="Quorum", cleanPodPolicy="All")
    world.up(key)
    queue.end(world, key.name)
    wait_a_month(world)
    assert (state(world, key), world.status(key)["missingSites"]) == ("Complete", ["c"])
