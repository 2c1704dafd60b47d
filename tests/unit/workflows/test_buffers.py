"""Buffers, frozen tensors and clips in every workflow."""

import ml_dtypes
import numpy as np
import pytest
import torch
from numpy.testing import assert_allclose

import fedjob
from fedjob import FLModel, JobFailed
from fedjob.api import Acceptance, Privacy
from fedjob.api.v1alpha1.job import Exchange
from fedjob.api.v1alpha1.workflows.custom import Custom
from fedjob.testing import Script, run
from harness.quadratics import workflow

pytestmark = pytest.mark.usefixtures("_idle_sites")
STEPPING = ["FedAvgM", "FedOpt", "FedDyn", "SCAFFOLD", "FedNova", "FedBuff"]
ROBUST = ["Median", "TrimmedMean", "Krum", "RFA", "NormClipping", "CenteredClipping"]
ALL = ["FedAvg", "FedProx", "Cyclic", "Swarm", "Gossip", "PeerCyclic", *STEPPING, *ROBUST]
ROUNDED = [{"params": "Diff", "dtype": "BF16"}, {"params": "Int8Diff", "dtype": "F16"}, {"dtype": "F16"}]
MEASURED = np.array([0.3, 1e-9, 1e6], "f4")


def site(change, rate=0.1, steps=1):
    """Return a client that reports steps of SGD, and replaces the tensors that `change` returns."""

    def train(got):
        for _ in range(steps):
            got.correction.apply(got.params, {"w": got.params["w"]}, rate(got) if callable(rate) else rate)
        return FLModel(params=got.params | change(got))

    return train


def warnings(result):
    return {each.reason: each.message for each in result.warnings}


def alike(kind, client):
    return dict.fromkeys({"Krum": "abcde", "TrimmedMean": "abc"}.get(kind, "ab"), client)


def job(kind, rounds, sites, **options):
    return workflow(kind, rounds, **options).model_copy(update={"quorum": len(sites)})


@pytest.mark.integration
@pytest.mark.parametrize(
    ("kind", "exchange"),
    [
        # CI runs every workflow with one exchange, and every exchange with one workflow.
        pytest.param(kind, exchange, marks=[] if kind == ALL[0] or exchange == ROUNDED[0] else pytest.mark.nightly)
        for kind in ALL
        for exchange in ROUNDED
    ],
    ids=str,
)
def test_variances_arrive_as_the_sites_measured_them(kind, exchange):
    start = {"w": np.zeros(2, "f4"), "bn/moving_variance": np.array([300.7, 1, 1e5], "f4")}
    sites = alike(kind, site(lambda got: {"w": got.params["w"] + 0.25, "bn/moving_variance": MEASURED}))
    result = run(job(kind, 2, sites), start, sites, exchange=Exchange(**exchange))
    assert_allclose(result.params["bn/moving_variance"], MEASURED, rtol=1e-6)
    assert not result.warnings


@pytest.mark.parametrize("dtype", ["f4", ml_dtypes.bfloat16])
def test_a_variance_stays_positive_however_far_it_falls(dtype):
    def falling(first):
        return site(lambda got: {"running_var": np.array([1e-30, 0.25] if got.current_round else [1, first], dtype)})

    start, sites = {"w": np.zeros(1), "running_var": np.ones(2, dtype)}, {"a": falling(300), "b": falling(302)}
    found = run(job("FedAvg", 2, sites), start, sites, exchange=Exchange(params="Diff")).params["running_var"]
    assert 0 < float(found[0]) < 1e-15
    assert float(found[1]) == 0.25


def test_a_large_buffer_is_not_quantized():
    measured = np.geomspace(1e-3, 1e3, 1024, dtype="f4").reshape(32, 32)
    start, sites = (
        {"w": np.zeros(1), "running_var": np.ones_like(measured)},
        {"a": site(lambda _: {"running_var": measured})},
    )
    result = run(job("FedAvg", 2, sites), start, sites, exchange=Exchange(params="Int8Diff"))
    assert_allclose(result.params["running_var"], measured, rtol=1e-7)


@pytest.mark.parametrize("kind", ROBUST)
def test_buffers_neither_sway_a_robust_mean_nor_slip_through_it(kind):
    def final(variances):
        sites = {
            name: site(lambda got, at=at: {"w": got.params["w"] + at / 10, "running_var": np.full(1, variances[at])})
            for at, name in enumerate("abcde")
        }
        return run(job(kind, 1, sites), {"w": np.zeros(1), "running_var": np.ones(1)}, sites).params

    calm, wild = final([1.0] * 5), final([700.0, 1e12, 800.0, 900.0, 1000.0])
    assert wild["w"] == calm["w"]
    assert wild["running_var"] == pytest.approx(900)


@pytest.mark.parametrize(
    ("kind", "params"), [*((kind, "Full") for kind in [*STEPPING, "CenteredClipping"]), ("FedDyn", "Int8Diff")]
)
def test_a_tensor_stays_once_no_site_trains_it(kind, params):
    seen, push = [], np.linspace(0, 1, 1024, dtype="f4").reshape(32, 32)

    def change(got):
        seen.append(got.params["body"].copy())
        return {"w": got.params["w"] + 9} | ({} if got.current_round else {"body": push})

    sites = {"a": site(change)}
    start = {"w": np.zeros(1), "body": np.zeros_like(push)}
    result = run(job(kind, 3, sites), start, sites, exchange=Exchange(params=params))
    assert seen[1].any()
    assert np.array_equal(result.params["body"], seen[1])


@pytest.mark.parametrize("kind", ["SCAFFOLD", "FedNova"])
@pytest.mark.parametrize("resting", [0, 1])
def test_a_round_at_rate_zero_changes_nothing(kind, resting):
    def final(rounds, rests):
        def client(target):
            def train(got):
                rate, w = 0.0 if got.current_round == rests else 0.3, got.params["w"]
                for _ in range(2):
                    w = w - rate * got.correction.apply({"w": w}, {"w": target * (w - target)}, rate)["w"]
                return FLModel(params={"w": w})

            return train

        sites = {"a": client(1), "b": client(3)}
        return run(job(kind, rounds, sites), {"w": np.zeros(1)}, sites).params["w"]

    assert final(3, resting) == final(2, None)


LAGGING = [Acceptance(reason="BuffersClipped"), Acceptance(reason="ModelUnchanged")]


def clipped(start, changed, clip, accept=(), **exchange):
    sites = {"a": site(lambda _: changed)}
    return run(
        job("FedAvg", 1, sites),
        start,
        sites,
        exchange=Exchange(**{"params": "Diff", **exchange}, filters=[clip]),
        accept=accept,
    )


def test_statistics_do_not_use_up_the_clip_of_the_weights():
    start, changed = (
        {"w": np.zeros(1), "running_var": np.ones(16)},
        {"w": np.ones(1), "running_var": np.full(16, 800.0)},
    )
    with pytest.raises(JobFailed, match=r"BuffersClipped: .*0\.31% .* mostly running_var"):
        clipped(start, changed, {"clip": 10})
    shared = clipped(start, changed, {"clip": 10}, accept=LAGGING)
    assert shared.params["w"] == 1
    assert [(each.part, each.factor, each.tensors) for each in shared.history[0].sites["a"].clipped] == [
        ("Weights", 1.0, ()),
        ("Buffers", 0.0031, ("running_var",)),
    ]
    apart = clipped(start, changed, {"clip": 0.5, "bufferClip": 5000}).params
    assert (apart["w"], apart["running_var"][0]) == (0.5, 800)


@pytest.mark.security
@pytest.mark.parametrize("exchange", [{}, {"dtype": "BF16"}, {"params": "Int8Diff", "dtype": "F16"}], ids=str)
@pytest.mark.parametrize(
    "larger", [["w"], ["running_mean"], ["codes"], ["w", "running_mean", "codes", "num_batches_tracked"]], ids=str
)
def test_no_tensor_takes_an_update_beyond_its_clip(exchange, larger):
    start = {"w": np.zeros(1, "f4"), "running_mean": np.zeros(2, "f4"), "codes": np.zeros(2, "i8")}
    start["num_batches_tracked"] = np.zeros((), "i8")
    changed = {name: np.full_like(start[name], 2_000_000) for name in larger}
    found = clipped(start, changed, {"clip": 1.005}, LAGGING, **exchange).params
    assert np.linalg.norm(np.concatenate([np.ravel(each).astype(float) for each in found.values()])) <= 1.005001


def test_integers_that_fit_pass_a_clip_but_no_batch_counter():
    start = {"w": np.zeros(1), "bn.num_batches_tracked": np.zeros((), "i8"), "step": np.zeros((), "i8")}
    changed = {"w": np.ones(1), "bn.num_batches_tracked": np.array(500), "step": np.array(3)}
    found = clipped(start, changed, {"clip": 5}).params
    assert (found["bn.num_batches_tracked"], found["step"]) == (0, 3)


def test_a_clip_that_does_its_work_is_no_fault():
    start = {"w": np.zeros(1), "running_var": np.ones(1)}
    sites = {"a": site(lambda got: {"w": got.params["w"] + 100, "running_var": np.full(1, 4.0)})}
    result = run(job("FedAvg", 6, sites), start, sites, exchange=Exchange(params="Diff", filters=[{"clip": 1}]))
    assert (result.params["running_var"], list(result.warnings)) == (pytest.approx(4), [])


def test_a_clip_that_discards_a_table_of_integers_fails_the_job():
    start = {"w": np.zeros(1), "counts": np.zeros(2, "i8"), "step": np.zeros((), "i8")}
    assert not clipped(start, {"w": np.ones(1), "step": np.array(50)}, {"clip": 1}).warnings
    with pytest.raises(JobFailed, match=r"BuffersClipped: .*counts"):
        clipped(start, {"counts": np.full(2, 50)}, {"clip": 1})


def test_masks_fail_a_job_only_if_it_trains_a_table_of_integers():
    def count(step):
        sites = dict.fromkeys("abc", site(lambda got: {name: got.params[name] + step[name] for name in step}))
        start = {"w": np.zeros(1), "counts": np.zeros(2, "i8"), "step": np.zeros((), "i8")}
        return run(job("FedAvg", 2, sites), start, sites, privacy=Privacy(secure_aggregation="Masks"))

    assert not count({"w": 1, "step": 1}).warnings
    with pytest.raises(JobFailed, match=r"TensorsNotExchanged: .*integers: counts"):
        count({"w": 1, "counts": 1})


def test_fednova_does_not_stretch_an_update_beyond_the_clip():
    sites = {"a": site(lambda _: {"w": np.full(1, 10.0)}), "b": site(lambda _: {}, steps=100)}
    exchange = Exchange(params="Diff", filters=[{"clip": 1}])
    assert run(job("FedNova", 1, sites), {"w": np.zeros(1)}, sites, exchange=exchange).params["w"] == pytest.approx(0.5)


def shrinking(*names):
    return {"a": site(lambda got: {name: got.params[name] / 10 for name in names})}


def test_a_pattern_that_matches_nothing_is_reported():
    start, sites = {"w": np.zeros(1), "bn.running_var": np.ones(2)}, shrinking("bn.running_var")
    with pytest.raises(JobFailed, match=r"options.buffers\[0\] 'running_var' matches no exchanged tensor"):
        run(job("FedAvgM", 2, sites, buffers=["running_var"]), start, sites)
    with pytest.raises(JobFailed, match=r"exchange.buffers\[0\] 'ema' matches no exchanged tensor"):
        run(job("FedAvg", 1, sites), start, sites, exchange=Exchange(buffers=["ema"]))


@pytest.mark.parametrize("kind", ["FedAvgM", "Krum", "Gossip"])
def test_a_job_names_further_buffers(kind):
    sites = alike(kind, site(lambda got: {"spread": got.params["spread"] / 1000}))
    start, exchange = {"w": np.zeros(1), "spread": np.full(2, 300.7, "f4")}, Exchange(**ROUNDED[0], buffers=["spr*"])
    assert_allclose(run(job(kind, 2, sites), start, sites, exchange=exchange).params["spread"], 300.7e-6, rtol=1e-6)


def test_momentum_may_make_a_bias_in_a_list_negative_but_no_variance():
    sites = {"a": lambda got: FLModel(params=[got.params[0], got.params[1] / 1000])}
    assert not run(job("FedAvgM", 2, sites), [np.ones((8, 8)), np.ones(8)], sites).warnings
    with pytest.raises(JobFailed, match="NegativeVariance: tensor '1' was positive"):
        run(job("FedAvgM", 2, sites), [np.zeros(8), np.ones(8)], sites)


def test_a_negative_variance_fails_a_workflow_that_makes_it_and_a_site_that_sends_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "far.py").write_text(
        "from fedjob.workflows.aggregation import combine\n\n"
        "def aggregate(model, updates, options):\n"
        "    return combine(lambda w, new: w + 2 * (new - w), model, updates[0].parts['params'])\n"
    )
    start, custom = (
        {"w": np.zeros(1), "running_var": np.ones(1)},
        Custom(rounds=1, file="far.py"),
    )
    with pytest.raises(JobFailed, match=r"has made the variance 'running_var' -0.8"):
        run(custom, start, shrinking("running_var"))
    sites = {"a": site(lambda _: {"running_var": -np.ones(1)})}
    with pytest.raises(JobFailed, match="NegativeVariance: 'running_var'"):
        run(job("FedAvg", 1, sites), start, sites)


def test_the_logarithm_of_a_variance_may_be_negative():
    sites = {"a": site(lambda _: {"w": np.ones(1), "log_var": -np.ones(2)})}
    start = {"w": np.zeros(1), "log_var": -np.ones(2)}
    assert not run(job("FedAvg", 1, sites), start, sites, exchange=Exchange(buffers=["log_var"])).warnings


@pytest.mark.integration
@pytest.mark.parametrize("offers", [True, False])
def test_a_module_tells_its_buffers(offers):
    net = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2))
    net.register_buffer("spread", torch.ones(2))

    def train():
        fedjob.init(net.state_dict())
        while fedjob.is_running():
            fedjob.receive(into=net)
            net.spread /= 10
            net(torch.tensor([[0.0, 1.0], [2.0, 5.0]]))
            fedjob.send(FLModel(params=net.state_dict()))

    start, exchange = (None, Exchange()) if offers else (net.state_dict(), Exchange(buffers=["spread"]))
    result = run(workflow("FedAvgM", 2), start, {"a": Script(train)}, exchange=exchange)
    assert int(result.params["1.num_batches_tracked"]) == 2
    assert_allclose(result.params["spread"], 0.01, rtol=1e-6)
    assert not result.warnings
    assert b"fedjob_buffers" not in result.file


def run_with_unlisted_buffers(flow, *, shift=3.0, as_list=False, **exchange):
    """Run a script that sends copies of a weight, of the weight's anchor, and of a buffer that moves by `shift`."""

    def export(state):
        return [each.numpy().copy() for each in state.values()] if as_list else {n: state[n].clone() for n in state}

    start = {"weight": torch.ones(1, 1), "center": torch.full((2,), 0.1)}

    def train():
        net = torch.nn.Linear(1, 1, bias=False)
        net.register_buffer("center", torch.zeros(2, dtype=torch.bfloat16 if shift == 0 else torch.float32))
        while received := fedjob.receive():
            values = received.params if as_list else map(received.params.get, start)
            net.load_state_dict(dict(zip(start, map(torch.as_tensor, values), strict=True)))
            net.weight.data += 0.25
            net.center += shift
            net.register_buffer("anchor", net.weight.detach().clone(), persistent=False)
            fedjob.send(FLModel(params=export({name: each.float() for name, each in net.state_dict().items()})))

    return run(flow, export(start), {"a": Script(train)}, exchange=Exchange(**exchange))


@pytest.mark.parametrize(
    ("kind", "settings", "name"),
    [
        ("FedOpt", {}, "center"),
        ("NormClipping", {}, "center"),
        ("FedAvgM", {"as_list": True}, "1"),
        ("FedAvg", {"params": "Diff", "filters": [{"clip": 1}]}, "center"),
    ],
)
def test_an_unlisted_buffer_fails_a_job_that_distorts_it(kind, settings, name):
    with pytest.raises(JobFailed, match=rf"UnknownBuffers: .*for weights: {name}\. "):
        run_with_unlisted_buffers(workflow(kind, 2), **settings)


@pytest.mark.parametrize(
    ("kind", "options", "settings"),
    [
        ("FedAvg", {}, {"dtype": "BF16"}),
        ("FedAvg", {}, {"params": "Diff", "filters": [{"clip": 10}]}),
        ("FedAvgM", {"momentum": 0}, {}),
        ("FedAvgM", {}, {"shift": 0}),
        ("FedAvgM", {}, {"as_list": True, "buffers": ["1"]}),
        ("FedAvgM", {"buffers": ["center"]}, {}),
        ("CenteredClipping", {"radius": 10}, {}),
    ],
    ids=str,
)
def test_a_buffer_that_is_constant_listed_or_only_averaged_is_no_defect(kind, options, settings):
    result = run_with_unlisted_buffers(workflow(kind, 2, **options), **settings)
    assert (result.rounds, list(result.warnings)) == (2, [])
