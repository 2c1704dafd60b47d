"""A blocked job: its state in `kubectl get`, and events with the site and the remedy."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api.v1alpha1.reasons import site_remedy
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.plan import Event

QUOTA = 'persistentvolumeclaims "fj-a" is forbidden: exceeded quota: small, requested: requests.storage=20Gi'


def state(world: Any, key: Any) -> str:
    """Return the job's state."""
    return str(world.status(key)["state"])


def without_image(world: Any, site: str) -> None:
    """Let a site's kubelet fail to pull the script's image."""
    why = {"reason": "ImagePullBackOff", "message": "dial tcp: connection refused"}
    waiting = {"name": CLIENT, "image": "r.test/x:9", "state": {"waiting": why}}
    for pod in world.pods(CLIENT):
        if pod["metadata"]["labels"][names.SITE_LABEL] == site:
            status = {"phase": "Pending", "containerStatuses": [waiting]}
            world.put(names.POD, pod["metadata"]["namespace"], pod["metadata"]["name"], status=status)


def begun(world: Any, **spec: Any) -> Any:
    """Return a job with running pods of server and scripts, before any site has connected."""
    key = world.submit(**spec)
    for _ in range(2):
        world.settle()
        world.start_pods()
    return key


def test_a_wrong_image_is_the_jobs_state_and_an_event_per_site(world: Any) -> None:
    key = begun(world, workflow={"type": "FedAvg", "rounds": 3, "quorum": 2})
    without_image(world, "a")
    sites = [one for one in world.store.all_keys() if one.controller == "site"]
    for one in sites:
        world.one_pass(one)
    [event] = [event for event in world.plan(key).events if event.subject == "a"]
    assert (event.reason, event.warning) == ("ImagePull", True)
    assert event.text.startswith("a: pod ")
    assert event.text.endswith(f"connection refused. {site_remedy('ImagePull')}")
    world.settle()
    assert state(world, key) == "ImagePull"
    assert world.plan(key).events == (), "it is told once"


def test_a_site_not_needed_for_the_quorum_is_an_event_but_not_the_state(world: Any) -> None:
    key = begun(world, workflow={"type": "FedAvg", "rounds": 3, "quorum": 1})
    without_image(world, "a")
    world.settle()
    assert state(world, key) == "Starting"
    other = begun(world, name="other", sites=[{"name": "a", "required": True}, {"name": "b"}])
    without_image(world, "a")
    world.settle()
    assert state(world, other) == "ImagePull", "a required site is needed whatever the quorum"


def test_a_refusal_by_the_api_server_is_the_state_and_an_event(world: Any) -> None:
    key = world.submit()
    world.one_pass(key)
    world.store.last_error[key] = f"PATCH persistentvolumeclaims: 403 Forbidden: {QUOTA}"
    plan = world.plan(key)
    assert plan.status["state"] == "QuotaExceeded"
    [event] = [event for event in plan.events if event.reason == "QuotaExceeded"]
    assert "exceeded quota: small" in event.text
    assert "spec.server.storage.size" in event.text


@pytest.mark.parametrize(
    ("spec", "reason"), [({"sites": [{"name": "nobody"}]}, "SiteNotFound"), ({"suspend": True}, "Suspended")]
)
def test_a_job_that_has_not_started_says_why(world: Any, spec: dict[str, Any], reason: str) -> None:
    key = world.submit(**spec)
    world.settle()
    assert state(world, key) == reason


def test_the_state_stays_training(world: Any) -> None:
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "quorum": 1})
    world.up(key)
    assert state(world, key) == "Training"
    world.add_site("b", approved=False)  # the site is removed from the hub, and the job continues
    world.settle()
    assert state(world, key) == "Training"
    world.report(key, state="Complete", completed=3)
    world.settle()
    assert state(world, key) == "Training"
    world.end_pod(world.pods(SERVER)[0], 0)
    world.settle()
    assert state(world, key) == "Complete"


def test_the_state_is_restarting_until_the_server_is_ready(world: Any) -> None:
    key = world.submit()
    world.up(key)
    world.end_pod(world.pods(SERVER)[0], 137)
    world.settle()
    assert state(world, key) == "Restarting"
    world.now += timedelta(minutes=5)
    world.settle()
    assert state(world, key) == "Restarting"
    world.start_pods()
    world.settle()
    assert state(world, key) == "Training"


@pytest.mark.integration
def test_duration_and_failure_are_set_at_the_jobs_end(world: Any) -> None:
    for code, reason in ((0, None), (1, "RestartBudgetExhausted")):
        key = world.submit(f"job-{code}", failurePolicy={"serverRestarts": 0})
        world.up(key)
        assert "duration" not in world.status(key)
        world.now += timedelta(seconds=21)
        [pod] = [p for p in world.pods(SERVER) if p["metadata"]["labels"][names.JOB_LABEL] == key.name]
        world.end_pod(pod, code)
        world.settle()
        world.now += timedelta(hours=1)
        world.settle()
        assert world.status(key)["duration"] == "21 s"
        assert world.status(key).get("failure") == reason


@pytest.mark.parametrize(
    ("spec", "reason", "remedy"),
    [
        ({"trainer": {"command": ["python", "train.py"]}}, "CodeMissing", "fedjob submit"),
        ({"sites": [{"name": "far"}]}, "SiteForbidden", "rbac.grant"),
        ({"sites": [{"name": "new"}]}, "SiteNotApproved", "spec.approved"),
        ({"sites": [{"name": "closed"}]}, "SiteNotAllowed", "spec.allowedNamespaces"),
    ],
)
def test_an_event_has_the_remedy_once(world: Any, spec: dict[str, Any], reason: str, remedy: str) -> None:
    world.add_site("far", namespace="far")
    world.add_site("new", approved=False)
    world.put(names.FEDERATED_SITE, "fedjob-system", "closed", spec={"approved": True, "allowedNamespaces": []})
    world.store.forbidden["far"] = "sitejobs.fedjob.dev is forbidden"
    key = world.submit(**spec)
    [text] = [event.text for event in world.plan(key).events if event.reason == reason]
    assert text.count(remedy) == 1


def test_a_remedy_is_never_shortened() -> None:
    event = Event("ImagePull", "x" * 5000, warning=True, remedy="Push the image.")
    assert event.text == "x" * 1007 + ". Push the image."
    assert len(event.text) == 1024
    assert replace(event, remedy="").text == "x" * 1024
