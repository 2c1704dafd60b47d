"""Invariants of the decisions under random sequences of user actions, pod failures and crashes."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fedjob.api import JobStatus, SiteJobSpec, SiteJobStatus
from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, SITE_JOB_CONDITIONS
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.sampling import SEARCHES

COMPLETE = json.dumps({"reason": "RoundsCompleted", "message": ""})

# Possible events, each with a number from 0 to 9 that selects a pod, an exit code or the point of a crash.
HAPPENINGS = (
    "pods start", "everybody's pass", "a server ends", "a client ends", "a pod is evicted", "a job is deleted", "orphans die", "suspend", "resume",
    "report", "time passes", "pass", "crash in a pass", "approval is withdrawn", "approval is given", "restart of the operator",
)  # fmt: skip
histories = st.lists(st.tuples(st.sampled_from(HAPPENINGS), st.integers(0, 9)), min_size=8, max_size=40)


def happen(world: Any, key: Any, what: str, n: int) -> None:
    """Apply one event."""
    alive = [p for p in (*world.pods(SERVER), *world.pods(CLIENT)) if p["status"]["phase"] == "Running"]
    servers = [p for p in alive if p["metadata"]["labels"][names.ROLE_LABEL] == SERVER]
    clients = [p for p in alive if p not in servers]
    jobs = [*world.jobs(SERVER), *world.jobs(CLIENT)]
    keys = world.store.all_keys()
    if what == "pods start":
        world.start_pods()
    elif what == "a server ends" and servers:
        code = (0, 1, 2, 70, 137, 143)[n % 6]
        world.end_pod(servers[n % len(servers)], code, COMPLETE if code == 0 else "")
    elif what == "a client ends" and clients:
        world.end_pod(clients[n % len(clients)], (0, 1, 137)[n % 3])
    elif what == "a pod is evicted" and alive:
        world.end_pod(alive[n % len(alive)], 137, disrupted=True)
    elif what == "a job is deleted" and jobs:
        metadata = jobs[n % len(jobs)]["metadata"]
        world.remove((names.JOB.name, metadata["namespace"], metadata["name"]))
    elif what == "orphans die":
        world.orphans_die()
    elif what in ("suspend", "resume"):
        world.edit(key, suspend=what == "suspend")
    elif what == "report" and servers:
        world.report(key, completed=n % 3)
    elif what == "time passes":
        world.now += timedelta(seconds=(1, 5, 40, 300)[n % 4])
    elif what == "everybody's pass":
        for one in keys:
            world.one_pass(one)
    elif what == "pass":
        world.one_pass(keys[n % len(keys)])
    elif what == "crash in a pass":
        world.one_pass(keys[n % len(keys)], crash_after=n)
    elif what in ("approval is withdrawn", "approval is given"):
        world.add_site("b", approved=what == "approval is given")
    elif what == "restart of the operator":
        restart(world)


def restart(world: Any) -> None:
    """Restart the operator: only the cluster's objects remain. Secrets are read again by name."""
    store = type(world.store)()
    for (kind, _, _), raw in world.objects.items():
        store.see(kind, raw)
    store.certificates = dict(world.store.certificates)
    world.store = store


LIMITED = {"failurePolicy": {"serverRestarts": 2, "refillOnRounds": 100}}


@pytest.mark.integration
@settings(
    max_examples=300 if SEARCHES else 20,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(history=histories, spec=st.sampled_from([{}, LIMITED]))
def test_invariants_hold_whatever_happens(
    empty_world: Any, history: list[tuple[str, int]], spec: dict[str, Any]
) -> None:
    world = empty_world()
    world.add_site("a")
    world.add_site("b")
    world.allow_all()
    key = world.submit(**spec)
    world.settle()
    world.start_pods()
    ended: list[str] = []
    for what, n in history:
        happen(world, key, what, n)
        assert len(world.live_servers()) <= 1
        assert not ended or results(world, key) == ended, "a result is final"
        ended = results(world, key)
        assert len(ended) <= 1
        if spec == LIMITED:
            assert (world.status(key).get("server") or {}).get("counted", 0) <= 2, "the restart budget"
        check_reasons(world)
    check_objects(world)
    check_convergence(world)
    check_recovery(world, key)


def results(world: Any, key: Any) -> list[str]:
    """Return the conditions that end the job."""
    conditions = world.status(key).get("conditions") or ()
    return [c["type"] for c in conditions if c["type"] in ("Complete", "Failed") and c["status"] == "True"]


def check_reasons(world: Any) -> None:
    """Check that every reason in a status is in the table."""
    tables = {names.FEDERATED_JOB.name: JOB_CONDITIONS, names.SITE_JOB.name: SITE_JOB_CONDITIONS}
    for (kind, _, _), raw in world.objects.items():
        for condition in (raw.get("status") or {}).get("conditions") or () if kind in tables else ():
            assert condition["reason"] in tables[kind][condition["type"]].reasons


def check_objects(world: Any) -> None:
    """Check that everything written is valid."""
    models = {names.FEDERATED_JOB.name: (None, JobStatus), names.SITE_JOB.name: (SiteJobSpec, SiteJobStatus)}
    for (kind, _, _), raw in world.objects.items():
        spec, status = models.get(kind, (None, None))
        if spec is not None:
            spec.model_validate_json(json.dumps(raw["spec"]))
        if status is not None and raw.get("status"):
            status.model_validate_json(json.dumps(raw["status"]))


def check_convergence(world: Any) -> None:
    """Check that the history converges to a state without writes."""
    world.add_site("b")
    world.orphans_die()
    world.settle()
    before = list(world.writes)
    restart(world)
    world.settle()
    assert world.writes == before


def check_recovery(world: Any, key: Any) -> None:
    """Check that the job has ended, or recovers once faults stop."""
    world.edit(key, suspend=False)
    for _ in range(6):
        world.orphans_die()
        world.now += timedelta(seconds=40)
        world.settle()
        world.start_pods()
    world.settle()
    if not results(world, key):
        assert world.condition(key, "ServerReady") == ("True", "Ready")
        run = max(int(job["metadata"]["labels"][names.RUN_LABEL]) for job in world.jobs(SERVER))
        assert world.status(key)["server"]["run"] == run


@pytest.mark.sample(5)
@pytest.mark.parametrize("crash_after", range(16))
def test_a_crash_between_any_two_calls_changes_nothing(empty_world: Any, crash_after: int) -> None:
    """Children and status are the same as without the crash."""

    def outcome(crash: int | None) -> tuple[set[Any], Any]:
        world = empty_world()
        world.add_site("a")
        world.add_site("b")
        world.allow_all()
        key = world.submit()
        for turn in range(3):
            for one in world.store.all_keys():
                world.one_pass(one, crash_after=crash if crash is not None and turn == 0 else None)
            restart(world)
        world.settle()
        world.start_pods()
        world.settle()
        states = [(c["type"], c["status"], c["reason"]) for c in world.status(key)["conditions"]]
        objects = {place for place in world.objects if place[0] != names.POD.name}
        return objects, (len(world.live_servers()), states, world.status(key)["server"]["run"])

    assert outcome(crash_after) == outcome(None)
