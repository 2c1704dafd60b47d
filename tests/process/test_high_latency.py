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
    """Return a context in which new processes talk over 400 Mbit/s with a round trip of 50 ms."""
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "benchmarks")
    from far_loopback import NoLinkError, far_loopback
    from link import Conditions

    @contextlib.contextmanager
    def entered():
        try:
            with far_loopback(Conditions("cubic", 5e7, 0.05, 8 << 20), seed=1) as link:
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
