"""A site that no longer accepts a job cuts off its pods, and says so until they are gone."""

import pytest

from fedjob_operator import names
from fedjob_operator.resources.observed import condition

RULE = {"name": "trial", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow", "approval": "Automatic"}


def set_policy(world, **more):
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [RULE], **more})
    world.settle()


def find(world, kind):
    """Return the objects of a kind that belong to the clients."""
    found = [raw for (name, _, _), raw in world.objects.items() if name == kind.name]
    return [raw for raw in found if raw["metadata"]["labels"].get(names.ROLE_LABEL) == names.CLIENT]


def list_reasons(world):
    site_jobs = [raw for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name]
    return {condition(raw, "Running")[1] for raw in site_jobs}


@pytest.fixture
def running(world):
    set_policy(world)
    world.up(world.submit(failurePolicy={"onQuorumLost": "Wait"}))
    return world


def test_a_job_is_stopping_until_its_pods_are_gone(running):
    set_policy(running, suspend=True)
    assert running.jobs(names.CLIENT) == []
    assert list_reasons(running) == {"Stopping"}
    running.orphans_die()
    running.settle()
    assert list_reasons(running) == {"NotStarted"}


def test_the_network_is_closed_until_the_job_is_accepted_again(running):
    opened = [raw["spec"] for raw in find(running, names.NETWORK_POLICY)]
    assert all(spec["egress"] for spec in opened)
    set_policy(running, suspend=True)
    closed = [raw["spec"] for raw in find(running, names.NETWORK_POLICY)]
    assert closed == [spec | {"ingress": [], "egress": []} for spec in opened] != []
    running.orphans_die()
    set_policy(running)
    running.start_pods()
    running.settle()
    assert [raw["spec"] for raw in find(running, names.NETWORK_POLICY)] == opened
