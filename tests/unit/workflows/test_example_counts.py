"""A mean never mixes stated numbers of examples with fallbacks."""

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, Custom, Cyclic, FedAvg, FedBuff, FedOpt, Privacy, Swarm
from fedjob.errors import JobFailed
from fedjob.model.header import Header, read_header
from fedjob.server.rounds.task_files import header_facts, header_from_facts
from fedjob.workflows.example_counts import find_fallbacks
from fedjob.workflows.peers import Message

START = {"w": np.zeros(2, np.float32)}
STATED = {"num_examples": 250}
STEPS = {"NUM_STEPS_CURRENT_ROUND": 30}
MASKS = Privacy(secure_aggregation="Masks")
CUSTOM = """
from fedjob.workflows.aggregation import examples, mean, uniform
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Train

def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        updates = peers.ask_all(peers.clients, Train(round=t, params=state.model)).all()
        state = State(t + 1, mean(updates, "params", by={by}))
        yield state
"""


def site(meta):
    return lambda model: fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics={"loss": 1}, meta=dict(meta))


def run(workflow, most, last, **options):
    return testing.run(workflow, START, {"a": site(most), "b": site(most), "c": site(last)}, **options)


@pytest.mark.parametrize(
    ("workflow", "most", "last", "options"),
    [
        (FedAvg(rounds=2), STATED, {}, {}),
        (FedAvg(rounds=2), STATED, {"num_examples": None}, {}),
        (FedAvg(rounds=2), STATED, STEPS, {}),
        (FedAvg(rounds=2), STEPS, {}, {}),
        (FedAvg(rounds=2), STATED, {}, {"privacy": MASKS}),
        (FedOpt(rounds=2), STATED, {}, {}),
        (Swarm(rounds=2), STATED, {}, {}),
    ],
)
def test_a_fallback_beside_counts_fails_the_job(workflow, most, last, options):
    with pytest.raises(JobFailed, match=r"ExamplesNotStated: c sends no num_examples.*ExamplesNotStated, site: c\}"):
        run(workflow, most, last, **options)


@pytest.mark.parametrize(
    ("workflow", "most", "last", "options"),
    [
        (FedAvg(rounds=2), {}, {}, {}),
        (FedAvg(rounds=2), STEPS, {"NUM_STEPS_CURRENT_ROUND": 7}, {}),
        (FedAvg(rounds=2), STATED, {"num_examples": 1}, {}),
        (FedAvg(rounds=2), STATED, {}, {"accept": [Acceptance(reason="ExamplesNotStated", site="c")]}),
        (FedAvg(rounds=2, options={"weighting": "Uniform"}), STATED, {}, {}),
        (FedAvg(rounds=2, options={"weighting": "Uniform"}), STATED, {}, {"privacy": MASKS}),
        (FedBuff(rounds=2), STATED, {}, {}),
        (Cyclic(rounds=2), STATED, {}, {}),
    ],
)
def test_a_job_whose_weights_are_comparable_or_unused_completes(workflow, most, last, options):
    assert run(workflow, most, last, **options).history[1].kind == "Train"


def test_the_failure_fits_a_job_that_accepts_other_defects():
    with pytest.raises(JobFailed, match=r"add to spec\.accept: \{reason: ExamplesNotStated, site: c\}"):
        run(FedAvg(rounds=1), STATED, {}, accept=[Acceptance(reason="ExamplesNotStated", site="b")])


def test_a_custom_workflow_fails_only_if_it_uses_the_counts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for by in ("examples", "uniform"):
        (tmp_path / f"by_{by}.py").write_text(CUSTOM.format(by=by))
    run(Custom(file="by_uniform.py", rounds=1), STATED, {})
    with pytest.raises(JobFailed, match="ExamplesNotStated"):
        run(Custom(file="by_examples.py", rounds=1), STATED, {})


def test_an_update_of_an_earlier_release_is_not_compared():
    stated = Message("Train", 0, sender="a", num_examples=250, weight_source="Examples")
    assert read_header(Header().to_json()).weight_source == ""
    assert find_fallbacks([stated, Message("Train", 0, sender="b")]) == []


def test_the_journal_keeps_the_source_outside_the_header_that_an_earlier_server_reads():
    header = Header(weight_source="Default")
    facts = header_facts(header)
    assert "weight_source" not in facts["header"]
    assert header_from_facts(facts) == header
