"""Jobs at sites whose GPU nodes come late, and go again."""

from __future__ import annotations

import random
from datetime import timedelta
from itertools import chain, repeat
from math import inf

import pytest

from fedjob_operator import names
from harness.kubernetes.autoscaled import BUSY_GPU_NODE, RUNNING, AutoscaledJob, Pool

MINUTE = 60
HOUR = 3600
NEVER = 10**7


def minutes(*values):
    """Return a function that draws these times, and then the last one again."""
    return chain((each * MINUTE for each in values), repeat(values[-1] * MINUTE)).__next__


def count_nodes(job):
    return [pool.used for pool in job.pools.values()]


def simulate(world, seed):
    """Run a job of three sites. Nodes and pulls take up to 30 minutes, and every other node is preempted within 30 more."""
    draw = random.Random(seed)

    def delay():
        return draw.randint(0, 30 * MINUTE)

    def life():
        return draw.choice((inf, 1 + delay() + delay()))

    pools = {site: Pool(delay, delay, life, has_events=draw.random() < 0.5) for site in "abc"}
    job = AutoscaledJob(world, pools, rounds=6)
    job.run()
    assert job.completed == job.rounds, seed
    assert all(pool.used <= pool.lost + 1 for pool in pools.values()), seed
    assert "SiteUnavailable" not in job.states_seen, seed
    return job


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_a_job_completes_and_wastes_no_node(empty_world, seed):
    simulate(empty_world(), seed)


@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("count", [30, pytest.param(200, marks=pytest.mark.full)])
def test_many_jobs_complete_and_waste_no_node(empty_world, count):
    jobs = [simulate(empty_world(), seed) for seed in range(count)]
    pools = [pool for job in jobs for pool in job.pools.values()]
    idle_hours = sorted(job.idle_gpu_seconds / HOUR for job in jobs)
    print(f"{sum(pool.used for pool in pools)} nodes, of which {sum(pool.lost for pool in pools)} were preempted")  # noqa: T201
    print(f"idle GPU hours per job: mean {sum(idle_hours) / len(jobs):.2f}, most {idle_hours[-1]:.2f}")  # noqa: T201


@pytest.mark.parametrize("has_events", [False, True])
def test_the_status_says_what_the_job_waits_for(empty_world, has_events):
    lost_once = Pool(minutes(1, 20), minutes(1, 20), minutes(5, inf), has_events)
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(1)), "b": lost_once})
    job.run(until=20 * MINUTE)
    assert job.status["state"] == ("WaitingForPods" if has_events else "Unschedulable")
    assert job.status["sites"][1]["reason"] == ("WaitingForNode" if has_events else "Unschedulable")
    job.run(until=40 * MINUTE)
    assert job.status["state"] == "WaitingForPods"
    assert job.world.condition(job.key, "Degraded") == ("False", "AllSites")
    job.run()
    assert (job.completed, job.status["sites"][1]["restarts"], "waitingTime" in job.status) == (3, 0, False)


@pytest.mark.sample(1)
@pytest.mark.parametrize(("a", "b"), [((55,), (60,)), ((55,), (3, 55)), ((3,), (75, 3))])
def test_sites_that_are_slower_than_the_limit_still_meet(empty_world, a, b):
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(*a)), "b": Pool(minutes(*b))})
    job.run()
    assert job.completed == job.rounds
    assert max(count_nodes(job)) <= 3


def test_a_replacement_that_takes_hours_frees_the_other_sites_meanwhile(empty_world):
    job = AutoscaledJob(
        empty_world(), {"a": Pool(minutes(20)), "b": Pool(minutes(1, 300), life_seconds=minutes(25, inf))}
    )
    job.run(until=2 * HOUR)
    assert (job.status["state"], job.find_pod("a")) == ("SiteUnavailable", None)
    job.run()
    assert (job.completed, count_nodes(job)) == (job.rounds, [2, 2])


def test_a_node_that_never_comes_frees_the_other_sites_and_fails_the_job(empty_world):
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(1)), "b": Pool(lambda: NEVER)})
    job.run(until=50 * MINUTE - 1)
    assert job.find_pod("a")
    job.run(until=50 * MINUTE)
    assert (job.find_pod("a"), job.world.live_servers(), job.status["state"]) == (None, [], "Unschedulable")
    job.run()
    assert (job.status["failure"], job.now, count_nodes(job)) == ("StartDeadlineExceeded", 80 * MINUTE, [1, 1])


def test_a_raised_start_deadline_does_not_include_the_wait_for_nodes(empty_world):
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(28), minutes(25))}, spec={"startDeadlineSeconds": 2400})
    job.run()
    assert job.completed == job.rounds


def test_a_short_start_deadline_includes_the_wait_for_nodes(empty_world):
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(20))}, spec={"startDeadlineSeconds": 900})
    job.run()
    assert (job.status["failure"], job.now) == ("StartDeadlineExceeded", 900)


@pytest.mark.integration
def test_a_site_that_loses_every_node_before_its_script_runs_does_not_hold_the_others_forever(empty_world):
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(1)), "b": Pool(minutes(30), minutes(20), minutes(10))})
    job.run()
    assert job.status["failure"] == "StartDeadlineExceeded"
    assert job.pools["a"].held_seconds < 7 * HOUR


@pytest.mark.integration
def test_a_site_that_loses_every_node_before_its_round_ends_frees_the_others_and_fails_the_job(empty_world):
    pools = {"a": Pool(minutes(1)), "b": Pool(minutes(25), minutes(1), minutes(180))}
    job = AutoscaledJob(empty_world(), pools, round_seconds=200 * MINUTE)
    job.run(until=48 * HOUR)
    assert job.status["failure"] == "QuorumNotMet"
    assert job.pools["a"].held_seconds < 12 * HOUR


@pytest.mark.integration
def test_new_nodes_without_a_driver_are_a_fault_of_the_site(empty_world):
    broken = Pool(minutes(8), minutes(4), minutes(30, inf), nodes_with_driver=1)
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(1)), "b": broken})
    job.run(until=80 * MINUTE)
    assert (job.status["state"], job.find_pod("a")) == ("SiteUnavailable", None)
    job.run(until=3 * HOUR)
    assert job.pools["a"].used == 1
    broken.nodes_with_driver = inf
    job.run()
    assert job.completed == job.rounds


def test_a_pull_that_is_retried_on_a_new_node_is_a_wait(empty_world):
    retrying = {"name": "client", "state": {"waiting": {"reason": "ImagePullBackOff", "message": "i/o timeout"}}}
    status = {"phase": "Pending", "containerStatuses": [retrying]}
    job = AutoscaledJob(empty_world(), {"a": Pool(minutes(5)), "b": Pool(minutes(9), minutes(29), pull_status=status)})
    job.run()
    assert (job.completed, count_nodes(job), "ImagePull" in job.states_seen) == (job.rounds, [1, 1], True)


def test_the_first_server_may_wait_for_a_node_too(world):
    key = world.submit()
    world.settle()
    [server] = world.jobs(names.SERVER)
    world.put(names.JOB, "team-a", server["metadata"]["name"], status={"startTime": world.status(key)["startTime"]})
    world.add_pod(server, Pool(minutes(1)).describe_pod(0))
    began = world.now
    world.settle()
    while world.status(key)["state"] != "Failed":
        world.now += timedelta(seconds=world.plan(key).again)
        world.settle()
    assert world.now - began == timedelta(minutes=79)


def test_a_site_that_only_evaluates_pauses_no_deadline_while_the_others_train(world):
    key = world.submit(sites=[{"name": "a"}, {"name": "b", "evaluateOnly": True}])
    world.up(key)
    world.put(names.POD, "team-a", world.script("b")["metadata"]["name"], status=Pool(minutes(1)).describe_pod(0))
    world.settle()
    assert "waitingTime" not in world.status(key)
    status = world.status(key)
    sites = [{**site, "training": state} for site, state in zip(status["sites"], ("Answered", "Lost"), strict=True)]
    world.put(names.FEDERATED_JOB, key.namespace, key.name, status={**status, "sites": sites})
    world.settle()
    assert "waitingTime" in world.status(key)


def test_a_job_does_not_wait_for_a_site_that_its_quorum_can_do_without(empty_world):
    pools = {"a": Pool(minutes(1)), "b": Pool(minutes(1)), "c": Pool(minutes(30))}
    job = AutoscaledJob(empty_world(), pools, spec={"failurePolicy": {"defaultQuorum": "Majority"}})
    job.run(until=10 * MINUTE)
    assert "waitingTime" not in job.status


def test_a_job_does_not_queue_behind_another_while_an_autoscaler_adds_its_nodes(empty_world):
    world = empty_world()
    first = AutoscaledJob(world, {"a": Pool(minutes(0)), "b": Pool(minutes(0))}, name="first")
    first.run(until=2 * MINUTE)
    pools = {
        site: Pool(minutes(delay), has_events=True, scheduler_message=BUSY_GPU_NODE)
        for site, delay in (("a", 3), ("b", 12))
    }
    second = AutoscaledJob(world, pools, name="second", rounds=1)
    second.run(until=HOUR)
    assert (second.completed, count_nodes(second)) == (1, [1, 1])


def test_a_job_that_has_yielded_its_sites_waits_for_an_announced_node_without_a_deadline(empty_world):
    world = empty_world()
    AutoscaledJob(world, {"b": Pool(minutes(0))}, name="first").run(until=2 * MINUTE)
    late = Pool(minutes(40), scheduler_message=BUSY_GPU_NODE)
    job = AutoscaledJob(world, {"a": Pool(minutes(0)), "b": late}, name="second", rounds=1)
    job.run(until=10)
    assert job.status["state"] == "WaitingForSite"
    late.has_events = True
    job.run(until=39 * MINUTE)
    assert (job.status["state"], job.find_pod("a")) == ("WaitingForPods", None)
    job.run(until=HOUR)
    assert (job.completed, late.used) == (1, 1)


def test_a_job_can_be_suspended_while_it_waits_for_a_node(empty_world):
    pools = {"a": Pool(minutes(1, 25)), "b": Pool(minutes(1, 30), life_seconds=minutes(15, inf))}
    job = AutoscaledJob(empty_world(), pools)
    job.run(until=30 * MINUTE)
    job.world.edit(job.key, suspend=True)
    job.run(until=3 * HOUR)
    assert (job.status["state"], job.find_pod("a"), job.find_pod("b")) == ("Suspended", None, None)
    job.world.edit(job.key, suspend=False)
    job.run()
    assert (job.completed, count_nodes(job)) == (job.rounds, [2, 3])


def test_two_jobs_that_each_have_one_of_their_two_nodes_do_not_block_each_other(world):
    trainer = {"files": {"train.py": ""}, "nodes": 2, "resources": {"limits": {"nvidia.com/gpu": "1"}}}
    keys = [world.submit(name, trainer=trainer, sites=[{"name": "a"}]) for name in ("first", "second")]
    world.settle()
    world.start_pods()
    world.settle()
    busy = Pool(minutes(1), scheduler_message=BUSY_GPU_NODE).describe_pod(0)
    for job in world.jobs(names.CLIENT):
        world.add_pod(job, RUNNING)
        world.add_pod(job, busy)
    world.settle()
    assert [job["metadata"]["labels"][names.JOB_LABEL] for job in world.jobs(names.CLIENT)] == ["first"]
    assert world.status(keys[1])["state"] == "WaitingForSite"
