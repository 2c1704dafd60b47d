"""Jobs whose transfers take several connections end with the bytes of the same job over loopback."""

import contextlib
from pathlib import Path

import pytest

from harness import releases

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(400)]

SCRIPT = """
import numpy as np, fedjob
fedjob.init({name: np.zeros(SIZE << 18, np.float32) for name in "uv"})
random = lambda *seed: np.random.default_rng(seed).standard_normal(SIZE << 18, np.float32)
while fedjob.is_running():
    model, site = fedjob.receive(), ord(fedjob.get_site_name())
    params = {name: w / 2 + random(site, ord(name), model.current_round) for name, w in model.params.items()}
    fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))
"""
ROUNDS = {"rounds": 2, "quorum": 3}


@pytest.fixture
def far(monkeypatch):
    """Return a context in which new processes share a link with a round trip of 50 ms, by default of 400 Mbit/s."""
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "benchmarks")
    from far_loopback import NoLinkError, far_loopback
    from link import Conditions

    @contextlib.contextmanager
    def entered(bytes_per_second=5e7, queue_bytes=8 << 20):
        try:
            with far_loopback(Conditions("cubic", bytes_per_second, 0.05, queue_bytes), seed=1) as link:
                yield link
        except NoLinkError as e:
            pytest.skip(str(e))

    return entered


@pytest.mark.rotate(2)
@pytest.mark.parametrize(
    ("mebibytes", "spec"),
    [
        (10, {"privacy": {"secureAggregation": "Masks"}, "model": {"exchange": {"params": "Diff"}}}),
        (10, {"workflow": {"type": "Swarm", **ROUNDS, "options": {"peers": "Relay"}}}),
        (10, {"server": {"aggregators": 2}}),
        (34, {"model": {"exchange": {"params": "Int8Diff", "dtype": "BF16"}}}),
    ],
    ids=["masked", "encrypted", "aggregators", "quantized"],
)
def test_resets_change_no_byte(new_job, far, mebibytes, spec):
    job = new_job(f"SIZE = {mebibytes}{SCRIPT}", "abc", **{"workflow": ROUNDS, **spec})
    with far() as link:
        for way in (link.up, link.down):
            way.resets.extend(range(30 << 20, 90 << 20, 19 << 20))
        run = job.start()
        assert run.wait(300) == 0, run.story()
    assert not link.up.resets + link.down.resets
    assert len(link.connections) > 3 * 8
    assert run.model == job.run().model


@pytest.mark.rotate(2)
@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"server": {"aggregators": 1}},
        {"workflow": {"type": "Swarm", "rounds": 1, "options": {"peers": "Relay"}}},
        {"workflow": {"type": "Swarm", "rounds": 1, "options": {"peers": "Direct"}}},
    ],
    ids=["plain", "aggregators", "relayed", "direct"],
)
def test_two_sites_that_share_a_slow_link_lose_no_connection(new_job, far, spec):
    job = new_job(f"SIZE = 1{SCRIPT}", "ab", **{"workflow": {"rounds": 1}, **spec})
    with far(125_000, 125_000):  # 1 Mbit/s, with a queue of one second
        run = job.start()
        assert run.wait(380) == 0, run.story()
    assert " lost" not in run.story()
    assert run.model == job.run().model


@pytest.mark.parametrize(("megabits", "mebibytes"), [(1, 3), (5, 12)])
def test_a_slow_link_behind_the_relay_of_a_machine_loses_no_connection(far, tmp_path, megabits, mebibytes):
    from far_loopback import NoLinkError
    from slow_link import measure_round

    try:
        figure = measure_round(tmp_path, megabits, mebibytes << 20, seed=1)
    except NoLinkError as e:
        pytest.skip(str(e))
    assert figure.detail["lost_connections"] == 0


def test_kills_in_the_middle_of_transfers_change_no_byte(new_job, far, until):
    job = new_job(f"SIZE = 32{SCRIPT}", "abc", workflow=ROUNDS)
    with far() as link:
        run = job.start()
        for way, victim in ((link.down, "server"), (link.up, "server"), (link.down, "b"), (link.up, "a")):
            due = way.sent_bytes + (80 << 20)
            until(lambda way=way, due=due: way.sent_bytes > due)
            run.kill(victim)
        assert run.wait(300) == 0, run.story()
    assert run.model == job.run().model


@pytest.mark.parametrize("older", ["server", "site"])
def test_the_last_release_makes_the_same_model_on_a_far_link(new_job, far, tmp_path, monkeypatch, older):
    expected = new_job(f"SIZE = 10{SCRIPT}", "abc", workflow=ROUNDS).run().model[-(20 << 20) :]
    (tmp_path / "old").mkdir()
    old, now = (
        str(tree / "runtime")
        for tree in (releases.unpack(releases.LATEST, tmp_path / "old"), Path(__file__).parents[2])
    )
    paths = {"a": old if older == "site" else now, "b": now, "c": now}
    sites = [{"name": name, "env": [{"name": "PYTHONPATH", "value": path}]} for name, path in paths.items()]
    monkeypatch.setenv("PYTHONPATH", old if older == "server" else now)
    job = new_job(f"SIZE = 10{SCRIPT}", sites, workflow=ROUNDS)
    releases.begin(Path(old).parent, job / ".", "job.yaml")
    with far():
        assert job.run("--resume").model.endswith(expected)
