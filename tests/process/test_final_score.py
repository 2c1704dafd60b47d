"""A job scores its final model by default, and never gives it the score of another model."""

import json

import pytest

from fedjob.results.complete_run import CompleteRun
from fedjob.results.report.results import results
from fedjob.results.report.summary import read_outcome
from harness.policies import RULE

pytestmark = pytest.mark.integration

# The metric is the weight that the script has received, and each round adds 1 to it.
SCRIPT = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(1)})
%s:
    w = fedjob.receive().params["w"]
    fedjob.send(fedjob.FLModel(params={"w": w + 1}, metrics={"w": float(w[0])}, meta={"num_examples": 5}))
"""
OPEN_LOOP = SCRIPT % "while fedjob.is_running()"
FIXED_LOOP = SCRIPT % "for _ in range(2)"
MASKS = {"privacy": {"secureAggregation": "Masks"}}
SLOW = pytest.mark.nightly
JOBS = [
    pytest.param("FedAvg", {}, id="FedAvg"),
    pytest.param("FedAvg", MASKS, id="masks", marks=SLOW),
    pytest.param("FedAvg", {"server": {"aggregators": 2}}, id="aggregators", marks=SLOW),
    *(pytest.param(kind, {}, id=kind, marks=SLOW) for kind in ("Alone", "Cyclic", "Gossip", "PeerCyclic", "Swarm")),
]


@pytest.fixture
def complete(new_job):
    """Return a function that runs a job of two rounds, which must complete without any complaint."""

    def run(script, kind="FedAvg", options=None, policy=None, **spec):
        workflow = {"type": kind, "rounds": 2, "options": options or {}}
        job = new_job(script, "abc", workflow=workflow, evaluates_by_default=True, **spec)
        (job / "policy.json").write_text(json.dumps(policy))
        started = job.start(*(("--policy", "policy.json") if policy else ()))
        assert started.wait() == 0, started.story()
        assert (started.status["reason"], started.status["warnings"]) == ("RoundsCompleted", []), started.story()
        assert not any(words in started.job.output for words in ("ended with", "restart", "warning")), started.story()
        return started

    return run


@pytest.mark.parametrize(("kind", "spec"), JOBS)
def test_the_metrics_are_those_of_the_final_model(complete, kind, spec):
    run = complete(OPEN_LOOP, kind, **spec)
    final = {"w": pytest.approx(6 if "Cyclic" in kind else 2, abs=1e-3)}
    assert CompleteRun(run.folder).metrics == final
    assert run.status["metrics"] == final
    assert "no score" not in run.status["message"]


@pytest.mark.nightly
@pytest.mark.parametrize(("kind", "spec"), JOBS)
def test_a_script_that_counts_its_rounds_leaves_the_final_model_without_a_score(complete, kind, spec):
    run = complete(FIXED_LOOP, kind, **spec)
    assert "the final model has no score, because the scripts ended" in run.status["message"]
    assert (CompleteRun(run.folder).metrics, run.status["metrics"]) == ({}, {})
    assert [site.metrics for site in results(read_outcome(run.folder), run.folder, None).sites] == [{}] * 3
    assert "not the final model" in " ".join(run.job.output.split())
    assert CompleteRun(run.folder).missing_sites == ()


@pytest.mark.nightly
def test_a_job_without_the_evaluation_has_only_the_metrics_of_its_rounds(complete):
    run = complete(OPEN_LOOP, options={"evaluate": False})
    assert run.status["message"].endswith("the final model has no score")
    assert (CompleteRun(run.folder).metrics, run.status["metrics"]) == ({}, {})
    assert [record.metrics for record in run.history] == [{"w": 0}, {"w": 1}]


@pytest.mark.nightly
def test_a_script_that_counts_its_rounds_still_gets_the_final_model_at_its_site(complete):
    run = complete(FIXED_LOOP, policy={"rules": [RULE], "outputs": {"claim": "outputs"}})
    assert "the final model has no score, because the scripts ended" in run.status["message"]
    assert len(list((run.folder / "sites").rglob("model.safetensors"))) == 3
