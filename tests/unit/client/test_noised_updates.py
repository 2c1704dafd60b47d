"""Differential privacy at a site, seen from the wire of a simulated job."""

from __future__ import annotations

import json
import shutil

import numpy as np
import pytest

import fedjob
from fedjob import FLModel, JobFailed, testing
from fedjob.api import Exchange, FedAvg
from fedjob.api.v1alpha1.workflow_lists import NOISED
from fedjob.client.outbound import kept_state, withheld
from fedjob.errors import LocalProtocolError, StateError
from fedjob.local.simulation.site import Site
from fedjob.model.header import Header
from fedjob.model.task_kinds import DESCRIBE
from fedjob.privacy.differential_privacy.settings import noise_of
from fedjob.privacy.differential_privacy.spending import Spending
from fedjob.testing import Crash, Faults, Script
from fedjob.transport.wire import wire_pb2
from fedjob.transport.wire.status import Gone
from harness import quadratics
from harness.noised import echo, privacy, record_path, spending, tapped
from harness.quadratics import workflow

pytestmark = [pytest.mark.security, pytest.mark.usefixtures("_idle_sites")]
SECRET = "Mrn4711"
START = {"w": np.zeros(8, "f4")}
LARGE = {"w": np.zeros((250, 200), "f4")}  # its standard deviation is known to 0.3 %
INT8 = Exchange(params="Int8Diff")


def run(script, rounds=1, start=START, others=(), **settings):
    """Run FedAvg with a script at site a; return the result and the wire."""
    sites = {"a": script, **dict.fromkeys(others, echo)}
    with tapped(a=settings.pop("config", {})) as wire:
        return testing.run(FedAvg(rounds=rounds), start, sites, **{"privacy": privacy(), **settings}), wire


def config():
    return fedjob.client.joined().config


def ask_again(number, digest=None):
    """Let the server repeat the script's current task once it is answered, perhaps with another model."""
    client = fedjob.client.joined()
    task = wire_pb2.Task()
    task.CopyFrom(client._session.task)
    task.key.ask = number
    if digest:
        task.parts[0].digest = digest
    return lambda: client._session.rank._prepare_task(task) is not None


# ---------------------------------------------------------------------------------------------------- the unit Site


def test_weights_and_buffers_are_clipped_to_one_norm():
    start = {"w": np.zeros(4), "bn.running_mean": np.zeros(4, "f4")}
    quiet = noise_of(privacy(clip=2.5), 1, None).model_copy(update={"multiplier": 1e-6, "epsilon": 1e30})

    def moved(by):
        step = {"w": np.full(4, 3 * by), "bn.running_mean": np.full(4, 4 * by, "f4")}  # of norm 10 times `by`
        sent = run(lambda _: FLModel(params=step), start=start, config={"noise": quiet})[0].params
        return [sent["w"][0], sent["bn.running_mean"][0]]

    assert moved(100.0) == pytest.approx([0.75, 1.0], abs=1e-4)
    assert moved(0.1) == pytest.approx([0.3, 0.4], abs=1e-4)


@pytest.mark.parametrize("value", [np.nan, np.inf, 1e300])
def test_an_update_that_has_diverged_looks_like_any_other(value):
    start = {"w": np.zeros(50_000)}
    result, wire = run(lambda got: FLModel(params={"w": np.append(got.params["w"][1:] + 1e6, value)}), start=start)
    assert result.history[0].contributors == ("a",)
    assert result.params["w"].std() == pytest.approx(wire.sigma("a"), rel=0.02)


def test_two_runs_of_a_seeded_script_have_uncorrelated_noise():
    def seeded(got):
        np.random.seed(0)
        return echo(got)

    one, other = (run(seeded, start=LARGE)[0].params["w"].ravel() for _ in range(2))
    assert abs(np.corrcoef(one, other)[0, 1]) < 0.03


def test_the_form_of_an_update_is_the_same_for_any_data():
    start = {"w": np.zeros(2, "f4"), "bn.running_var": np.ones(2, "f4"), "own": np.zeros(1, "f4")}

    def with_data(got):
        params = {"own": np.zeros(777, "f4"), "bn.running_var": np.full(2, 3, "f4"), "w": got.params["w"], "x": SECRET}
        return FLModel(params=params, metrics={SECRET: 1}, meta={"num_examples": 912, "note": SECRET})

    exchange = Exchange(include=["!own"], dtype="BF16")
    one, other = (run(each, start=start, exchange=exchange, examples={"a": 900})[1] for each in (echo, with_data))
    assert one.texts == other.texts
    assert one.releases[0].data[:-12] == other.releases[0].data[:-12]
    assert json.loads(one.releases[0].header)["num_examples"] == 900


def test_a_nested_model_keeps_its_structure_and_the_script_may_send_a_difference():
    start = [np.zeros(2, "f4"), {"b": np.zeros(3, "f2"), "name": "net"}]
    result, _ = run(lambda got: FLModel("DIFF", [got.params[0] * 0, {"b": got.params[1]["b"] * 0}]), 2, start)
    assert (result.params[0].any(), result.params[1]["b"].dtype, result.params[1]["name"]) == (True, "f2", "net")


def test_noise_leaves_a_variance_positive():
    result, _ = run(echo, 2, {"bn.running_var": np.ones(500, "f4")}, exchange=Exchange(dtype="BF16"))
    assert result.params["bn.running_var"].min() > 0


def test_filters_and_int8_read_only_the_noised_update():
    result, _ = run(echo, start=LARGE, exchange=Exchange(params="Int8Diff", filters=[{"clip": 3}]))
    assert 2.9 < np.linalg.norm(result.params["w"]) <= 3
    result, wire = run(echo, 3, LARGE, exchange=INT8)
    assert result.params["w"].std() == pytest.approx(wire.sigma("a") * 3**0.5, rel=0.02)
    assert len(wire.releases[0].data) < LARGE["w"].nbytes / 3


# CustomAggregator needs a workflow file; test_custom_imports.py runs it with noise.
@pytest.mark.integration
@pytest.mark.parametrize("name", [name for name in NOISED if name != "CustomAggregator"])
def test_each_allowed_workflow_runs_and_sends_only_noise(name):
    received = []

    def train(got):
        received.append(got.params)
        for correction in (got.correction, got.personal):
            correction.steps = 4711
        return FLModel(params={"w": got.params["w"] + 1e6}, meta={"num_examples": 4711})

    with tapped() as wire:
        result = testing.run(workflow(name, 2), START, dict.fromkeys("abcde", train), privacy=privacy())
    assert (result.rounds, [record.missing for record in result.history]) == (2, [(), ()])
    model = received[-1] if name == "Alone" else result.params  # each site gets back what it has sent
    assert 0 < np.abs(model["w"]).max() < 1000
    assert not any(b": 4711" in text for text in wire.texts)


def test_feddyn_with_little_noise_gives_the_model_of_feddyn():
    quiet = noise_of(privacy(clip=100), 3, None).model_copy(update={"multiplier": 1e-9, "epsilon": 1e30})
    plain = testing.run(workflow("FedDyn", 3), quadratics.START, quadratics.sites(2))
    with tapped(s0={"noise": quiet}, s1={"noise": quiet}):
        noised = testing.run(workflow("FedDyn", 3), quadratics.START, quadratics.sites(2), privacy=privacy())
    assert quadratics.error(noised, plain.params["w"]) < 1e-4


# ------------------------------------------------------------------------------------------------ beside the update


def telling(got):
    fedjob.log(SECRET, 1.0)
    fedjob.client.joined().warn("ReferenceUnchecked", SECRET)
    if got.current_round == 1:
        raise testing.Decline(f"b: NotFinite: {SECRET}")
    return FLModel(params=got.params if got.current_round == 0 else None, metrics={SECRET: 1}, meta={"num_examples": 7})


@pytest.mark.parametrize("metrics", [None, "Send"])
def test_metrics_and_texts_leave_only_if_the_job_sends_them_but_never_a_count(metrics):
    w, sites = workflow("FedAvg", 2, evaluate=True), {"a": telling, "b": telling, "c": echo}
    with tapped() as wire:
        result = testing.run(
            w.model_copy(update={"quorum": 1}),
            START,
            sites | {"c": lambda got: FLModel(params=got.params, metrics={})},
            privacy=privacy(metrics=metrics),
            examples=dict.fromkeys(sites, 50),
        )
    left, series = b"".join(wire.texts), wire.sites["a"].counters
    told = [SECRET.encode() in left, b"ReferenceUnchecked" in left, b"NotFinite" in left]
    assert told + [SECRET in repr(vars(each)) for each in (series.logged, series.scores)] == [bool(metrics)] * 5
    assert [record.sites["a"].examples for record in (result.history[0], result.history[2])] == [50, 50]
    assert b'"num_examples": 7' not in left


def test_an_error_stays_at_the_site_unless_it_is_a_fixed_one_about_the_setup():
    def failing(_):
        raise ValueError(SECRET)

    for script, asked, error, told in (
        (failing, privacy(), ValueError, withheld.UNDER_NOISE),
        (echo, privacy(unit="Record"), LocalProtocolError, "fedjob.private(model, optimizer, dataset)"),
        (lambda got: FLModel(params=got.params, optimizer_params=START), privacy(), LocalProtocolError, "only params"),
        (lambda _: FLModel(params={SECRET: np.zeros(1)}), privacy(), LocalProtocolError, withheld.UNDER_NOISE),
    ):
        with tapped() as wire, pytest.raises(error):
            testing.run(FedAvg(rounds=1), START, {"a": script}, privacy=asked, examples={"a": 100})
        assert (wire.releases, told.encode() in wire.texts[-1]) == ([], True)
        assert SECRET.encode() not in b"".join(wire.texts)


def test_a_site_offers_no_model():
    def offering():
        fedjob.init({SECRET: np.ones(1)})
        fedjob.receive()

    with tapped() as wire, pytest.raises(JobFailed, match="could depend on its data"):
        testing.run(FedAvg(rounds=1), None, {"a": Script(offering)}, privacy=privacy())
    assert SECRET.encode() not in b"".join(wire.texts)


@pytest.mark.integration
def test_digests_of_frozen_tensors_leave_only_before_the_first_task():
    import torch

    def describe():
        header = Header(meta={DESCRIBE: True}).to_json()
        task = wire_pb2.Task(key=wire_pb2.Key(kind="Offer", ask=7), header=header)
        inbox = fedjob.client.joined()._site._inbox
        inbox._for_script = {("before", "the others", 0): task, **inbox._for_script}

    def script():
        model = torch.nn.Linear(2, 2)
        model.bias.requires_grad_(requires_grad=False)
        fedjob.client.joined().module_watch.watch(model)
        describe()
        while fedjob.receive(into=model):
            fedjob.send(FLModel(params={"weight": model.weight.detach()}))
            describe()

    def described(asked):
        texts = run(Script(script), start={"weight": torch.zeros(2, 2)}, privacy=asked)[1].texts
        return [b'"description"' in text for text in texts if b'"num_examples"' in text]

    assert described(fedjob.api.Privacy()) == [True, True, True]
    assert described(privacy(metrics="Send")) == [True, False, False]


# ------------------------------------------------------------------------------------------------------- counting


@pytest.mark.parametrize("exchange", [Exchange(), INT8], ids=["Diff", "Int8Diff"])
def test_a_repeated_task_gets_the_same_bytes_and_another_model_costs_a_round(exchange):
    def script():
        for number in range(2):
            got = fedjob.receive()
            same, other = ask_again(1), ask_again(2, "f" * 64)
            fedjob.send(echo(got))
            needed.append((same(), number == 1 and other()))

    needed = []
    _, wire = run(Script(script), 2, LARGE, "bc", exchange=exchange)
    first, again, second, last = (release.data for release in wire.of("a"))
    assert (first == again, second == last, first == second, needed) == (True, True, False, [(False, False)] * 2)
    assert any(b"BudgetSpent: this site has trained 2 times" in text for text in wire.texts)


def test_a_training_counts_once_if_its_task_returns_after_a_failed_second_download(monkeypatch):
    def lose_once(site, part, take, kept=None):
        monkeypatch.setattr(Site, "fetch", fetch)
        site._network.start(lambda: site.connect(site._events))  # the server repeats the task on a new stream
        raise Gone(part.digest)

    def script():
        fedjob.receive()
        monkeypatch.setattr(Site, "fetch", lose_once)
        fedjob.send(echo(fedjob.receive(into={"w": LARGE["w"].copy()})))

    fetch = Site.fetch
    result, wire = run(Script(script), start=LARGE)
    assert result.history[0].contributors == ("a",)
    assert [release.counted for release in wire.of("a")] == [1]


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_skipped_training_counts_and_a_killed_one_does_not():
    def skipping():
        fedjob.receive()
        counts.append(spending(config()).trainings)
        fedjob.skip("no data")
        fedjob.receive()
        counts.append(spending(config()).trainings)
        fedjob.skip("no data")

    counts = []
    run(Script(skipping), 2, others="bc")
    with tapped():  # its next task is an evaluation
        sites = {"a": Script(skipping)} | dict.fromkeys("bc", lambda got: FLModel(params=got.params, metrics={"m": 1}))
        testing.run(FedAvg(rounds=1, options={"evaluate": True}), START, sites, privacy=privacy())
    assert counts == [0, 1, 0, 1]
    result, wire = run(echo, faults=Faults(slow={"a": 5}, crashes={1: Crash("a")}), others="b")
    assert (result.history[0].contributors, wire.of("a")[0].counted) == (("a", "b"), 1)


@pytest.mark.usefixtures("_majority_quorum")
def test_a_training_is_counted_before_a_result_without_params_keeps_its_state(monkeypatch):
    counts = []
    monkeypatch.setattr(kept_state, "save", lambda *_: counts.append(spending(config()).trainings))
    run(lambda _: FLModel(metrics={}, keep=START), others="bc")
    assert counts == [1]


def _damage(path):
    path.write_bytes(path.read_bytes().replace(b'"trainings":2', b'"trainings":0'))


@pytest.mark.parametrize(
    "harm",
    [
        _damage,
        lambda path: path.write_bytes(b""),
        lambda path: shutil.rmtree(path.parent),
        lambda path: path.write_bytes(Spending().after(config().noise, 0).encoded()),
    ],
    ids=["altered", "empty", "lost", "restored"],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_a_site_without_its_true_record_trains_no_more(harm):
    def script():
        for _ in range(2):
            fedjob.send(echo(fedjob.receive()))
        harm(record_path(config()))
        assert fedjob.receive() is None

    result, _ = run(Script(script), 4, others="bc")
    assert [record.missing[0].message.count("SpendingUnknown") for record in result.history[2:]] == [1, 1]


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_job_with_more_rounds_gets_only_what_is_left_of_epsilon():
    def script():
        earlier = noise_of(privacy(), 2, None)  # one of two rounds has spent as much as three of six
        record_path(config()).parent.mkdir(parents=True)
        record_path(config()).write_bytes(Spending().after(earlier, -1).encoded())
        while got := fedjob.receive():
            fedjob.send(echo(got))

    result, _ = run(Script(script), 6, others="bc")
    trained = ["a" in record.contributors for record in result.history]
    assert trained in ([True] * 3 + [False] * 3, [True] * 2 + [False] * 4)  # the multipliers are rounded
    assert "BudgetSpent" in result.history[-1].missing[0].message
    assert [(each.reason, each.sites) for each in result.warnings if each.sites] == [("TrainedAgain", ("a",))]


def test_of_two_processes_of_a_site_only_one_spends_the_last_round():
    def overtaken(got):
        record_path(config()).write_bytes(Spending().after(config().noise, 0).encoded())
        return echo(got)

    with tapped() as wire, pytest.raises(StateError, match="BudgetSpent"):
        testing.run(FedAvg(rounds=1), START, {"a": overtaken}, privacy=privacy())
    assert not wire.releases
