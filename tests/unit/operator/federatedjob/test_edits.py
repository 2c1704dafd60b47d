"""Every edit of a running job that the API server accepts takes effect."""

import pytest

from fedjob.api import FailurePolicy, JobSpec
from fedjob_operator.names import CLIENT, SERVER

SITES = [{"name": "a"}, {"name": "b"}]


def uids(world):
    jobs = [job["metadata"] for job in (*world.jobs(SERVER), *world.jobs(CLIENT))]
    return {job["labels"].get("fedjob.dev/site", "server"): job["uid"] for job in jobs}


EDITS = [
    ({"activeDeadlineSeconds": 3000}, {"server"}),
    ({"startDeadlineSeconds": 3000}, {"server"}),
    ({"startWhen": "Quorum"}, {"server"}),
    ({"failurePolicy": {"defaultQuorum": "Majority"}}, {"server"}),
    ({"failurePolicy": {"onQuorumLost": "Fail"}}, {"server"}),
    ({"failurePolicy": {"quorumTimeoutSeconds": 5}}, {"server"}),
    ({"failurePolicy": {"siteLostSeconds": 5}}, {"server"}),
    ({"trackedParameters": ["trainer.env.MODEL"]}, {"server"}),
    ({"sites": [{"name": "a", "required": True}, SITES[1]]}, {"server"}),
    ({"sites": [{"name": "a", "args": ["--lr=1"]}, SITES[1]]}, {"a"}),
    ({"failurePolicy": {"serverLostSeconds": 5}}, {"a", "b"}),
    # The operator reads these itself.
    ({"failurePolicy": {"serverRestarts": 9, "siteRestarts": 9, "refillOnRounds": 9, "rules": []}}, set()),
    ({"ttlSecondsAfterFinished": 5, "cleanPodPolicy": "All"}, set()),
]


@pytest.mark.sample(5)
@pytest.mark.parametrize(("edit", "replaced"), EDITS, ids=[str(edit) for edit, _ in EDITS])
def test_an_edit_replaces_only_the_processes_that_read_it_and_costs_no_restart(world, edit, replaced):
    key = world.submit(sites=SITES)
    world.up(key)
    before = uids(world)
    world.edit(key, **edit)
    world.settle()
    world.orphans_die()
    world.up(key)
    after = uids(world)
    assert after.keys() == before.keys()
    assert {name for name in before if before[name] != after[name]} == replaced
    status = world.status(key)
    assert not status["server"].get("restarts")
    assert not any(site.get("restarts") for site in status["sites"])


def test_no_editable_field_is_forgotten():
    fixed_while_running = {"workflow", "trainer", "model", "server", "scheduling", "privacy", "accept", "study"}
    fixed_while_running.add("inputs")
    commands = {"suspend", "resumeAfterAttempt", "submitter"}
    edited = {name for edit, _ in EDITS for name in (*edit, *edit.get("failurePolicy", ()))} | {"tracking"}
    fields = {field.alias for model in (JobSpec, FailurePolicy) for field in model.model_fields.values()}
    assert fields - fixed_while_running - commands == edited
