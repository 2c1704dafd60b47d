"""`workflow.options.overlap` in memory, where no site is ahead: what the sites compute from their estimates."""

import ml_dtypes
import numpy as np
import pytest
import torch

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Acceptance, Exchange, FedAvg, Privacy
from fedjob.errors import JobFailed
from fedjob.jobfile import JobFileError, validate
from fedjob.telemetry.metric_basis import describe_model, find_bases
from fedjob.testing import Crash, Faults
from harness.quadratics import START, at_least, error, sites, workflow

DILOCO = {"serverLearningRate": 0.7, "momentum": 0.9, "nesterov": True}
SERVERS = [
    pytest.param("FedAvg", {}, id="FedAvg"),
    pytest.param("FedAvgM", {"momentum": 0.5}, id="FedAvgM"),
    pytest.param("FedAvgM", DILOCO, id="DiLoCo"),
]


def by_hand(clients, rounds, serverLearningRate=1.0, momentum=0.0, nesterov=False):  # noqa: N803
    """Return the model by the guide's formula, in which each site knows the server's true velocity."""
    rate, total = serverLearningRate, sum(site.examples for site in clients.values())
    gain = rate * (1 + momentum) if nesterov else rate
    model, velocity = START["w"], 0.0
    starts, drifts = dict.fromkeys(clients, model), dict.fromkeys(clients, 0.0)
    for _ in range(rounds):
        known = rate * momentum * velocity * (momentum if nesterov else 1)
        mean = 0.0
        for name, site in clients.items():
            trained = site.optimum + (starts[name] - site.optimum) * (1 - site.lr * site.curvature) ** site.steps
            change, missed = trained - starts[name], starts[name] - model
            mean = mean + site.examples / total * change
            drifts[name] = drifts[name] + missed / 4
            starts[name] = model + known + gain * change + missed / 2 - drifts[name]
        velocity = momentum * velocity + mean
        model = model + rate * (mean + momentum * velocity if nesterov else velocity)
    return model


@pytest.mark.parametrize(("name", "options"), SERVERS)
def test_the_model_follows_the_formula(name, options):
    result = testing.run(workflow(name, 5, overlap=True, **options), START, sites())
    assert error(result, by_hand(sites(), 5, **options)) < 1e-12
    assert error(result, testing.run(workflow(name, 5, **options), START, sites()).params["w"]) > 1e-4
    assert not result.warnings


@pytest.mark.parametrize(("name", "options"), SERVERS)
@pytest.mark.parametrize("steps", [2, 40])  # with 40, each site nearly reaches its own optimum in every round
def test_by_that_formula_unlike_sites_reach_the_model_of_a_job_without_overlap(name, options, steps):
    clients = sites(steps=steps).values()
    pulls = [site.examples * (1 - (1 - site.lr * site.curvature) ** steps) for site in clients]
    expected = np.average([site.optimum for site in clients], axis=0, weights=pulls)
    assert by_hand(sites(steps=steps), 400, **options) == pytest.approx(expected, abs=1e-8)


def test_the_estimates_of_sites_that_converge_in_each_round_settle_under_a_large_step():
    clients = sites(steps=40)
    result = testing.run(workflow("FedAvgM", 30, overlap=True, nesterov=True), START, clients)
    assert max(np.abs(site.seen[29][0] - result.params["w"]).max() for site in clients.values()) < 1


def test_a_single_site_trains_as_without_overlap():
    runs = [testing.run(workflow("FedAvg", 3, overlap=each), START, sites(1)) for each in (True, False)]
    assert runs[0].file == runs[1].file


@pytest.mark.parametrize(
    ("settings", "tolerance"),
    [
        ({"exchange": Exchange(params="Diff")}, 1e-12),
        ({"exchange": Exchange(params="Int8Diff")}, 0.02),
        ({"privacy": Privacy(secure_aggregation="Masks")}, 1e-5),
    ],
    ids=["Diff", "Int8Diff", "masks"],
)
def test_other_ways_to_send_an_update_give_the_same_model(settings, tolerance):
    result = testing.run(workflow("FedAvg", 4, overlap=True), START, sites(), **settings)
    assert error(result, by_hand(sites(), 4)) < tolerance


def test_a_script_may_send_its_own_difference():
    def differing(site):
        def train(received):
            change = site(received).params["w"] - received.params["w"]
            return FLModel(params={"w": change}, params_type="DIFF", meta={"num_examples": site.examples})

        return train

    clients = {name: differing(site) for name, site in sites().items()}
    result = testing.run(workflow("FedAvg", 4, overlap=True), START, clients, exchange=Exchange(params="Diff"))
    assert error(result, by_hand(sites(), 4)) < 1e-12


@pytest.mark.parametrize(("name", "options"), SERVERS)
def test_variances_stay_positive_and_constants_keep_their_bytes(name, options):
    frozen = np.random.default_rng(0).normal(size=50).astype(np.float32)
    mask = np.array([0, -np.inf], np.float32)
    start = {"w": np.zeros(2), "bn.running_var": np.ones(2), "frozen": frozen, "mask": mask, "count": np.int64(0)}
    seen = []

    def site(variance):
        def train(received):
            params = received.params
            seen.append(params)
            changed = {
                "w": params["w"] + variance,
                "bn.running_var": np.full(2, variance),
                "count": params["count"] + 1,
            }
            return FLModel(params=params | changed)

        return train

    result = testing.run(workflow(name, 6, overlap=True, **options), start, {"a": site(1e-3), "b": site(9.0)})
    for params in (*seen, result.params):
        assert (params["bn.running_var"] > 0).all()
        assert params["frozen"].tobytes() == frozen.tobytes()
        assert params["mask"].tobytes() == mask.tobytes()
    assert result.params["count"] == 6
    assert result.params["bn.running_var"] == pytest.approx(4.5, rel=0.2)


def test_a_variance_that_is_no_known_buffer_stays_positive():
    seen = []

    def site(variance):
        def train(received):
            seen.append(received.params["obs_var"].min())
            return FLModel(params={"obs_var": np.full(2, variance)})

        return train

    testing.run(workflow("FedAvg", 5, overlap=True), {"obs_var": np.ones(2)}, {"a": site(1e-3), "b": site(9.0)})
    assert min(seen) > 0


def test_sites_with_different_frozen_tensors_fail_as_without_overlap():
    def script(seed):
        def main():
            module = torch.nn.Sequential(torch.nn.Linear(3, 3), torch.nn.Linear(3, 1))
            torch.nn.init.constant_(module[0].requires_grad_(requires_grad=False).weight, seed)
            fedjob.init()
            while fedjob.receive(into=module) is not None:
                fedjob.send(FLModel(params={"1.bias": module[1].bias.detach() + 1}))

        return testing.Script(main)

    with pytest.raises(JobFailed, match=r"0\.weight"):
        testing.run(workflow("FedAvg", 2, overlap=True), {"1.bias": torch.zeros(1)}, {"a": script(1), "b": script(2)})


@pytest.mark.parametrize("rounds", [3, 4])
def test_a_script_that_starts_over_in_each_round_is_found(rounds):
    initial = {"w": np.random.default_rng(0).normal(size=100)}

    def script(step):
        def main():
            fedjob.init()
            while (received := fedjob.receive()) is not None:
                assert received.params["w"].size
                fedjob.send(FLModel(params={"w": initial["w"] + step}))

        return testing.Script(main)

    with pytest.raises(JobFailed, match="the same update of two different global models"):
        testing.run(workflow("FedAvg", rounds, overlap=True), initial, {"a": script(0.01), "b": script(0.02)})


@pytest.mark.parametrize("rounds", [2, 4])
@pytest.mark.parametrize("distance", [0.01, 3])
def test_a_fit_that_converges_in_its_first_round_is_no_defect(rounds, distance):
    initial = np.random.default_rng(0).normal(size=100)

    def script(optimum):
        def main():
            fedjob.init()
            while (received := fedjob.receive()) is not None:
                weights = received.params["w"]
                while abs(weights - optimum).max() > 1e-6:
                    weights = weights + 0.3 * (optimum - weights)
                fedjob.send(FLModel(params={"w": weights}))

        return testing.Script(main)

    scripts = {"a": script(initial + distance), "b": script(initial + 2 * distance)}
    assert testing.run(workflow("FedAvg", rounds, overlap=True), {"w": initial}, scripts).rounds == rounds


@pytest.mark.parametrize("kind", ["model", "drift", "momentum", "optimizer"])
def test_each_damaged_file_of_an_estimate_fails_the_job(kind):
    def main():
        work = fedjob.init().config.work
        while (received := fedjob.receive()) is not None:
            fedjob.send(FLModel(params={"w": received.params["w"] + 1}))
            max((work / "overlap" / kind).iterdir()).write_bytes(b"damaged")

    with pytest.raises(JobFailed, match="has lost the state of overlap"):
        testing.run(workflow("FedAvgM", 3, overlap=True), START, {"a": testing.Script(main)})


def test_a_run_in_memory_rejects_early_stopping_too():
    job = FedAvg(rounds=3, stop_when={"metric": "loss", "value": 1}, options={"overlap": True})
    with pytest.raises(ValueError, match="stopWhen: expected no value"):
        testing.run(job, START, sites())


def test_the_rounding_of_a_script_in_16_bits_is_no_part_of_its_change():
    start = {"w": np.random.default_rng(0).normal(size=100).astype(np.float32), "b": np.zeros(1, np.float32)}

    def train(received):
        params = {name: each.astype(ml_dtypes.bfloat16) for name, each in received.params.items()}
        return FLModel(params=params | {"b": params["b"] + ml_dtypes.bfloat16(1)})

    result = testing.run(workflow("FedAvg", 3, overlap=True), start, {"a": train, "b": train})
    assert result.params["w"].tobytes() == start["w"].tobytes()
    assert result.params["b"] == 3


def test_a_site_gets_its_own_optimizer_state_back():
    seen = {"a": [], "b": []}

    def site(name, step):
        def train(received):
            moment = (received.optimizer_params or {"m": np.zeros(1)})["m"]
            seen[name].append(moment.item())
            return FLModel(params={"w": received.params["w"] + 1}, optimizer_params={"m": moment + step})

        return train

    testing.run(workflow("FedAvg", 3, overlap=True), START, {"a": site("a", 1), "b": site("b", 10)})
    assert seen == {"a": [0, 1, 2], "b": [0, 10, 20]}


@pytest.mark.parametrize("seed", range(4))
def test_crashes_and_kills_change_no_byte(seed):
    job = workflow("FedAvgM", 4, overlap=True, **DILOCO)
    calm = testing.run(job, START, sites())
    steps = [int(each) for each in np.random.default_rng(seed).choice(calm.calls, 4, replace=False)]
    faults = Faults(seed, frozenset(steps[:2]), crashes={steps[2]: Crash("s0"), steps[3]: Crash("s2")})
    assert testing.run(job, START, sites(), faults=faults).file == calm.file


def test_a_site_that_has_missed_a_round_starts_from_the_global_model():
    clients = sites()
    job = at_least(2, workflow("FedAvg", 4, overlap=True))
    testing.run(job, START, clients, faults=Faults(silent={"s0": frozenset({1})}))
    after_two = testing.run(job.model_copy(update={"rounds": 2}), START, sites(), faults=Faults(silent={"s0": {1}}))
    assert clients["s0"].seen[2][0].tolist() == after_two.params["w"].tolist()
    assert clients["s1"].seen[2][0].tolist() != after_two.params["w"].tolist()


def test_a_lost_estimate_fails_the_job_unless_it_is_accepted():
    job = workflow("FedAvg", 6, overlap=True)
    middle = testing.run(job, START, sites()).calls // 2
    faults = Faults(crashes={middle: Crash("s1", keeps_files=False)})
    with pytest.raises(JobFailed, match="has lost the state of overlap") as failure:
        testing.run(job, START, sites(), faults=faults)
    assert failure.value.reason == "SiteStateLost"
    assert testing.run(job, START, sites(), faults=faults, accept=[Acceptance(reason="SiteStateLost")]).rounds == 6


def test_a_site_without_room_says_so_before_it_trains(monkeypatch):
    monkeypatch.setenv("FEDJOB_STATE_LIMIT_BYTES", "500")
    clients = sites()
    with pytest.raises(OSError, match=r"overlap needs \S+ \w+ in .*, which has room for 500 B: .* make room"):
        testing.run(workflow("FedAvg", 3, overlap=True), START, clients)
    assert not any(site.seen for site in clients.values())


def test_only_the_first_round_and_the_final_evaluation_claim_to_score_the_global_model():
    def train(received):
        return FLModel(params={"w": received.params["w"] + 1}, metrics={"loss": 1.0})

    history = testing.run(workflow("FedAvg", 2, overlap=True, evaluate=True), START, {"a": train, "b": train}).history
    assert [describe_model(find_bases(record, {})["loss"]) for record in history] == [
        "global model before round 1",
        "each site's estimate of the global model before round 2",
        "final model",
    ]


@pytest.mark.parametrize(
    ("of_workflow", "of_spec", "message"),
    [
        ({"stopWhen": {"metric": "loss", "value": 1}}, {}, "stopWhen.* each site's estimate"),
        ({}, {"model": {"best": {"metric": "loss"}}}, "model.best.* each site's estimate"),
        ({"clientsPerRound": 2}, {}, "clientsPerRound.* before the server has sampled it"),
        ({"close": "Quorum"}, {}, "close.* never catch up"),
        (
            {},
            {"privacy": {"differential": {"unit": "Site", "epsilon": 3}}, "model": {"initial": {"object": "net:Net"}}},
            "overlap.* false with differential privacy",
        ),
        (
            {"type": "FedAvgM", "options": {"overlap": True, "nesterov": True, "serverLearningRate": 1.1}},
            {},
            r"serverLearningRate.* at most 1\.05",
        ),
        ({"type": "FedOpt"}, {}, "overlap"),
        ({"type": "CrossSiteEvaluation"}, {}, "overlap"),
    ],
)
def test_a_job_that_overlap_cannot_serve_is_rejected(of_workflow, of_spec, message):
    spec = {
        "workflow": {"rounds": 3, "options": {"overlap": True}} | of_workflow,
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": name} for name in "abc"],
    }
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "job"}}
    with pytest.raises(JobFileError, match=message):
        validate(head | {"spec": spec | of_spec})
