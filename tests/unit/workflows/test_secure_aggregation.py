"""Secure aggregation with the real client and server: its results, its faults, and servers that cheat."""

import math
import random
import shutil
from dataclasses import replace

import ml_dtypes
import numpy as np
import pytest

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Exchange, FedAvg, FedAvgM, FedOpt, FedProx, Filter, Privacy
from fedjob.client.peers.identity import OwnKey
from fedjob.client.peers.site_peers import SitePeers
from fedjob.errors import JobFailed
from fedjob.local.simulation.network import Network
from fedjob.local.simulation.site import Site
from fedjob.privacy.secure_aggregation import fixed_point
from fedjob.privacy.secure_aggregation.double_masking import Participant
from fedjob.privacy.secure_aggregation.roster import read, to_json
from fedjob.privacy.secure_aggregation.server.summing import _Sum
from fedjob.privacy.secure_aggregation.site import masking
from fedjob.privacy.secure_aggregation.site.frozen_updates import FrozenUpdates
from fedjob.privacy.secure_aggregation.site.masking import Masker
from fedjob.privacy.secure_aggregation.tasks import OPEN
from fedjob.server.rounds.dispatcher import Dispatcher
from fedjob.tensors.tree import from_encoder, to_encoder
from fedjob.testing import Crash, Faults
from fedjob.transport.wire.status import Gone
from fedjob.trust.security import cards
from fedjob.workflows.encodings import bytes_in, opaque
from fedjob.workflows.peers import Message
from harness.masking import MASKS, MODEL, Observer, assert_plain_mean, clients, update
from harness.sampling import rotate_steps

FIVE = FedAvg(rounds=2, quorum=3)
pytestmark = pytest.mark.integration


@pytest.fixture
def observer(monkeypatch):
    return Observer().watch(monkeypatch)


def run(workflow=FIVE, sites="abcde", **more):
    return testing.run(workflow, MODEL, clients(sites), **{"privacy": MASKS, **more})


def both(model, change, workflow=FedAvg(rounds=1), sites="abc", weight=ord, exchange=Exchange(params="Diff")):
    """Return the results with masks and without. change: takes a site and the params; returns the trained ones."""

    def client(site):
        def train(got):
            if workflow.type == "FedProx":
                got.correction.apply(got.params, {name: np.zeros_like(each) for name, each in got.params.items()}, 0.1)
            return FLModel(
                params=change(site, got.params), meta={"num_examples": weight(site)}, metrics={"l": ord(site)}
            )

        return train

    scripts = {site: client(site) for site in sites}
    return [testing.run(workflow, model, scripts, exchange=exchange, privacy=each) for each in (MASKS, Privacy())]


def error(found, expected):
    return np.linalg.norm(found.astype(float) - expected) / np.linalg.norm(expected.astype(float))


def noisy(site, params):
    draw = np.random.default_rng(ord(site))
    return {name: (each + draw.standard_normal(each.shape) * 1e-3).astype(each.dtype) for name, each in params.items()}


# -------------------------------------------------------------------------------------------------------- results


@pytest.mark.quick
def test_the_model_is_the_plain_mean_and_no_update_leaves_a_site(observer):
    result = run()
    assert_plain_mean(result)
    observer.assert_safe()
    assert [record.contributors for record in result.history] == [tuple("abcde")] * 2
    assert not any(update(site, n)[:2].tobytes() in observer.sent for site in "abcde" for n in range(2))
    assert run().file == result.file  # other keys, other masks


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("workflow", "exchange"),
    [
        (FedAvg(rounds=2, options={"weighting": "Uniform", "evaluate": True}), Exchange(params="Diff")),
        (FedAvg(rounds=3, clients_per_round=3, seed=7), Exchange(params="Diff")),
        (FedAvg(rounds=1), Exchange(params="Diff", filters=(Filter(clip=0.01),))),
        (FedAvg(rounds=1), Exchange(params="Diff", dtype="BF16", include=("w",))),
        (FedAvgM(rounds=2), Exchange(params="Diff")),
        (FedOpt(rounds=1), Exchange(params="Diff")),
        (FedProx(rounds=1, options={"mu": 0.0}), Exchange(params="Diff")),
    ],
)
@pytest.mark.usefixtures("_changing_participants")
def test_masks_change_no_result_of_other_settings(workflow, exchange):
    model = {
        "w": np.zeros((300, 1001), np.float32),
        "b": np.zeros((), np.float32),
        "none": np.zeros((0, 2), np.float32),
    }
    masked, plain = both(model, noisy, workflow, "abcd", exchange=exchange)
    dither = 2**-9 if exchange.dtype == "BF16" else 1e-7  # half a unit in the last place of the update
    assert error(masked.params["w"], plain.params["w"]) <= dither
    assert [(r.contributors, r.metrics, r.details) for r in masked.history] == [
        (r.contributors, r.metrics, r.details) for r in plain.history
    ]


@pytest.mark.quick
def test_tensors_of_a_millionth_and_of_a_million_are_summed_correctly():
    """flwrlabs/flower #4982: values above 8 were clipped."""
    sizes = {"small": 1e-6, "large": 1e6, "wide": 1e200}
    model = {"small": np.zeros(50, np.float32), "large": np.zeros(50, np.float32), "wide": np.zeros(50)}

    def change(site, params):
        return {name: (each * 1e3 * sizes[name]).astype(each.dtype) for name, each in noisy(site, params).items()}

    masked, plain = both(model, change)
    assert error(masked.params["small"], plain.params["small"]) <= 1e-7
    assert error(masked.params["large"], plain.params["large"]) <= 1e-7
    assert masked.params["wide"] == pytest.approx(plain.params["wide"], rel=1e-12)


def test_the_names_of_a_tied_tensor_stay_equal_under_dither():
    def change(site, params):
        return dict.fromkeys("ab", noisy(site, params)["a"])

    masked, _ = both(dict.fromkeys("ab", np.ones(4096, np.float32)), change)
    assert masked.params["a"].tobytes() == masked.params["b"].tobytes()


def test_32_sites_have_a_billion_examples_each():
    """fedbiomed/fedbiomed #1210: weights overflowed 32 bits."""
    sites = [chr(0x100 + at) for at in range(32)]
    masked, plain = both({"w": np.zeros(2000, np.float32)}, noisy, sites=sites, weight=lambda s: 10**9 + ord(s))
    assert masked.history[0].contributors == tuple(sites)
    assert error(masked.params["w"], plain.params["w"]) <= 1e-7


def test_buffers_keep_each_channel_and_integers_and_constants_stay():
    variance = np.array([1e10, 0.25, 1e-3, 0.0], np.float32)
    model = {
        "bn.running_var": np.ones(4, np.float32), "bn.num_batches_tracked": np.array(5),
        "mask": np.array([-np.inf, -0.0, np.nan], np.float32), "bn.weight": np.ones(4, np.float32),
    }  # fmt: skip

    def change(site, params):
        trained = {"bn.weight": params["bn.weight"] / 2, "bn.num_batches_tracked": params["bn.num_batches_tracked"] + 1}
        return params | trained | {"bn.running_var": variance * np.float32(ord(site) / 100)}

    masked, plain = both(model, change)
    assert masked.params["bn.running_var"] == pytest.approx(plain.params["bn.running_var"], rel=1e-5, abs=1e-8)
    assert (masked.params["bn.running_var"] >= 0).all()
    assert masked.params["bn.num_batches_tracked"] == 5
    assert masked.params["mask"].tobytes() == model["mask"].tobytes()
    assert not masked.warnings


def test_a_negative_variance_fails_the_job_as_it_does_without_masks():
    def train(model):
        return FLModel(params={"bn.running_var": -model.params["bn.running_var"]})

    with pytest.raises(JobFailed, match="NegativeVariance"):
        testing.run(FedAvg(rounds=1), {"bn.running_var": np.ones(2)}, dict.fromkeys("abc", train), privacy=MASKS)


def test_16_bits_with_equal_weights_need_no_dither():
    masked, plain = both({"w": np.zeros(8, ml_dtypes.bfloat16)}, noisy, weight=lambda _: 5)
    assert masked.file == plain.file
    assert not masked.warnings


def test_16_bits_with_unequal_weights_keep_the_weighted_mean():
    masked, plain = both({"w": np.zeros(800, ml_dtypes.bfloat16)}, noisy, weight=ord)
    error = masked.params["w"].astype(float) - plain.params["w"].astype(float)
    assert 0 < error.std() < 2**-7 * plain.params["w"].astype(float).std()
    assert not masked.warnings


@pytest.mark.parametrize(
    ("trained", "stored"), [(ml_dtypes.bfloat16,) * 2, (np.float16,) * 2, (ml_dtypes.bfloat16, np.float32)]
)
def test_a_sum_of_sparse_16_bit_steps_does_not_tell_their_sites(monkeypatch, trained, stored):
    count, examples = 20_000, {"a": 5000, "b": 700, "c": 90}
    random = np.random.default_rng(0)
    binades = 2.0 ** random.integers(-4, 0, count)
    places = binades * float(ml_dtypes.finfo(trained).eps)
    old = (binades * random.uniform(1.1, 1.9, count)).astype(trained).astype(stored)
    steps = {site: (random.random(count) < 0.1) | (np.arange(count) < 5000) for site in examples}
    sums, mean = [], _Sum._mean

    def observed(self, roster, total):
        sums.append(fixed_point.dequantized(total, roster.scales)("w", 0, count))
        return mean(self, roster, total)

    monkeypatch.setattr(_Sum, "_mean", observed)
    both({"w": old}, lambda site, _: {"w": (old + steps[site] * places).astype(stored)}, weight=examples.get)
    counted = sums[0] / places * sum(examples.values()) / examples["a"]
    assert np.abs(counted - counted.round()).max() < 1e-4, "every step has the size of the largest site's"
    assert not counted[sum(steps.values()) == 0].any()
    assert counted[:5000].max() == pytest.approx(3), "the scale holds the steps of all sites"
    alone = steps["b"] & ~steps["a"] & ~steps["c"]
    assert counted[alone].mean() == pytest.approx(700 / 5000, abs=0.03)


def test_a_site_that_does_not_dither_16_bits_fails_the_job_before_the_sum_is_opened(monkeypatch):
    monkeypatch.setattr(masking, "DITHERS", "unknown")  # as in fedjob 0.5
    monkeypatch.setattr(masking.Masker, "_open", None)
    with pytest.raises(JobFailed, match="does not dither 16-bit updates") as failure:
        both({"w": np.zeros(8, ml_dtypes.bfloat16)}, noisy, weight=ord)
    assert failure.value.reason == "CoarseUpdates"


@pytest.mark.parametrize(
    ("sent", "why"),
    [
        (FLModel(params={"w": np.full(64, np.nan, np.float32)}), "NotFinite: params: 'w' has new NaN"),
        (FLModel(metrics={"loss": 1.0}), "NoParams"),
        (FLModel(params=MODEL, optimizer_params={"m": update("d", 0)}), "would bypass secure aggregation"),
    ],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_makes_the_checks_that_the_server_cannot(observer, sent, why):
    result = testing.run(FedAvg(rounds=1), MODEL, clients("abc") | {"d": lambda _: sent}, privacy=MASKS)
    assert_plain_mean(result)
    assert why in result.history[0].missing[0].message
    assert update("d", 0)[:2].tobytes() not in observer.sent


def test_a_mean_beyond_the_dtype_fails_the_job():
    model = {"w": np.full(2, 3e38, np.float32)}
    with pytest.raises(JobFailed, match="the mean takes 'w' beyond the range"):
        testing.run(
            FedAvg(rounds=1), model, dict.fromkeys("abc", lambda _: FLModel(params=model, params_type="DIFF")),
            privacy=MASKS,
        )  # fmt: skip


@pytest.mark.security
def test_the_gate_lets_no_unmasked_update_out(observer, monkeypatch):
    monkeypatch.setattr(Masker, "submit", lambda self, announce, parts: self._line.submit(announce, parts))
    with pytest.raises(JobFailed, match="Train has no such part"):
        run()
    assert not observer.sent


# --------------------------------------------------------------------------------------------------------- faults


def steps(count, most):
    return rotate_steps(range(count)) if most is None else random.Random(0).sample(range(count), most)


SWEEPS = [8, pytest.param(None, marks=pytest.mark.nightly)]


@pytest.mark.parametrize("most", SWEEPS)
def test_a_kill_of_the_server_at_any_step_changes_nothing(observer, most):
    calm = run(FedAvg(rounds=2), "abc")
    for step in steps(calm.calls, most):
        observer.forget()
        result = run(FedAvg(rounds=2), "abc", faults=Faults(seed=step, kill_before=frozenset({step})))
        observer.assert_safe()
        assert (result.file, result.trained) == (calm.file, calm.trained), step


@pytest.mark.sample(2)
@pytest.mark.parametrize("most", SWEEPS)
@pytest.mark.parametrize(
    "crash",
    [Crash("b"), Crash("b", keeps_files=False), Crash("b", away_seconds=math.inf), Crash("b", away_seconds=301)],
    ids=["process", "pod", "dropout", "late"],
)
@pytest.mark.usefixtures("_changing_participants")
def test_a_site_that_ends_at_any_step_opens_one_roster_and_reuses_no_mask(observer, crash, most):
    for step in steps(run(FIVE, "abcd").calls, most):
        observer.forget()
        kills = frozenset({step + step % 17} if step % 2 else ())
        result = run(FIVE, "abcd", faults=Faults(seed=step, crashes={step: crash}, kill_before=kills))
        observer.assert_safe()
        assert_plain_mean(result)
        assert all(len(record.contributors) >= (4 if crash.away_seconds < 300 else 3) for record in result.history)


def at_task(monkeypatch, kind, action):
    """Call `action` with the simulation's network when the server is about to send the first task of a kind."""
    ask, start, networks, done = _Sum._ask, Network.__init__, [], []

    def asked(self, to, task, *more):
        if task.kind == kind and not done:
            done.append(action(networks[0]))
        return ask(self, to, task, *more)

    monkeypatch.setattr(Network, "__init__", lambda self, faults: (networks.append(self), start(self, faults))[1])
    monkeypatch.setattr(_Sum, "_ask", asked)


def crashing(*crashes):
    return lambda network: [network.sites[crash.site].crash(crash) for crash in crashes]


@pytest.mark.quick
@pytest.mark.usefixtures("_majority_quorum")
def test_after_a_dropout_the_others_mask_again_without_training(observer, monkeypatch):
    at_task(monkeypatch, "Mask", crashing(Crash("b", away_seconds=math.inf)))
    result = run(FedAvg(rounds=1))
    observer.assert_safe()
    assert_plain_mean(result)
    assert [(each.site, each.reason) for each in result.history[0].missing] == [("b", "PeerLost")]
    assert len(observer.uploads) == 8
    assert set(result.trained.values()) == {1}


def test_a_site_that_has_lost_its_update_trains_again(observer, monkeypatch):
    at_task(monkeypatch, "Mask", crashing(Crash("b", keeps_files=False)))
    result = run(FedAvg(rounds=1), "abc", required=["b"])
    observer.assert_safe()
    assert_plain_mean(result)
    assert result.trained == {("a", 0): 1, ("b", 0): 2, ("c", 0): 1}
    assert (result.history[0].contributors, result.history[0].missing) == (tuple("abc"), ())


@pytest.mark.parametrize("file", ["masking/update-*.safetensors", "base-*"])
def test_a_damaged_update_is_not_masked(monkeypatch, file):
    def damage(network):
        (path,) = network.sites["b"].config.work.glob(file)
        path.write_bytes(path.read_bytes()[:-4] + b"1234")
        network.sites["b"].crash(Crash("b"))

    at_task(monkeypatch, "Mask", damage)
    result = run(FedAvg(rounds=1), "abc")
    assert_plain_mean(result)
    assert result.trained["b", 0] == 2


@pytest.mark.parametrize(("sites", "required"), [("abcd", ()), ("abc", ()), ("abcd", ("b",))])
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_that_always_loses_its_update_is_left_out(monkeypatch, sites, required):
    find = FrozenUpdates.find
    monkeypatch.setattr(FrozenUpdates, "find", lambda s, *a: None if "site-b" in str(s._folder) else find(s, *a))
    if len(sites) == 3 or required:
        with pytest.raises(JobFailed, match=r"masked updates needed.*b: UpdateLost: no masked update in 3 tries"):
            run(FedAvg(rounds=1), sites, required=required)
        return
    result = run(FedAvg(rounds=1), sites)
    assert_plain_mean(result)
    assert [(each.site, each.reason) for each in result.history[0].missing] == [("b", "UpdateLost")]


def test_a_site_that_is_absent_in_open_counts_and_a_new_pod_can_answer(observer, monkeypatch):
    gone = [Crash(site, away_seconds=math.inf) for site in "ab"]
    at_task(monkeypatch, "Open", crashing(*gone, Crash("c", keeps_files=False)))
    result = run(FedAvg(rounds=1, quorum=3), required=["a"])
    assert_plain_mean(result)
    assert result.history[0].contributors == tuple("abcde")
    assert list(observer.opened[0].values()) == [set("cde")]


def test_with_too_few_answers_in_open_there_is_no_other_roster(observer, monkeypatch):
    at_task(monkeypatch, "Open", crashing(*(Crash(site, away_seconds=math.inf) for site in "ab")))
    with pytest.raises(JobFailed, match="4 of 5 results needed, got 3"):
        run(FedAvg(rounds=1))
    assert len(observer.uploads) == 5


@pytest.mark.parametrize("method", ["_mask", "_open"])
def test_answers_for_another_roster_are_requested_again(monkeypatch, method):
    real, calls = getattr(Masker, method), []

    def stale(self, task):
        calls.append(made := real(self, task))
        other = replace(made, parts={**made.parts, "shares": opaque(b"{}")}, meta={"roster": "before a power cut"})
        return other if len(calls) == 1 else made

    monkeypatch.setattr(Masker, method, stale)
    result = run(FedAvg(rounds=1), "abc")
    assert_plain_mean(result)
    assert (len(calls), set(result.trained.values())) == (6 if method == "_mask" else 4, {1})


@pytest.mark.parametrize("kind", ["Mask", "Open"])
def test_a_task_whose_parts_are_gone_is_sent_again(monkeypatch, kind):
    asked, gone = SitePeers._asked, []

    def once_gone(self, task):
        if task.key.kind == kind and not gone:
            gone.append(task)
            raise Gone("after a power cut")
        return asked(self, task)

    monkeypatch.setattr(SitePeers, "_asked", once_gone)
    result = run(FedAvg(rounds=1), "abc")
    assert_plain_mean(result)
    assert (len(gone), set(result.trained.values())) == (1, {1})


def test_a_round_that_closes_at_its_quorum_replaces_a_dropout(observer, monkeypatch):
    at_task(monkeypatch, "Mask", crashing(Crash("b", away_seconds=math.inf)))
    result = run(FedAvg(rounds=1, quorum=4, close="Quorum"), faults=Faults(slow={"e": 50}))
    observer.assert_safe()
    assert_plain_mean(result)
    assert result.history[0].contributors == tuple("acde")


@pytest.mark.parametrize("before", [MASKS, Privacy()])
def test_masks_that_are_switched_on_or_off_in_a_round_make_the_sites_train_again(monkeypatch, before):
    serve, after = testing._serve, Privacy() if before.masks else MASKS

    def served(config, network, rounds):
        if network.steps:
            spec = config.job.spec.model_copy(update={"privacy": after})
            config = config.model_copy(update={"job": config.job.model_copy(update={"spec": spec})})
            for name, site in network.sites.items():
                site.config = testing._site_config(config, name)
                site.key = OwnKey(key := name.encode() * 32, cards.unsigned(name, "test", key))
                site.crash(Crash(name))
        return serve(config, network, rounds)

    def killed(self, effect):
        carry_out(self, effect)
        if effect.__class__.__name__ == "Journal" and effect.event == "closed" and not kills:
            kills.append(self._monitor.interrupt())
            raise testing.Killed

    carry_out, kills = Dispatcher._carry_out, []
    monkeypatch.setattr(Dispatcher, "_carry_out", killed)
    monkeypatch.setattr(testing, "_serve", served)
    result = run(FedAvg(rounds=1), "abc", privacy=before, exchange=Exchange(params="Diff"))
    assert_plain_mean(result)
    assert set(result.trained.values()) == {2}


# ------------------------------------------------------------------------------------------- sites that go wrong


@pytest.mark.parametrize("method", ["opened_shares", "masked"])
def test_wrong_masks_or_shares_fail_the_job_and_not_the_model(monkeypatch, method):
    real = getattr(Participant, method)

    def wrong(self, given):
        if self.site != "b":
            return real(self, given)
        return given if method == "masked" else real(self, given) | {"a": bytes(32)}

    monkeypatch.setattr(Participant, method, wrong)
    with pytest.raises(JobFailed, match="SumNotOpened: round 1: the masks do not cancel"):
        run()


@pytest.mark.security
@pytest.mark.parametrize(
    ("part", "wrong", "why"),
    [
        ("frozen", lambda data: data.replace(b'"exponents": [', b'"exponents": [1, '), "does not describe an update"),
        ("frozen", lambda data: data.replace(b'"model": "', b'"model": "' + b"0" * 64 + b'", "x": "'), "does not describe"),
        ("frozen", lambda data: data.replace(b'"exponents": [', b'"exponents": [9999'), "exponents.0"),
        ("frozen", lambda data: data + b" " * 20_000, "TooLarge"),
        ("shares", lambda data: data.replace(b'"a"', b'"z"'), "one share for each member"),
        ("masked", lambda _: b"few", "first missing"),
    ],
)  # fmt: skip
@pytest.mark.usefixtures("_majority_quorum")
def test_a_malformed_part_costs_only_its_site(monkeypatch, part, wrong, why):
    submit = Site.submit

    def altered(site, announce, parts):
        parts = list(parts)
        for at, each in enumerate(announce.parts):
            if each.name == part and site.config.site == "d":
                parts[at] = to_encoder(opaque(wrong(b"" if part == "masked" else bytes_in(from_encoder(parts[at])))))
                each.size = parts[at].layout.size
        return submit(site, announce, parts)

    monkeypatch.setattr(Site, "submit", altered)
    result = run(FedAvg(rounds=1), "abcd")
    assert_plain_mean(result)
    assert why in f"{result.history[0].missing[0].reason}: {result.history[0].missing[0].message}"


# ----------------------------------------------------------------------------------------------- servers that cheat


def with_roster(monkeypatch, change):
    make = _Sum._mask_task

    def made(self):
        roster, task = make(self)
        return roster, replace(task, parts={**task.parts, "roster": opaque(to_json(change(roster)))})

    monkeypatch.setattr(_Sum, "_mask_task", made)


def with_member(roster, **change):
    return replace(roster, members=(replace(roster.members[0], **change), *roster.members[1:]))


@pytest.mark.security
@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda r: replace(r, job="other"), "another job"),
        (lambda r: replace(r, threshold=1), "another sample or threshold"),
        (lambda r: replace(r, sample=r.sample[:4], members=r.members[:4]), "another sample or threshold"),
        (lambda r: replace(r, members=r.members[:3]), "it has 3 members, expected at least 4"),
        (lambda r: replace(r, model="0" * 64), "another model"),
        (lambda r: replace(r, members=tuple(replace(m, weight=m.weight * 2) for m in r.members)), "another weight"),
        (lambda r: replace(r, scales=(r.scales[0]._replace(exponent=-30),)), "does not fit"),
        (lambda r: with_member(r, key=cards.unsigned("a", "test", bytes(32)).key), "gives a another key"),
    ],
)
def test_no_site_masks_for_a_roster_that_it_would_not_derive(observer, monkeypatch, change, why):
    with_roster(monkeypatch, change)
    with pytest.raises(JobFailed, match=why):
        run(FedAvg(rounds=1), privacy=Privacy(secure_aggregation="Masks", colluding_sites=2))
    assert not observer.uploads


@pytest.mark.security
@pytest.mark.usefixtures("_majority_quorum")
def test_no_site_masks_for_fewer_than_its_policy_demands(observer, monkeypatch):
    made = testing._site_config
    monkeypatch.setattr(testing, "_site_config", lambda *a: made(*a).model_copy(update={"min_sites": 5}))
    with pytest.raises(JobFailed, match="it has 4 members, expected at least 5"):
        run(FedAvg(rounds=1), faults=Faults(silent={"e": frozenset({0})}))
    assert not observer.uploads


class Done(Exception):  # noqa: N818
    """The cheating server has tried all it can."""


def open_at(self, roster, uploads, sites):
    sealed = {site: read(dict[str, str], bytes_in(upload.parts["shares"])) for site, upload in uploads.items()}
    parts = {"roster": opaque(to_json(roster)), "sealed": opaque(to_json(sealed))}
    return self._ask(list(sites), Message(OPEN.name, roster.round, parts), 0)


@pytest.mark.security
@pytest.mark.parametrize(("colluding", "threshold", "second"), [(0, 3, 3), (1, 4, 2)])
def test_a_colluder_gets_the_server_two_sums_only_if_2t_is_at_most_n_plus_c(monkeypatch, colluding, threshold, second):
    """Site d answers for both rosters. The difference of their sums would be the update of e."""

    def two_sums(self):
        self._updates = self._ask(self._sample, self._task, 5)
        everyone = self._uploads()
        del self._updates["e"]
        without_e = self._uploads()
        assert everyone[0].threshold == threshold
        raise Done(len(open_at(self, *everyone, "deab"[:threshold])), len(open_at(self, *without_e, "abcd")))

    commit = FrozenUpdates.commit_to
    monkeypatch.setattr(FrozenUpdates, "commit_to", lambda s, roster: "site-d" in str(s._folder) or commit(s, roster))
    monkeypatch.setattr(_Sum, "all", two_sums)
    with pytest.raises(Done) as answers:
        run(FedAvg(rounds=1), privacy=Privacy(secure_aggregation="Masks", colluding_sites=colluding))
    assert answers.value.args == (threshold, second)


@pytest.mark.security
def test_no_site_opens_a_roster_for_which_a_member_has_not_uploaded(monkeypatch):
    def incomplete(self):
        self._updates = self._ask(self._sample, self._task, 5)
        roster, task = self._mask_task()
        raise Done(open_at(self, roster, self._ask(list("abcd"), task, 4), "abcde"))

    monkeypatch.setattr(_Sum, "all", incomplete)
    with pytest.raises(Done) as answers:
        run()
    assert answers.value.args == ({},)


@pytest.mark.security
@pytest.mark.parametrize("number", [0, 1])
def test_a_server_that_is_restored_from_a_backup_gets_no_second_sum(observer, monkeypatch, tmp_path, number):
    serve, opened, backups = testing._serve, _Sum._opened, []

    def served(config, network, rounds):
        if backups:
            for folder in (config.state / "checkpoint", *config.state.glob("round-*")):
                shutil.rmtree(folder)
            for site in network.sites.values():
                site.crash(Crash(site.config.site))
        return serve(config, network, rounds)

    def open_and_die(self, roster, uploads):
        total = opened(self, roster, uploads)
        if roster.round == number and not backups:
            backups.append(roster)
            raise testing.Killed
        return total

    monkeypatch.setattr(testing, "_serve", served)
    monkeypatch.setattr(_Sum, "_opened", open_and_die)
    with pytest.raises(JobFailed, match=r"AlreadyOpened.*only with the same sites"):
        run(sites="abc")
    observer.assert_safe()


@pytest.mark.security
def test_a_site_whose_record_is_damaged_opens_nothing(observer, monkeypatch):
    at_task(monkeypatch, "Open", lambda n: (n.sites["b"].config.work / "masking/opened.json").write_text("{"))
    run(FedAvg(rounds=1, quorum=3))
    assert list(observer.opened[0].values()) == [set("acde")]


@pytest.mark.security
@pytest.mark.parametrize("dithers", [True, False])
def test_a_weighted_sum_of_two_honest_sites_does_not_give_their_updates(monkeypatch, dithers):
    """Site c colludes. The others' changes are small multiples k of the last place: try all k of a, and solve for b."""
    weights, place, sums = {"a": 50021, "b": 31337, "c": 42000}, 2.0**-23, []
    steps = {site: np.random.default_rng(ord(site)).integers(-200, 200, 300) * (site != "c") for site in weights}
    mean = _Sum._mean

    def seen(self, roster, total):
        sums.append(fixed_point.dequantized(total, roster.scales)("w", 0, 300))
        return mean(self, roster, total)

    monkeypatch.setattr(_Sum, "_mean", seen)
    if not dithers:
        monkeypatch.setattr(Masker, "_dithered", lambda _self, _roster, _frozen, update, _stride: update)
    model = {"w": np.full(300, 1.3, np.float32)}
    masked, plain = both(
        model, lambda s, p: {"w": p["w"] + np.float32(place) * steps[s].astype("f4")}, weight=weights.get
    )
    tried = np.arange(-200, 200)[:, None]
    of_b = (sums[0] / place * sum(weights.values()) - tried * weights["a"]) / weights["b"]
    misfit = np.abs(of_b - np.rint(of_b)) + (np.abs(of_b) > 201)
    recovered = np.mean(tried[misfit.argmin(0), 0] == steps["a"])
    assert recovered < 0.05 if dithers else recovered > 0.95
    assert error(masked.params["w"], plain.params["w"]) <= 1e-7


@pytest.mark.security
def test_a_restarted_script_does_not_offer_what_it_has_trained(observer, monkeypatch):
    def script():
        fedjob.init({"w": update("a", 0)})
        while fedjob.receive() is not None:
            fedjob.send(FLModel(params=MODEL))

    def ask_for_offers(self):
        self._ask(self._sample, self._task, 3)
        crashing(Crash("a"))(self._peers._network)
        raise Done(self._ask("a", Message("Offer", 0), 0))

    monkeypatch.setattr(_Sum, "all", ask_for_offers)
    with pytest.raises(Done) as answers:
        testing.run(FedAvg(rounds=1), MODEL, dict.fromkeys("abc", testing.Script(script)), privacy=MASKS)
    assert answers.value.args == ({},)
    assert update("a", 0).tobytes() not in observer.sent
