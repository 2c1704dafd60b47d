"""A job whose server's claim is deleted, replaced or lost, in each state of the job."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER

CLAIM = names.VOLUME_CLAIM


def claims(world):
    return [place for place in world.objects if place[0] == CLAIM.name]


def terminate(world):
    [place] = claims(world)
    raw = world.objects[place]
    metadata = {**raw["metadata"], "deletionTimestamp": "2030-01-01T00:00:00Z"}
    world.put(CLAIM, *place[1:], metadata=metadata, spec={**raw["spec"], "volumeName": "pv-1"})


def lose_the_volume(world):
    world.put(CLAIM, *claims(world)[0][1:], status={"phase": "Lost"})


def remove(world):
    world.remove(claims(world)[0])


def message(world, key, kind):
    return next(c["message"] for c in world.status(key)["conditions"] if c["type"] == kind)


def expected_rounds(world):
    job = max(world.jobs(SERVER), key=lambda job: job["metadata"]["name"])
    variables = job["spec"]["template"]["spec"]["containers"][0]["env"]
    return next((each["value"] for each in variables if each["name"] == COMPLETED_ROUNDS_VARIABLE), None)


def kill_the_server(world):
    world.end_pod(next(pod for pod in world.pods(SERVER) if pod["status"]["phase"] == "Running"), 137)
    world.next_run(timedelta(seconds=30))


def complete(world):
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    world.settle()


def suspend(world, key):
    world.edit(key, suspend=True)
    world.end_pod(world.pods(SERVER)[0], 143)
    world.settle()
    world.orphans_die()
    world.settle()


@pytest.fixture
def key(world):
    """A job that has completed two rounds."""
    made = world.submit()
    world.up(made)
    world.report(made, completed=2)
    world.settle()
    return made


@pytest.mark.parametrize(("strike", "reason"), [(terminate, "VolumeDeleting"), (lose_the_volume, "VolumeLost")])
def test_a_running_server_goes_on_with_a_warning_but_has_no_successor(world, key, strike, reason):
    strike(world)
    [event] = world.plan(key).events
    assert (event.reason, event.warning) == (reason, True)
    world.settle()
    assert (world.status(key)["state"], world.condition(key, "Failed")[0]) == (reason, "False")
    kill_the_server(world)
    assert world.condition(key, "Failed") == ("True", "StateLost")
    assert "2 completed rounds" in message(world, key, "Failed")
    assert len(world.jobs(SERVER)) == 1, "its pod still holds the claim, and no other has started"
    assert world.jobs(CLIENT) == []


def test_a_crashed_server_keeps_its_hold_on_the_claim(world, key):
    terminate(world)
    [pod] = world.pods(SERVER)
    world.put(names.POD, key.namespace, pod["metadata"]["name"], status={"phase": "Failed"})  # before its Job
    world.settle()
    assert len(world.jobs(SERVER)) == 1


def test_a_claim_that_is_gone_fails_the_job_and_is_not_made_again(world, key):
    remove(world)
    world.settle()
    assert world.condition(key, "Failed") == ("True", "StateLost")
    assert claims(world) == world.jobs(SERVER) == world.jobs(CLIENT) == []


@pytest.mark.parametrize(("strike", "reason"), [(terminate, "VolumeDeleting"), (remove, "VolumeLost")])
def test_a_complete_job_stays_complete_and_tells_of_its_model(world, key, strike, reason):
    complete(world)
    strike(world)
    world.settle()
    assert (world.status(key)["state"], world.condition(key, "VolumeReady")) == ("Complete", ("False", reason))
    assert "the final model" in message(world, key, "VolumeReady")


def test_a_server_may_finish_on_a_claim_that_is_being_deleted(world, key):
    terminate(world)
    complete(world)
    assert world.condition(key, "Complete")[0] == "True"


@pytest.mark.parametrize("restored", [False, True])
def test_a_suspended_job_waits_for_its_claim_until_it_is_resumed(world, key, restored):
    suspend(world, key)
    saved = world.objects[claims(world)[0]]
    remove(world)
    world.settle()
    assert (world.status(key)["state"], world.condition(key, "VolumeReady")) == ("Suspended", ("False", "VolumeLost"))
    assert claims(world) == []
    if restored:
        world.put(CLAIM, key.namespace, saved["metadata"]["name"], metadata=saved["metadata"], spec=saved["spec"])
    world.edit(key, suspend=False)
    world.settle()
    if restored:
        assert world.condition(key, "VolumeReady") == ("True", "VolumeAvailable")
        assert expected_rounds(world) == "2"
    else:
        assert (world.condition(key, "Failed"), len(world.jobs(SERVER))) == (("True", "StateLost"), 1)


def test_a_claim_that_no_server_has_used_is_made_again(world):
    key = world.submit()
    world.settle()
    terminate(world)
    world.settle()
    assert world.jobs(SERVER) == [], "its pod would hold the claim"
    remove(world)
    world.up(key)
    assert (len(claims(world)), world.status(key)["state"]) == (1, "Training")


def test_each_later_server_is_told_the_most_rounds_that_were_reported(world, key):
    assert expected_rounds(world) is None
    kill_the_server(world)
    world.report(key, state="Starting", completed=0)  # before it has read its state
    kill_the_server(world)
    assert (world.status(key)["server"]["run"], expected_rounds(world)) == (3, "2")
