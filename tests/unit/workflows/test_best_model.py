"""The best model is the one that was scored."""

import json

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Cyclic, FedAvg, FedBuff, Median, PeerCyclic, StopWhen, Swarm
from fedjob.errors import StateError
from fedjob.jobfile import JobFileError, validate
from fedjob.results.export.source import read_lineage
from fedjob.transport.objects.tensor_file import file_digest
from harness.masking import MASKS

START = {"w": np.zeros(1)}
PATIENT = StopWhen(metric="loss", goal="Minimize", patience_rounds=3)
SCRIPT = """
import fedjob, numpy
fedjob.init({"w": numpy.zeros(1)})
while model := fedjob.receive():
    w = model.params["w"]
    fedjob.send(fedjob.FLModel(params={"w": w + 1}, metrics={"loss": abs(w[0] - 2), "far": w[0]}))
"""


def overfits(model):
    w = model.params["w"]
    return fedjob.FLModel(params={"w": w + 1}, metrics={"loss": abs(w[0] - 2), "gain": -abs(w[0] - 2)})


BOTH = {"a": overfits, "b": overfits}


@pytest.mark.integration
@pytest.mark.parametrize("kind", [FedAvg, Median, FedBuff, Swarm, Cyclic, PeerCyclic])
@pytest.mark.parametrize(
    "stop",
    [
        PATIENT,
        StopWhen(metric="loss", goal="Minimize", value=0),
        StopWhen(metric="gain", goal="Maximize", value=0, patience_rounds=4),
    ],
    ids=["patience", "value", "both"],
)
def test_every_form_of_early_stopping_keeps_the_scored_model(kind, stop):
    result = testing.run(kind(rounds=6, stop_when=stop), START, BOTH)
    assert result.best["w"][0] == 2
    assert result.params["w"][0] > 2


@pytest.mark.integration
@pytest.mark.parametrize(("kind", "stride"), [(FedAvg, 1), (Swarm, 37)])
def test_it_survives_a_killed_server(kind, stride, crash_points):
    workflow = kind(rounds=4, stop_when=PATIENT)
    for k in crash_points(range(0, testing.run(workflow, START, BOTH).calls, stride)):
        assert testing.run(workflow, START, BOTH, faults=testing.Faults(k, frozenset({k}))).best["w"][0] == 2


def test_the_final_evaluation_scores_the_last_model():
    assert testing.run(FedAvg(rounds=2, stop_when=PATIENT), START, BOTH).best["w"][0] == 1
    assert testing.run(FedAvg(rounds=2, stop_when=PATIENT, options={"evaluate": True}), START, BOTH).best["w"][0] == 2


def test_a_restart_before_the_first_score_loses_no_candidate(crash_points):
    def scores_later(model):
        return overfits(model) if model.current_round else fedjob.FLModel(params=overfits(model).params)

    workflow, sites = FedAvg(rounds=3, stop_when=PATIENT), {"a": scores_later}
    for k in crash_points(range(testing.run(workflow, START, sites).calls)):
        result = testing.run(workflow, START, sites, faults=testing.Faults(kill_before=frozenset({k})))
        assert (result.best["w"][0], list(result.warnings)) == (2, [])


def job(rounds, **model):
    spec = {"workflow": {"rounds": rounds}, "trainer": {"command": ["python", "train.py"]}, "sites": [{"name": "a"}]}
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "best"}}
    return {**head, "spec": {**spec, "model": model}}


def test_a_workflow_without_a_scored_global_model_is_refused():
    gossip = job(2, best={"metric": "loss", "goal": "Minimize"})
    gossip["spec"] |= {"workflow": {"type": "Gossip", "rounds": 2}, "sites": [{"name": "a"}, {"name": "b"}]}
    with pytest.raises(JobFileError, match=r"spec\.model\.best"):
        validate(gossip)


@pytest.mark.nightly
def test_a_run_keeps_it_over_resumes_and_exports_its_lineage(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "train.py").write_text(SCRIPT)
    by_loss = {"metric": "loss", "goal": "Minimize"}
    assert fedjob.run(job(4, best=by_loss)).best_model["w"][0] == 2
    record = next(tmp_path.glob("runs/*/state/best/best.json"))
    fields = json.loads(record.read_bytes())
    del fields["score"]  # as 0.3.0 wrote it
    record.write_text(json.dumps(fields))
    run = fedjob.run(job(6, best=by_loss), resume=True)
    assert (run.best_model["w"][0], run.model["w"][0]) == (2, 6)
    lineage = read_lineage(run.folder, lambda *_: None, best=True)
    assert (lineage.rounds, lineage.metrics) == (2, {"loss": 0})
    assert lineage.model.digest == file_digest(run.folder / "best.safetensors")
    assert "after round 2, loss 0 at 1 site" in run.report.read_text()
    run = fedjob.run(job(7), resume=True)
    assert not (run.folder / "best.safetensors").exists()
    with pytest.raises(StateError, match=r"spec\.model\.best"):
        _ = run.best_model


@pytest.mark.nightly
def test_a_masked_job_resumes_once_its_script_scores_the_received_model(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    masked = job(4, best={"metric": "loss"})
    masked["spec"] |= {"sites": [{"name": name} for name in "abc"], "privacy": {"secureAggregation": "Masks"}}
    (tmp_path / "train.py").write_text(SCRIPT.replace("metrics=", "meta={'scores_update': True}, metrics="))
    with pytest.raises(fedjob.JobFailed, match="evaluates only after training"):
        fedjob.run(masked)
    (tmp_path / "train.py").write_text(SCRIPT)
    assert fedjob.run(masked, resume=True).best_model["w"][0] == pytest.approx(2)


def towards(optimum, *, present=range(100), floor=0.0):
    """Return a site that moves the model towards its optimum in some rounds, and skips the others."""

    def answer(model):
        if model.current_round not in present:
            raise testing.Decline("away")
        w = model.params["w"]
        metrics = {"loss": (w[0] - optimum) ** 2 + floor}
        return fedjob.FLModel(params=None if fedjob.is_evaluate() else {"w": w + (optimum - w) / 2}, metrics=metrics)

    return answer


def changes(result):
    return [each.message.partition(";")[0] for each in result.warnings if each.reason == "ScoresIncomplete"]


def test_a_site_that_joins_restarts_the_best_score_and_the_patience_despite_a_killed_server(crash_points):
    workflow = FedAvg(rounds=9, quorum=1, stop_when=PATIENT)
    sites = {"a": towards(1), "b": towards(5, present=range(3, 100))}
    for k in crash_points(range(testing.run(workflow, START, sites).calls)):
        result = testing.run(workflow, START, sites, faults=testing.Faults(kill_before=frozenset({k})))
        assert result.rounds == 9
        assert result.best["w"][0] == 3 - (3 - 0.875) / 2**5
        assert changes(result) == ["round 4: b joined"]


@pytest.mark.integration
@pytest.mark.usefixtures("_changing_participants")
def test_secure_aggregation_has_the_same_rule():
    sites = {**dict.fromkeys("abc", towards(1)), "d": towards(9, present=range(3, 100))}
    result = testing.run(FedAvg(rounds=6, quorum=3, stop_when=PATIENT), START, sites, privacy=MASKS)
    assert result.best["w"][0] == pytest.approx(3 - (3 - 0.875) / 4, abs=1e-3)
    assert changes(result) == ["round 4: d joined"]


def test_a_round_without_the_hard_site_is_not_the_best():
    workflow = FedAvg(rounds=8, quorum=1, stop_when=PATIENT, options={"evaluate": True})
    result = testing.run(workflow, START, {"a": towards(1), "b": towards(1, present={0, 1, 3, 4, 6, 7}, floor=9)})
    assert result.best["w"][0] == 1 - 2**-7
    assert changes(result) == []


@pytest.mark.parametrize(
    "workflow",
    [
        FedAvg(rounds=12, clients_per_round=2, stop_when=PATIENT, options={"evaluate": True}),
        Cyclic(rounds=6, stop_when=PATIENT, options={"order": "Random", "evaluate": True}),
    ],
    ids=["sample", "random cycle"],
)
def test_an_easy_sample_does_not_beat_a_better_model(workflow):
    result = testing.run(workflow, START, {name: towards(1, floor=9 * k) for k, name in enumerate("abcd")})
    assert (result.rounds, result.best["w"][0]) == (workflow.rounds + 1, result.params["w"][0])
    assert changes(result) == []


@pytest.mark.nightly
def test_a_job_that_has_stopped_early_continues_with_a_new_site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "train.py").write_text(SCRIPT.replace("- 2", "- {'a': 1, 'b': 6}[fedjob.get_site_name()]"))
    study = job(20)
    study["spec"]["workflow"]["stopWhen"] = {"metric": "loss", "goal": "Minimize", "patienceRounds": 2}
    run = fedjob.run(study)
    assert (run.best_model["w"][0], run.model["w"][0]) == (1, 4)
    record = run.folder / "state" / "best" / "best.json"
    record.write_text(json.dumps({k: v for k, v in json.loads(record.read_text()).items() if k != "score"}))  # as 0.3
    study["spec"]["sites"] = [{"name": "b"}]
    run = fedjob.run(study, resume=True)
    assert (run.best_model["w"][0], run.model["w"][0]) == (6, 9)
    assert "round 5: b joined, a left" in run.report.read_text()


def test_an_evaluation_without_examples_is_weighted_as_the_rounds(crash_points):
    def site(examples, offset):
        def answer(model):
            w = model.params["w"]
            if fedjob.is_evaluate():
                return fedjob.FLModel(metrics={"loss": w[0] + offset})
            return fedjob.FLModel(params={"w": w + 1}, metrics={"loss": w[0] + offset}, meta={"num_examples": examples})

        return answer

    workflow = FedAvg(rounds=2, stop_when=PATIENT, options={"evaluate": True})
    sites = {"a": site(10, 0), "b": site(90, 10)}
    for k in crash_points(range(testing.run(workflow, START, sites).calls)):
        result = testing.run(workflow, START, sites, faults=testing.Faults(kill_before=frozenset({k})))
        assert [record.metrics["loss"] for record in result.history] == pytest.approx([9, 10, 11])
        assert result.best["w"][0] == 0
