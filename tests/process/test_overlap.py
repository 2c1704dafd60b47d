"""`workflow.options.overlap` with real processes: a script trains ahead, and that changes no byte of the model."""

import pytest
from safetensors.numpy import load

# Site b's upload waits while the file before-ROUND or after-ROUND exists. Other files make its script misbehave.
SCRIPT = """
import json, os, time
from pathlib import Path
import numpy as np
import fedjob
from fedjob.client.connection import ServerConnection

def stop_at(name):
    if site == "b":
        Path(f"reached-{name}").touch()
        while Path(name).exists():
            time.sleep(0.002)

def submit(self, announce, parts, real=ServerConnection.submit):
    stop_at(f"before-{announce.key.round}")
    verdict = real(self, announce, parts)
    stop_at(f"after-{announce.key.round}")
    return verdict

def is_told(what):
    return site == "b" and Path(f"{what}-{number}").exists()

ServerConnection.submit = submit
site = fedjob.get_site_name()
weights = {"w": np.zeros(300_000, np.float32)}
fedjob.init(weights)
while fedjob.is_running():
    model = fedjob.receive(into=weights)
    number = model.current_round
    if site == "b" and Path("crash").exists() and "receipt" in globals():
        os._exit(1)
    if is_told("skip"):
        fedjob.skip("as told")
        continue
    seen = model.keep["seen"] + 1 if model.keep else 1
    noise = np.random.default_rng([number, ord(site)]).random(300_000, np.float32)
    weights["w"] += (noise * ord(site) + seen - weights["w"]) / ord(site) * 50
    if is_told("diverge"):
        weights["w"][0] = np.nan
    Path(f"trained-{site}-{number}").touch()
    meta = {"num_examples": 1000 if is_told("boast") else 1}
    receipt = fedjob.send(fedjob.FLModel(params=weights, keep={"seen": seen}, meta=meta))
    with open(f"receipts-{site}", "a") as file:
        file.write(json.dumps([number, seen, receipt.reason]) + "\\n")
"""
nightly = pytest.mark.nightly


def overlapping(rounds=5, **more):
    return {"rounds": rounds, "options": {"overlap": True}, **more}


@pytest.fixture(scope="module")
def in_turn(shared_job):
    """A run in one process, where no site is ever ahead."""
    return shared_job(SCRIPT, "abc", workflow=overlapping()).run("--debug")


def test_a_site_trains_while_its_update_waits_and_kills_change_no_byte(new_job, in_turn, until):
    job = new_job(SCRIPT, "abc", workflow=overlapping())
    schedule = {"before-1": ("trained-b-2", ["b"]), "after-3": ("trained-b-4", ["server", "b"])}
    for moment in schedule:
        (job / moment).touch()
    run = job.start()
    for moment, (ahead, victims) in schedule.items():
        until((job / f"reached-{moment}").exists)
        until((job / ahead).exists)
        run.kill(*victims)
        (job / moment).unlink()
    assert run.wait() == 0, run.story()
    assert run.site("b")["restarts"] == 2
    assert run.model == in_turn.model
    assert not run.status["warnings"]


@pytest.mark.nightly
def test_training_after_a_rejected_update_is_dropped_with_its_state(new_job):
    job = new_job(SCRIPT, "abc", workflow=overlapping(quorum=2, maxExamples=10))
    (job / "boast-1").touch()
    (job / "diverge-3").touch()  # the site can tell that by itself, so it waits for the decision
    run = job.run()
    late = [[1, 2, "Pending"], [2, 3, "BadWeight"], [2, 2, "Pending"]]
    assert job.seen("receipts-b") == [[0, 1, ""], *late, [3, 3, "NotFinite"], [4, 3, ""]]
    assert [run.missing(number) for number in range(5)] == [{}, {"b": "BadWeight"}, {}, {"b": "NotFinite"}, {}]


@nightly
def test_a_rejected_update_fails_a_job_that_needs_every_site(new_job):
    job = new_job(SCRIPT, "abc", workflow=overlapping(maxExamples=10))
    (job / "boast-2").touch()
    run = job.run(code=1)
    assert (run.status["reason"], len(run.history)) == ("QuorumNotMet", 2)
    assert "num_examples" in run.status["message"]


@nightly
def test_a_script_may_skip_a_round_for_which_it_is_ahead(new_job):
    job = new_job(SCRIPT, "abc", workflow=overlapping())
    (job / "skip-3").touch()
    run = job.run()
    assert ["b" in record.contributors for record in run.history] == [True, True, True, False, True]


@nightly
def test_a_script_that_always_crashes_in_its_second_round_completes_one_for_each_start(new_job, in_turn):
    job = new_job(SCRIPT, "abc", workflow=overlapping(), failurePolicy={"siteRestarts": 5})
    (job / "crash").touch()
    run = job.run()
    assert run.site("b")["restarts"] == 4
    assert run.model == in_turn.model


FORKING = """
import multiprocessing, subprocess
import numpy as np
import fedjob

weights = {"w": np.zeros(8_000_000, np.float32)}
fedjob.init(weights)
while fedjob.is_running():
    fedjob.receive(into=weights)
    for _ in range(10):  # as a data loader does in each epoch
        with multiprocessing.Pool(2) as pool:
            weights["w"] += sum(pool.map(abs, [-1, 1]))
        subprocess.run(["true"], check=True)
    fedjob.send(fedjob.FLModel(params=weights))
"""


@nightly
def test_a_script_may_fork_during_the_transfers(new_job):
    run = new_job(FORKING, "ab", workflow=overlapping(6), model={"exchange": {"losslessDeltas": "Always"}}).run()
    assert set(load(run.model)["w"].tolist()) == {120}
    assert [run.site(name).get("restarts", 0) for name in "ab"] == [0, 0]
    assert run.log("a") == ""


@nightly
def test_a_run_that_gets_more_rounds_has_the_bytes_of_a_longer_one(new_job, in_turn):
    job = new_job(SCRIPT, "abc", workflow=overlapping(rounds=3))
    job.run()
    assert job.run("--resume", "--set", "spec.workflow.rounds=5").model == in_turn.model


@nightly
def test_a_started_run_can_turn_overlap_off_but_not_on(new_job):
    job = new_job(SCRIPT, "abc", workflow=overlapping(rounds=2))
    job.run()
    job.run("--resume", "--set", "spec.workflow.rounds=3", "--set", "spec.workflow.options.overlap=false")
    job.run("--resume", "--set", "spec.workflow.rounds=4", code=2)
    assert "the sites have no estimates from earlier rounds" in " ".join(job.output.split())


@nightly
@pytest.mark.parametrize(
    ("options", "spec"),
    [
        (["--per-task"], {}),
        (["--sites", "3"], {}),
        ([], {"server": {"aggregators": 2, "summation": "InOrder"}}),
        ([], {"model": {"exchange": {"losslessDeltas": "Always"}}}),
    ],
    ids=["per-task", "simulated", "aggregators", "deltas"],
)
def test_every_way_to_run_a_site_gives_the_same_bytes(new_job, in_turn, options, spec):
    assert new_job(SCRIPT, "abc", workflow=overlapping(), **spec).run(*options).model == in_turn.model


@nightly
def test_masks_with_a_killed_site_give_the_same_model(new_job, in_turn, until):
    job = new_job(SCRIPT, "abc", workflow=overlapping(), privacy={"secureAggregation": "Masks"})
    calm = job.run()
    assert load(calm.model)["w"] == pytest.approx(load(in_turn.model)["w"], rel=1e-5)
    (job / "reached-after-2").unlink()
    (job / "after-2").touch()
    run = job.start()
    until((job / "reached-after-2").exists)
    run.kill("b")
    (job / "after-2").unlink()
    assert run.wait() == 0, run.story()
    assert run.model == calm.model
