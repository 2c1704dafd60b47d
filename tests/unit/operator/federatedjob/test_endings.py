"""Ended scripts: how the server learns of them, and how the hub uses the server's decision."""

from __future__ import annotations

from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.hub_api.progress import answer
from harness.script_errors import raised

EARLY = "ScriptEnded: the script ended after 1 round"


def job_of(world: Any, key: Any) -> Any:
    return world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]


def server_says(world: Any, key: Any, site: str, training: str, message: str, **more: str) -> None:
    """Set the server's report on a site."""
    status = world.status(key)
    told = [{**s, **({"training": training, "trainingMessage": message, **more} if s["name"] == site else {})} for s in status["sites"]]  # fmt: skip
    world.put(names.FEDERATED_JOB, key.namespace, key.name, status={**status, "sites": told})
    world.settle()


def test_the_server_learns_of_scripts_without_restarts_left(world: Any) -> None:
    key = world.submit(failurePolicy={"siteRestarts": 0}, workflow={"type": "FedAvg", "rounds": 3, "quorum": 1})
    world.up(key)
    assert answer(job_of(world, key), 1) == {"suspend": False, "waiting": False, "gone": {}, "revoked": []}
    world.end_pod(world.script("a"), 0)
    world.end_pod(world.script("b"), 1, raised("ValueError: x", "lib.py"))
    world.settle()
    gone = {"a": "ScriptEnded: ", "b": "RestartBudgetExhausted: ValueError (no restarts allowed)"}
    reasons = {"a": "ScriptEnded", "b": "RestartBudgetExhausted"}
    told = {"suspend": False, "waiting": False, "gone": gone, "goneReasons": reasons, "revoked": []}
    assert answer(job_of(world, key), 1) == told
    assert answer(job_of(world, key), 2)["gone"] == {}


def test_the_server_learns_of_a_sites_refusal(world: Any) -> None:
    world.add_site("b", namespace="hospital-b")
    world.put(names.SITE_POLICY, "hospital-b", "default", spec={"rules": []})
    key = world.submit()
    world.up(key)
    assert list(answer(job_of(world, key), 1)["gone"]) == ["b"]


@pytest.mark.parametrize(("training", "message", "out"), [("Left", EARLY, True), ("Left", "", False), ("Lost", EARLY, False)])  # fmt: skip
def test_a_script_that_exits_before_the_job_ends_has_departed(
    world: Any, training: str, message: str, out: bool
) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.script("b"), 0)
    world.settle()
    server_says(world, key, "b", training, message)
    site = world.status(key)["sites"][1]
    expected = ("Failed", "ScriptEnded", EARLY.partition(": ")[2]) if out else ("Finished", "Succeeded", "")
    assert (site["state"], site["reason"], site["message"]) == expected
    assert world.condition(key, "Degraded") == (("True", "SiteFailed") if out else ("False", "AllSites"))


@pytest.mark.parametrize(
    ("reason", "message", "state"), [("ScriptEnded", "in any words", "Failed"), ("Evicted", EARLY, "Finished")]
)
def test_the_reason_of_a_departure_decides_and_not_its_message(
    world: Any, reason: str, message: str, state: str
) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.script("b"), 0)
    world.settle()
    server_says(world, key, "b", "Left", message, trainingReason=reason)
    assert world.status(key)["sites"][1]["state"] == state


def test_a_new_attempt_starts_without_departed_sites(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.script("b"), 0)
    world.settle()
    server_says(world, key, "b", "Left", EARLY)
    world.edit(key, suspend=True)
    world.end_pod(world.pods(names.SERVER)[0], 143)
    world.settle()
    world.orphans_die()
    world.edit(key, suspend=False)
    world.settle()
    job = job_of(world, key)
    assert job["status"]["attempt"] == 2
    assert answer(job, 2)["gone"] == {}


def test_the_server_decides_on_scripts_that_may_have_returned_the_last_result(world: Any) -> None:
    key = world.submit(sites=[{"name": "a"}, {"name": "b", "required": True}])
    world.up(key)
    for site in "ab":
        world.end_pod(world.script(site), 0)
        server_says(world, key, site, "Left", EARLY)
    assert world.condition(key, "Failed") == ("False", "NotFinished")
