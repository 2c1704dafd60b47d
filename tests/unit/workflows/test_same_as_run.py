"""`fedjob.testing` has the client and the round loop of a real job."""

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Custom, FedAvg, StopWhen
from fedjob.errors import JobFailed

START = {"w": np.zeros(1)}
OWN_TASKS = """
from dataclasses import dataclass
from fedjob.model.task_kinds import TaskKind, table
from fedjob.workflows.aggregation import combine
from fedjob.workflows.peers import Message

TASK_KINDS = table(TaskKind("Count"))

@dataclass(frozen=True)
class State:
    round: int
    model: object

def start(model):
    return State(0, model)

def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        if t != 1:  # a round needs no task
            peers.ask("a", Message("Count", t))
        state = State(t + 1, combine(lambda w: w + 1, state.model))
        yield state

def client(peers, options):
    peers.serve("Count", lambda task, _: Message("Count", task.round))
"""


def adds(model):
    return fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics={"w": model.params["w"][0]})


def declines(_):
    raise testing.Decline("no data")


def test_the_default_quorum_is_a_majority(network):
    with pytest.raises(JobFailed, match="QuorumNotMet"):
        network(FedAvg(rounds=1), START, {"a": adds, "b": declines, "c": declines})


def test_a_job_stops_early(network):
    result = network(FedAvg(rounds=5, stop_when=StopWhen(metric="w", goal="Maximize", value=1)), START, {"a": adds})
    assert (result.rounds, result.params["w"][0]) == (2, 2)


def test_meta_names_site_and_round(network):
    seen = []
    network(FedAvg(rounds=1), START, {"a": lambda model: seen.append(model.meta) or adds(model)})
    assert seen[0].items() >= {"site_name": "a", "current_round": 0, "total_rounds": 1}.items()


def test_whole_scripts_offer_the_model_restart_and_run_to_their_ends():
    ended = []

    def main():
        own = {"w": np.full(1, 10.0)}
        client = fedjob.init(own)
        while fedjob.is_running():
            fedjob.receive(into=own)
            own["w"] += {"a": 1, "b": 3}[fedjob.get_site_name()]
            client.warn("Noted", "a remark")
            fedjob.send(fedjob.FLModel(params=own))
        ended.append(fedjob.get_site_name())

    faults = testing.Faults(kill_before=frozenset({9}), crashes={14: testing.Crash("b")})
    result = testing.run(FedAvg(rounds=3), None, dict.fromkeys("ab", testing.Script(main)), faults=faults)
    assert (result.params["w"][0], sorted(ended)) == (16, ["a", "b"])
    assert [(each.reason, each.sites) for each in result.warnings] == [("Noted", ("a", "b"))]


@pytest.mark.integration
def test_rounds_count_whatever_their_tasks(tmp_path, monkeypatch, crash_points):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "flow.py").write_text(OWN_TASKS)
    workflow = Custom(file="flow.py", rounds=4)
    for k in crash_points(range(testing.run(workflow, START, {"a": declines}).calls)):
        result = testing.run(workflow, START, {"a": declines}, faults=testing.Faults(kill_before=frozenset({k})))
        assert result.params["w"][0] == 4
        assert [(record.round, record.kind) for record in result.history] == [(t, "Train") for t in range(4)]
