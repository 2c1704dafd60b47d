"""The default quorum: an outage costs time and never changes the result, and a site without a usable result fails the job."""

import math

import numpy as np
import pytest

import fedjob
from fedjob import FLModel, JobFailed, testing
from fedjob.api import Custom, FailurePolicy, Privacy, StopWhen
from fedjob.tabular.sums.cohort import Cohort
from fedjob.testing import Crash, Decline, Faults
from fedjob.workflows.decentralized import gossip, leader
from harness import regression
from harness.quadratics import START, at_least, sites, workflow

# Shorter than the defaults, because even a simulated day takes seconds.
BRIEF = {"failure_policy": FailurePolicy(site_lost_seconds=5, quorum_timeout_seconds=200)}
MASKS = {"privacy": Privacy(secure_aggregation="Masks")}
JOBS = {
    **{name: (workflow(name, 2, evaluate=True), {}) for name in ("FedAvg", "SCAFFOLD", "Cyclic", "Alone")},
    **{name: (workflow(name, 2), {}) for name in ("Swarm", "PeerCyclic", "Gossip")},
    "sample": (workflow("FedAvg", 3, sampled=3), {}),
    "masks": (workflow("FedAvg", 2), MASKS),
}
every_job = pytest.mark.parametrize(("chosen", "settings"), JOBS.values(), ids=JOBS)


def hasty(chosen):
    return chosen.model_copy(update={"round_timeout_seconds": 10})


def crash(peers, name, *, has_failed):
    """End a site's process for a minute. has_failed: its script says why, unlike one on a lost node."""
    site = peers._network.sites[name]
    if has_failed:
        site._events.farewell(name, site._push, "ScriptFailed", "no memory", final=False)
    site.crash(Crash(name, away_seconds=60))


def outcome(result):
    return result.file, [(record.contributors, record.missing) for record in result.history]


@every_job
def test_law_an_outage_at_any_step_changes_nothing(chosen, settings, crash_points):
    calm = testing.run(chosen, START, sites(4), **settings)
    for step in crash_points(range(calm.calls)):
        faults = Faults(crashes={step: Crash("s1", away_seconds=60)})
        result = testing.run(hasty(chosen), START, sites(4), faults=faults, **settings, **BRIEF)
        assert outcome(result) == outcome(calm), step


@every_job
def test_law_a_site_that_is_slower_than_the_round_timeout_changes_nothing(chosen, settings):
    slow = testing.run(hasty(chosen), START, sites(4), faults=Faults(slow={"s1": 60.0}), **settings)
    assert outcome(slow) == outcome(testing.run(chosen, START, sites(4), **settings))


@every_job
def test_a_diverged_site_fails_the_job(chosen, settings):
    def diverges(got):
        trained = sites()["s1"](got)
        trained.params["w"] *= np.nan
        return trained

    with pytest.raises(JobFailed, match=r"^QuorumNotMet: .*s1.*NaN"):
        testing.run(chosen, START, {**sites(4), "s1": diverges}, **settings)


def skipping(*rounds):
    train = sites()["s1"]

    def script(got):
        if got.current_round in rounds:
            raise Decline("no new data")
        return train(got)

    return {**sites(), "s1": script}


@pytest.mark.parametrize("name", ["FedAvg", "Cyclic", "Alone", "Swarm", "PeerCyclic", "Gossip"])
def test_a_script_may_skip_a_round_but_not_all(name):
    result = testing.run(workflow(name, 2), START, skipping(1))
    assert [[each.site for each in record.missing] for record in result.history] == [[], ["s1"]]
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: s1 contributed to no round; .* set spec.workflow.quorum$"):
        testing.run(workflow(name, 2), START, skipping(0, 1))


def test_a_sampled_site_may_not_skip_all_of_its_rounds():
    chosen = workflow("FedAvg", 6, sampled=3)
    calm = testing.run(chosen, START, sites(5))
    asked = [record.round for record in calm.history if "s1" in record.contributors]
    assert 1 < len(asked) < 6
    assert testing.run(chosen, START, sites(5) | skipping(*asked[1:])).rounds == 6
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: s1 contributed to no round"):
        testing.run(chosen, START, sites(5) | skipping(*asked))


def test_a_restarted_server_remembers_a_skip():
    calm = testing.run(workflow("FedAvg", 2), START, skipping(1))
    for step in range(calm.calls):
        faults = Faults(kill_before=frozenset({step}))
        assert testing.run(workflow("FedAvg", 2), START, skipping(1), faults=faults).file == calm.file


def test_an_update_that_may_not_leave_its_site_is_no_skip():
    def bypasses(got):
        more = {"optimizer_params": got.params} if got.current_round == 0 else {}
        return FLModel(params={"w": got.params["w"] + 1}, meta={"num_examples": 1}, **more)

    with pytest.raises(JobFailed, match=r"^QuorumNotMet: round 1: 4 of 4 results needed, got 3 \(s1: Declined"):
        testing.run(workflow("FedAvg", 2), START, {**sites(4), "s1": bypasses}, **MASKS)


def test_a_site_that_stays_away_fails_the_job_unless_it_sets_a_quorum():
    faults = Faults(crashes={8: Crash("s1", math.inf)})
    with pytest.raises(JobFailed, match=r"3 of 3 results needed, got 2 \(s1: not connected"):
        testing.run(hasty(workflow("FedAvg", 3)), START, sites(), faults=faults, **BRIEF)
    assert testing.run(at_least(2, workflow("FedAvg", 3)), START, sites(), faults=faults).rounds == 3


@pytest.mark.parametrize("has_failed", [False, True], ids=["lost node", "failed script"])
@pytest.mark.parametrize(("module", "step"), [(leader, "applied"), (gossip, "_push_sum")], ids=["update", "mean"])
def test_gossip_waits_for_a_site_that_is_lost_after_its_training(module, step, has_failed, monkeypatch):
    chosen = hasty(workflow("Gossip", 1))
    calm = testing.run(chosen, START, sites())
    work = getattr(module, step)

    def after_crash(peers, *more):
        monkeypatch.setattr(module, step, work)
        crash(peers, "s1", has_failed=has_failed)
        return work(peers, *more)

    monkeypatch.setattr(module, step, after_crash)
    assert outcome(testing.run(chosen, START, sites(), **BRIEF)) == outcome(calm)


LED_BY_A_SITE = """
from dataclasses import dataclass, replace

from fedjob.model.task_kinds import TRAIN, TaskKind, table
from fedjob.workflows.aggregation import mean
from fedjob.workflows.peers import Message, Train

TASK_KINDS = table(TaskKind("Lead", returns=("params",)), replace(TRAIN, within=("Lead",)))


@dataclass(frozen=True)
class State:
    round: int
    model: object


def start(model):
    return State(0, model)


def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        led = peers.ask("s0", Message("Lead", t, {"params": state.model}))
        state = State(t + 1, led.parts["params"])
        yield state


def lead(task, peers):
    updates = peers.ask_all(peers.clients, Train(round=task.round, params=task.parts["params"])).all()
    return Message(task.kind, task.round, {"params": mean(updates, "params")})


def client(peers, options):
    peers.serve("Lead", lead)
"""


def test_a_task_of_a_site_needs_every_site_too(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "led.py").write_text(LED_BY_A_SITE)
    chosen = hasty(Custom(file="led.py", rounds=2))
    calm = testing.run(chosen, START, sites())

    def disturbed(away_seconds):
        faults = Faults(crashes={calm.calls * 2 // 3: Crash("s1", away_seconds)})
        return testing.run(chosen, START, sites(), faults=faults, **BRIEF)

    assert disturbed(60).file == calm.file
    with pytest.raises(fedjob.errors.PeerFailed, match=r"3 of 3 results needed, got 2 \(s1: not connected"):
        disturbed(math.inf)
    assert testing.run(chosen, START, skipping(1)).rounds == 2


def test_a_task_of_a_site_needs_a_site_whose_key_no_process_knows(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "led.py").write_text(LED_BY_A_SITE)
    chosen = hasty(Custom(file="led.py", rounds=2))
    calm = testing.run(chosen, START, sites())
    step = calm.calls * 3 // 5  # in the second round, before its leader has asked the sites
    crashes = {step: Crash("s1", away_seconds=60), step + 1: Crash("s0")}
    faults = Faults(crashes=crashes, kill_before=frozenset({step + 2}))
    assert testing.run(chosen, START, sites(), faults=faults, **BRIEF).file == calm.file


def test_an_outage_in_the_evaluation_after_an_early_stop_does_not_fail_the_job():
    def train(got):
        if fedjob.is_evaluate():
            return FLModel(metrics={"loss": 1.0})
        return FLModel(params={"w": got.params["w"] + 1}, metrics={"loss": 1.0})

    rule = StopWhen(metric="loss", goal="Minimize", patience_rounds=1)
    chosen = hasty(workflow("FedAvg", 9, evaluate=True)).model_copy(update={"stop_when": rule})
    faults = Faults(silent={"b": frozenset({2})})
    last = testing.run(chosen, START, dict.fromkeys("ab", train), faults=faults, **BRIEF).history[-1]
    assert (last.round, last.kind, last.contributors) == (2, "Evaluate", ("a",))


def test_the_initial_model_is_that_of_the_first_site_also_after_its_outage():
    def offering(value):
        def script():
            fedjob.init({"w": np.full(1, value)})
            while got := fedjob.receive():
                fedjob.send(FLModel(params={"w": got.params["w"] + 1}))

        return testing.Script(script)

    scripts = {"a": offering(10.0), "b": offering(20.0), "c": offering(30.0)}
    result = testing.run(
        hasty(workflow("FedAvg", 1)), None, scripts, faults=Faults(crashes={0: Crash("a", 60)}), **BRIEF
    )
    assert result.params["w"] == [11]


def test_a_regression_fails_without_a_site_and_names_the_fault_of_each():
    tables = regression.hospitals("Linear")
    tables |= {"a": tables["a"].drop(columns="year"), "b": tables["b"].drop(columns="age")}
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: .*a: .*no column 'year'.*b: .*no column 'age'"):
        regression.run(tables, regression.describe_model("Linear"))


def test_a_regression_waits_for_a_script_that_fails_on_a_request_to_its_site_alone(monkeypatch):
    tables, model = regression.hospitals("Linear"), regression.describe_model("Linear")
    calm = regression.run(tables, model)
    ask_site = Cohort.ask_site

    def after_crash(cohort, *more):
        monkeypatch.setattr(Cohort, "ask_site", ask_site)
        crash(cohort._peers, "b", has_failed=True)
        return ask_site(cohort, *more)

    monkeypatch.setattr(Cohort, "ask_site", after_crash)
    [record] = regression.run(tables, model, **BRIEF).history
    assert Cohort.ask_site is ask_site
    assert (record.contributors, record.details) == (("a", "b", "c"), calm.history[0].details)
