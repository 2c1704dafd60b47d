"""Which images a job and its volume have after an upgrade of the hub."""

import json
from datetime import timedelta

import pytest

from fedjob_operator import names
from fedjob_operator.resources.image_rejection import RECORD


def list_images(world, role):
    """Return the images of the Jobs that have not finished."""
    unfinished = (job for job in world.jobs(role) if not world.finished(job))
    return {job["spec"]["template"]["spec"]["containers"][0]["image"] for job in unfinished}


def stop(world, key):
    world.edit(key, suspend=True)
    world.settle()
    world.end_pod(world.pods(names.SERVER)[0], 143)
    world.settle()
    world.orphans_die()
    world.settle()


@pytest.fixture
def key(world):
    """A job that has completed two rounds."""
    submitted = world.submit()
    world.up(submitted)
    world.report(submitted, completed=2)
    world.settle()
    return submitted


def test_a_running_job_keeps_its_pods(world, key):
    before = world.jobs(names.SERVER) + world.jobs(names.CLIENT)
    world.upgrade_the_hub("next")
    world.settle()
    assert world.jobs(names.SERVER) + world.jobs(names.CLIENT) == before
    assert world.status(key)["server"]["image"] == "fedjob-server:test"


def test_a_job_gets_the_current_server_after_a_suspension_and_keeps_its_approved_image(world, key):
    stop(world, key)
    world.upgrade_the_hub("next")
    world.edit(key, suspend=False)
    world.up(key)
    assert list_images(world, names.SERVER) == {world.status(key)["server"]["image"]} == {"fedjob-server:next"}
    assert list_images(world, names.CLIENT) == {"fedjob-runtime:test"}


def test_a_server_that_outlasts_a_suspension_stays(world, key):
    world.upgrade_the_hub("next")
    for suspend in (True, False):
        world.edit(key, suspend=suspend)
        world.settle()
    assert list_images(world, names.SERVER) == {world.status(key)["server"]["image"]} == {"fedjob-server:test"}


def test_a_job_that_has_waited_for_its_sites_starts_the_current_server(world):
    policy = world.objects[(names.SITE_POLICY.name, "team-a", "default")]
    [rule] = policy["spec"]["rules"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [{**rule, "approval": "Manual"}]})
    key = world.submit()
    world.settle()
    assert "startTime" in world.status(key)
    world.upgrade_the_hub("next")
    world.approve_all()
    world.up(key)
    assert list_images(world, names.SERVER) == {"fedjob-server:next"}


def test_a_job_with_an_unsupported_default_image_continues_once_it_names_another(world, key):
    stop(world, key)
    world.upgrade_the_hub("next")
    world.edit(key, suspend=False)
    world.up(key)
    world.report(key, completed=2)
    for site in "ab":
        world.end_pod(world.script(site), 1, RECORD % "0.4.0")
    world.settle()
    world.next_run(timedelta(minutes=1))
    world.orphans_die()
    [failed] = [each for each in world.status(key)["conditions"] if each["type"] == "Failed"]
    assert failed["status"] == "True"
    assert "has fedjob 0.4.0" in failed["message"]
    assert "set spec.trainer.image" in failed["message"]

    trainer = {"image": "fedjob-runtime:next", "files": {"train.py": "print()"}}
    world.edit(key, trainer=trainer, resumeAfterAttempt=world.status(key)["attempt"])
    world.up(key)
    assert list_images(world, names.CLIENT) == {"fedjob-runtime:next"}
    assert world.status(key)["server"]["completedRounds"] == 2


def test_the_volume_of_a_finished_job_is_read_in_the_current_image(world, key):
    world.end_pod(world.pods(names.SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    world.settle()
    world.upgrade_the_hub("next")
    world.settle()
    [claim] = [raw for (kind, _, _), raw in world.objects.items() if kind == names.VOLUME_CLAIM.name]
    assert claim["metadata"]["annotations"][names.IMAGE_ANNOTATION] == "fedjob-server:next"
    assert world.status(key)["server"]["image"] == "fedjob-server:test"
