"""The aggregators of a job: their objects, and when they come and go."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fedjob_operator import names
from fedjob_operator.bounds import ServerBounds
from fedjob_operator.names import AGGREGATOR, CLIENT, SERVER

READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def up(world: Any, **spec: Any) -> Any:
    key = world.submit(server={"aggregators": 2}, **spec)
    world.settle()
    for _ in range(2):
        world.add_pod(world.jobs(AGGREGATOR)[0], READY)
    world.up(key)
    return key


def specs(world: Any, kind: names.Kind) -> dict[str, Any]:
    return {name: raw["spec"] for (found, _, name), raw in world.objects.items() if found == kind.name}


def remove(world: Any, *raws: Any) -> None:
    for raw in raws:
        world.remove((raw["kind"], raw["metadata"]["namespace"], raw["metadata"]["name"]))


def message(world: Any, key: Any, kind: str) -> str:
    return str(next(c["message"] for c in world.status(key)["conditions"] if c["type"] == kind))


def test_sites_start_when_all_aggregators_are_ready_and_the_status_says_why_one_is_not(world: Any) -> None:
    key = world.submit(server={"aggregators": 2})
    world.settle()
    full = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no room"}
    for status in (READY, {"phase": "Pending", "conditions": [full]}):
        world.add_pod(world.jobs(AGGREGATOR)[0], status)
    world.start_pods()
    world.settle()
    assert world.condition(key, "ServerReady") == ("False", "Unschedulable")
    assert message(world, key, "ServerReady").startswith("1 of 2 aggregators are ready; pod ")
    assert world.jobs(CLIENT) == []


def test_each_site_has_the_address_of_its_aggregator_and_only_aggregators_reach_the_server(world: Any) -> None:
    up(world)
    services = specs(world, names.SERVICE)
    for site_job in specs(world, names.SITE_JOB).values():
        selector = services[site_job["server"]["address"].partition(".")[0]]["selector"]
        assert selector["batch.kubernetes.io/job-completion-index"] == {"a": "0", "b": "1"}[site_job["site"]]

    def role(part: Any) -> str:
        return str(part["podSelector"]["matchLabels"][names.ROLE_LABEL])

    policies = {role(spec): spec for spec in specs(world, names.NETWORK_POLICY).values()}
    assert [role(peer) for peer in policies[SERVER]["ingress"][0]["from"]] == [AGGREGATOR]
    assert [role(peer) for peer in policies[AGGREGATOR]["ingress"][0]["from"]] == [CLIENT]
    assert len(world.jobs(CLIENT)) == 2


def test_they_stay_until_a_suspended_server_stops_and_return_after_their_old_pods(world: Any) -> None:
    key = up(world)
    world.edit(key, suspend=True)
    world.settle()
    assert len(world.jobs(AGGREGATOR)) == 1
    world.end_pod(world.pods(SERVER)[0], 143)
    world.settle()
    assert world.jobs(AGGREGATOR) == []
    world.edit(key, suspend=False)
    world.settle()
    assert world.jobs(AGGREGATOR) == []
    remove(world, *world.pods(AGGREGATOR))
    world.settle()
    assert [job["metadata"]["labels"][names.RUN_LABEL] for job in world.jobs(AGGREGATOR)] == ["2"]


def test_they_go_with_the_end_of_the_job_even_if_other_pods_stay(world: Any) -> None:
    up(world, cleanPodPolicy="None")
    world.end_pod(world.pods(SERVER)[0], 0)
    world.settle()
    assert (len(world.jobs(SERVER)), world.jobs(AGGREGATOR)) == (1, [])


def test_the_hub_bounds_them_also_when_they_are_replaced_beside_a_running_server(world: Any) -> None:
    key = up(world)
    world.settings = replace(world.settings, bounds=ServerBounds.model_validate({"maxAggregators": 1}))
    remove(world, *world.jobs(AGGREGATOR), *world.pods(AGGREGATOR))
    other = world.submit("other", server={"aggregators": 2})
    world.settle()
    assert world.jobs(AGGREGATOR) == []
    assert world.condition(other, "Accepted") == ("False", "ServerNotAllowed")
    assert "spec.server.aggregators: 2 exceeds 1 (server.allowed.maxAggregators" in message(world, key, "ServerReady")


def test_restarts_of_an_aggregator_are_explained_and_count_against_the_servers_budget(world: Any) -> None:
    key = up(world, failurePolicy={"serverRestarts": 1})
    for restarts in (1, 2):
        own = {
            "name": AGGREGATOR,
            "ready": False,
            "restartCount": restarts,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
        }
        for raw in world.pods(AGGREGATOR):
            status = {"phase": "Running", "containerStatuses": [own]}
            world.put(names.POD, "team-a", raw["metadata"]["name"], spec={"restartPolicy": "OnFailure"}, status=status)
            world.settle()
        assert world.status(key)["state"] == ("OOMKilled" if restarts == 1 else "Failed")
    assert world.condition(key, "Failed") == ("True", "RestartBudgetExhausted")
    assert "aggregator: pod " in message(world, key, "Failed")
    assert "spec.server.resources.limits.memory" in message(world, key, "Failed")
