"""Split learning against the same network trained in one place, with and without faults."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, cast

import numpy as np
import pytest

from fedjob import FLModel, JobFailed, LocalProtocolError, testing
from fedjob.algorithms import WORKFLOWS
from fedjob.api import Exchange, FailurePolicy, JobSpec
from fedjob.api.config import ServerConfig
from fedjob.api.limits import TASKS_OF_A_SITE
from fedjob.api.v1alpha1.workflows.split import Split
from fedjob.base.failure import Failure
from fedjob.errors import ConfigError
from fedjob.server import final_model
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.tensors import halves
from fedjob.tensors.safetensors import flatten
from fedjob.tensors.tree import in_memory
from fedjob.testing import Crash, Faults
from fedjob.transport.objects.tensor_file import write
from fedjob.transport.wire.declines import decline
from fedjob.transport.wire.wire_pb2 import Downward, Packet
from fedjob.workflows.decentralized import holding, split

RNG, LR = np.random.default_rng(0), np.float32(0.02)
START = {"w": RNG.standard_normal((3, 4), np.float32), "top.w": RNG.standard_normal((4, 2), np.float32)}
DATA = {
    site: [(RNG.standard_normal((5, 3), np.float32), RNG.standard_normal((5, 2), np.float32)) for _ in range(batches)]
    for site, batches in (("a", 3), ("b", 1))
}
Weights = dict[str, Any]


def bottom_step(p: Weights, x: Any, y: Any, call: Callable[[Any], Any]) -> None:
    h = np.tanh(x @ p["w"])
    p["w"] = p["w"] - LR * (x.T @ (call((h, y)) * (1 - h * h)))


def top_step(p: Weights, kept: Weights, h: Any, error: Any) -> Any:
    """Take a step with momentum, so that kept state matters; return the gradient of h."""
    gradient, kept["m"] = error @ p["top.w"].T, kept.get("m", 0) / 2 + h.T @ error
    p["top.w"] = p["top.w"] - LR * kept["m"]
    return gradient


def bottom(site: str, *, keeps_labels: bool = False) -> testing.Client:
    def script(model: FLModel) -> FLModel:
        def u_shaped(pair: Any) -> Any:
            return model.cut.call(model.cut.call(pair[0]) - pair[1])

        assert list(model.params) == ["w"]
        seen = float(model.params["w"][0, 0])
        for x, y in DATA[site]:
            bottom_step(model.params, x, y, u_shaped if keeps_labels else model.cut.call)
        return FLModel(params=model.params, metrics={"w": seen}, meta={"num_examples": len(DATA[site])})

    return script


def top(model: FLModel) -> FLModel:
    p, kept, seen = model.params, model.keep or {}, float(model.params["top.w"][0, 0])
    assert list(p) == ["top.w"]
    with model.cut as cut:
        for batch in cut.batches():
            h, y = batch.value if isinstance(batch.value, tuple) else (batch.value, None)
            batch.reply(top_step(p, kept, h, batch.ask(h @ p["top.w"]) if y is None else h @ p["top.w"] - y))
    return FLModel(params=p, keep=kept, metrics={"top.w": seen})


def run(
    faults: Faults = Faults(),
    exchange: Exchange = Exchange(),
    scripts: Weights | None = None,
    start: Any = START,
    common: Weights | None = None,
    **options: Any,
) -> testing.Result:
    workflow = Split.model_validate({"rounds": 2, "options": options, **(common or {})})
    sites = {"a": bottom("a"), "b": bottom("b"), "top": top, **(scripts or {})}
    return testing.run(workflow, start, sites, faults=faults, exchange=exchange)


def in_one_place(*rounds: str) -> Weights:
    """Return the network after the batches of these sites, one after the other."""
    p, kept = dict(START), Weights()
    for site in "".join(rounds):
        for x, y in DATA[site]:
            bottom_step(p, x, y, lambda sent: top_step(p, kept, sent[0], sent[0] @ p["top.w"] - sent[1]))
    return p


def bits(p: Weights) -> dict[str, bytes]:
    return {name: value.tobytes() for name, value in p.items()}


def missing(result: testing.Result) -> list[tuple[str, str]]:
    return [(each.site, each.reason) for each in result.history[0].missing]


@pytest.fixture
def relayed(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Return the data of the packets that pass the server."""
    seen, forward = list[bytes](), SiteEvents.forward

    def tap(events: SiteEvents, name: str, packet: Packet) -> None:
        seen.append(packet.data)
        forward(events, name, packet)

    monkeypatch.setattr(SiteEvents, "forward", tap)
    return seen


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("peers", "unreachable", "through"),
    [("Direct", "", False), ("Auto", "", False), ("Auto", "top", True), ("Relay", "", True)],
)
def test_law_sequential_is_centralized_training(
    peers: str, unreachable: str, through: bool, relayed: list[bytes]
) -> None:
    result = run(Faults(unreachable=frozenset([unreachable])), peers=peers)
    assert bits(result.params) == bits(in_one_place("ab", "ab"))
    assert set(result.trained.values()) == {1}
    assert bool(relayed) == through
    record = result.history[1]
    assert (record.contributors, record.details.order) == (("a", "b", "top"), ("a", "b"))
    up = {(each.sender, each.relayed): each.bytes for each in record.transfers if each.receiver == "top"}
    assert up["a", through] == 3 * up["b", through] > 0  # batches, and no replica of the bottom


@pytest.mark.parametrize(("weighting", "share", "slow"), [("Examples", 0.75, "a"), ("Uniform", 0.5, "b")])
def test_law_splitfed_interleaves_the_batches_and_averages_the_bottoms(weighting: str, share: float, slow: str) -> None:
    p, kept = dict(START), Weights()
    for _ in range(2):
        own = {site: dict(p) for site in DATA}
        for site, at in (("a", 0), ("b", 0), ("a", 1), ("a", 2)):
            bottom_step(own[site], *DATA[site][at], lambda s: top_step(p, kept, s[0], s[0] @ p["top.w"] - s[1]))
        p["w"] = np.average([own["a"]["w"], own["b"]["w"]], 0, [share, 1 - share]).astype(np.float32)
    result = run(Faults(slow={slow: 30}), bottoms="Parallel", weighting=weighting)
    assert bits(result.params) == bits(p)
    assert result.history[0].details.weights == pytest.approx({"a": share, "b": 1 - share})


@pytest.fixture
def unencrypted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let packets show what their receiver reads."""
    for name in ("seal", "unseal"):
        monkeypatch.setattr(f"fedjob.client.peers.crossing.{name}", lambda _key, _route, data: bytes(data))


@pytest.mark.security
def test_the_server_relays_no_readable_label(relayed: list[bytes]) -> None:
    assert not run(peers="Relay").warnings
    assert relayed
    assert not any(label.tobytes() in b"".join(relayed) for site in DATA for _, y in DATA[site] for label in y)


@pytest.mark.security
@pytest.mark.parametrize("reason", ["Altered", "Replayed", "Misaddressed", "Truncated"])
def test_a_batch_that_the_server_has_tampered_with_is_refused(reason: str, monkeypatch: pytest.MonkeyPatch) -> None:
    forward, first = SiteEvents.forward, {}

    def tamper(events: SiteEvents, name: str, packet: Packet) -> None:
        first.setdefault(name, packet.data)
        if (name, packet.number) == (("b", 0) if reason == "Misaddressed" else ("a", 1)) and packet.data:
            wrong = {"Altered": packet.data[:-1] + bytes([packet.data[-1] ^ 1]), "Truncated": packet.data[:-1]}
            packet.data = wrong.get(reason, first["a"])
            packet.size = len(packet.data)
        forward(events, name, packet)

    monkeypatch.setattr(SiteEvents, "forward", tamper)
    result = run(peers="Relay", common={"rounds": 1, "quorum": 2})
    (missing,) = result.history[0].missing
    assert (missing.reason, missing.message.partition(":")[0]) == ("BadBatch", reason)
    assert [(w.reason, w.sites) for w in result.warnings] == [("MessageRejected", ("top",))]


@pytest.mark.security
def test_a_top_trains_on_no_plain_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    forward, seen = SiteEvents.forward, []

    def forge(events: SiteEvents, name: str, packet: Packet) -> None:
        if name == "a" and packet.data:
            encoder = flatten([np.zeros(1)])
            packet.data = bytes(encoder.read(0, encoder.layout.size))
            packet.size = len(packet.data)
        forward(events, name, packet)

    def watching(model: FLModel) -> FLModel:
        with model.cut as cut:
            seen.extend(batch.value for batch in itertools.islice(cut.batches(), 1))
        raise testing.Decline("enough")

    monkeypatch.setattr(SiteEvents, "forward", forge)
    with pytest.raises(JobFailed):
        run(scripts={"top": watching}, peers="Relay", common={"rounds": 1, "quorum": 3})
    assert not seen


@pytest.mark.usefixtures("unencrypted")
@pytest.mark.parametrize("keeps_labels", [True, False])
def test_law_the_u_shape_puts_no_label_on_the_wire(keeps_labels: bool, relayed: list[bytes]) -> None:
    result = run(scripts={site: bottom(site, keeps_labels=keeps_labels) for site in DATA}, peers="Relay")
    assert bits(result.params) == bits(in_one_place("ab", "ab"))
    found = {label.tobytes() in b"".join(relayed) for site in DATA for _, y in DATA[site] for label in y}
    assert found == {not keeps_labels}


@pytest.mark.usefixtures("unencrypted")
def test_law_a_float16_wire_stays_close(relayed: list[bytes]) -> None:
    result = run(exchange=Exchange(dtype="F16", params="Diff"), peers="Relay")
    assert DATA["a"][0][1].astype(np.float16).tobytes() in b"".join(relayed)
    for name, exact in in_one_place("ab", "ab").items():
        assert 0 < np.abs(result.params[name] - exact).max() < 1e-3


ONE_ROUND = {"rounds": 1}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("bottoms", "peers"), [("Sequential", "Relay"), pytest.param("Parallel", "Direct", marks=pytest.mark.nightly)]
)
def test_law_a_killed_server_repeats_no_batch(bottoms: str, peers: str, crash_points) -> None:
    calm = run(common=ONE_ROUND, bottoms=bottoms, peers=peers)
    for k in crash_points(range(7)):
        kills = frozenset(range(k, 2 * calm.calls, 7))
        result = run(Faults(k, kills), common=ONE_ROUND, bottoms=bottoms, peers=peers)
        assert (result.file, result.trained) == (calm.file, calm.trained), k


@pytest.mark.nightly
@pytest.mark.parametrize("bottoms", ["Sequential", "Parallel"])
def test_law_killed_sites_end_with_the_same_bytes(bottoms: str, relayed: list[bytes]) -> None:
    calm, repeated = run(bottoms=bottoms), 0
    for k in range(0, calm.calls, 29):
        site = ("a", "b", "top")[k % 3]
        crash = Crash(site, keeps_files=site == "top")  # its momentum is in a file
        result = run(Faults(k, frozenset([k + 25]), crashes={k: crash}), bottoms=bottoms)
        assert result.file == calm.file, k
        repeated += result.trained != calm.trained
    assert repeated
    assert not relayed


def test_an_offered_model_is_cut_at_its_site(monkeypatch: pytest.MonkeyPatch) -> None:
    server = split.server

    def offered(peers: Any, s: holding.State, w: Split) -> Any:
        return server(peers, s if s.round else split.start(holding.seeded(peers, 0, cast(Any, s.model), ["b"])), w)

    monkeypatch.setitem(WORKFLOWS, "Split", replace(WORKFLOWS["Split"], server=offered))
    assert bits(run().params) == bits(in_one_place("ab", "ab"))
    with pytest.raises(JobFailed, match=r"NoInitialModel.* matches no tensor"):
        run(topTensors=["head.*"])
    monkeypatch.setattr(split, "_halve", lambda _, task, __: task)
    with pytest.raises(JobFailed, match="NoInitialModel: b did not return the two halves"):
        run()


def test_the_final_evaluation_has_both_halves() -> None:
    result = run(evaluate=True, publish=False)
    assert (result.params, result.rounds, result.history[-1].kind) == (None, 3, "Evaluate")
    assert result.history[-1].metrics == {name: value[0, 0] for name, value in in_one_place("ab", "ab").items()}


def test_the_joined_model_can_be_saved_after_it_is_published(tmp_path: Path) -> None:
    model = halves.joined(*halves.cut(in_memory(START), ["top.*"]))
    published = final_model.publish(ServerConfig.model_construct(run=tmp_path, state=tmp_path, attempt=1), model, "")
    assert write(tmp_path / "checkpoint", model).digest == published.digest


def echo(model: FLModel) -> FLModel:
    for batch in model.cut.batches():
        batch.reply(batch.value)
    return FLModel(params=model.params)


def sends(*values: Any) -> testing.Client:
    def script(model: FLModel) -> FLModel:
        for value in values:
            assert np.array_equal(model.cut.call(value), value)
        return FLModel(params=model.params)

    return script


@pytest.mark.nightly
def test_many_and_large_batches_cross_a_relay_that_loses_packets(monkeypatch: pytest.MonkeyPatch) -> None:
    forward, numbers = SiteEvents.forward, count()
    monkeypatch.setattr(SiteEvents, "forward", lambda *given: next(numbers) % 23 and forward(*given))
    scripts = {"a": sends(*range(2 * TASKS_OF_A_SITE.value), None), "b": sends(np.arange(700_000)), "top": echo}
    result = run(scripts=scripts, common=ONE_ROUND, peers="Relay", bottoms="Parallel")
    assert list(result.trained.values()) == [1, 1, 1]


def test_the_server_cannot_put_packets_between_direct_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    deliver = testing.Site.deliver

    def forged_first(site: testing.Site, packet: Packet) -> None:
        forged = Downward(packet=packet)
        forged.packet.data = bytes(len(packet.data))
        site._push(forged)
        deliver(site, packet)

    monkeypatch.setattr(testing.Site, "deliver", forged_first)
    assert bits(run(peers="Direct").params) == bits(in_one_place("ab", "ab"))


def declines(reason: str) -> testing.Client:
    def script(model: FLModel) -> FLModel:
        bottom("b")(model)
        raise testing.Decline(reason)

    return script


@pytest.mark.integration
@pytest.mark.parametrize(
    ("script", "faults", "reason", "tries"),
    [
        (declines("no data"), Faults(), "Declined", 1),
        (declines("top: Interrupted: blames: another site"), Faults(), "Declined", 1),  # only a script's words
        (sends(np.full(1, np.nan)), Faults(), "BadBatch", 1),
        (lambda model: FLModel(params={"w": bottom("b")(model).params["w"][1:]}), Faults(), "WrongShape", 1),
        (bottom("b"), Faults(silent={"b": frozenset([0, 1])}), "BadBatch", 0),
        (bottom("b"), Faults(crashes={0: Crash("b", 1e9)}), "PeerLost", 0),
    ],
)
@pytest.mark.usefixtures("_majority_quorum")
def test_a_bottom_that_fails_leaves_no_trace(script: testing.Client, faults: Faults, reason: str, tries: int) -> None:
    result = run(faults, scripts={"b": script}, batchTimeoutSeconds=20)
    assert bits(result.params) == bits(in_one_place("a", "a"))
    assert (missing(result), result.trained["b", 0]) == ([("b", reason)], tries)


@pytest.mark.integration
def test_by_default_a_bottom_may_skip_a_round_and_its_outages_change_nothing() -> None:
    def skips_once(model):
        return declines("no data")(model) if model.current_round == 1 else bottom("b")(model)

    assert [[each.site for each in record.missing] for record in run(scripts={"b": skips_once}).history] == [[], ["b"]]
    calm = run()
    crashes = {step: Crash("b", 30.0) for step in range(20, calm.calls, calm.calls // 12)}
    assert run(Faults(crashes=crashes)).file == calm.file


def test_by_default_the_top_waits_for_a_slow_bottom() -> None:
    result = run(Faults(slow={"b": 50}), common=ONE_ROUND, batchTimeoutSeconds=20)
    assert bits(result.params) == bits(in_one_place("ab"))


def test_by_default_a_deadlocked_bottom_fails_the_job_after_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(testing.run.__kwdefaults__, "failure_policy", FailurePolicy(quorum_timeout_seconds=30))
    with pytest.raises(JobFailed, match=r"^QuorumNotMet: .*roundTimeoutSeconds, while it waited for b\)$"):
        run(Faults(silent={"b": frozenset([0])}), common={"roundTimeoutSeconds": 20}, batchTimeoutSeconds=10)


@pytest.mark.integration
@pytest.mark.usefixtures("_majority_quorum")
def test_a_bottom_cannot_blame_another_site(monkeypatch: pytest.MonkeyPatch) -> None:
    submit = testing.Site.submit

    def blaming(site: testing.Site, announce: Any, parts: Any) -> Any:
        if announce.declined and site.config.site == "b":
            announce = decline(announce.key, Failure("Interrupted", "it was the top", "top"))
        return submit(site, announce, parts)

    monkeypatch.setattr(testing.Site, "submit", blaming)
    result = run(scripts={"b": declines("no data")}, batchTimeoutSeconds=20)
    assert bits(result.params) == bits(in_one_place("a", "a"))
    assert (missing(result), result.trained["b", 0]) == ([("b", "Interrupted")], 5)


@pytest.mark.parametrize(
    ("given", "says"),
    [
        ({"scripts": {"b": declines("no data")}, "common": {"quorum": 3}}, "round 1: 3 valid updates .* no data"),
        ({"scripts": {"a": declines("no"), "b": declines("no")}, "common": {"quorum": 1}}, "2 valid updates"),
        ({"scripts": {"top": lambda model: FLModel(params=model.params)}}, "Met: round 1 needs the top .* serve all"),
        (
            {"faults": Faults(slow={"top": 50}), "common": {"roundTimeoutSeconds": 20, "quorum": 2}},
            "roundTimeoutSeconds",
        ),
        ({"faults": Faults(unreachable=frozenset(["top"])), "peers": "Direct"}, "peers is Direct"),
        ({"topTensors": ["head.*"]}, "NoInitialModel.* matches no tensor"),
        ({"topTensors": ["*"]}, "selects 2 of 2"),
        ({"start": {"nested": START}}, "flat dict"),
    ],
)
def test_a_job_fails_with_its_cause(given: Weights, says: str) -> None:
    with pytest.raises(JobFailed, match=says):
        run(**given)


@pytest.mark.parametrize(
    ("site", "script", "says"),
    [
        ("a", echo, "is for the top"),
        ("top", sends(1), "is for a bottom"),
        ("top", lambda model: list(model.cut.batches()), "a awaits a reply"),
        ("top", lambda model: [b.reply(1) for b in model.cut.batches() for _ in range(2)], "a awaits no reply"),
        ("a", lambda _: FLModel().cut.call(1), "has no cut"),
    ],
)
def test_calls_out_of_order_are_errors(site: str, script: testing.Client, says: str) -> None:
    with pytest.raises(LocalProtocolError, match=says):
        run(scripts={site: script})


CLIPPED = {"params": "Diff", "filters": [{"clip": 1.0}]}


@pytest.mark.parametrize(
    ("workflow", "spec", "says"),
    [
        ({"options": {"top": "z"}}, {}, "one of at least two sites"),
        ({}, {"sites": [{"name": "top"}]}, "one of at least two sites"),
        ({"options": {"weighting": "Uniform"}}, {}, "nothing is averaged"),
        ({"close": "Quorum", "quorum": 1}, {}, "finish together"),
        ({"clientsPerRound": 2}, {}, "samples no sites"),
        ({}, {"model": {"exchange": CLIPPED}}, "would bypass them"),
        ({}, {"trainer": {"command": ["python"], "processesPerNode": 2}}, "has one process"),
    ],
)
def test_what_split_cannot_honor_is_refused(workflow: Weights, spec: Weights, says: str) -> None:
    plain = {"trainer": {"command": ["python"]}, "sites": [{"name": "a"}, {"name": "top"}]}
    with pytest.raises(ValueError, match=says):
        JobSpec.model_validate({**plain, "workflow": {"type": "Split", "rounds": 1, **workflow}, **spec})


def test_a_site_refuses_filters_itself() -> None:
    with pytest.raises(ConfigError, match="would bypass them"):
        run(exchange=Exchange.model_validate(CLIPPED))
