"""Under differential privacy, a kill at any step releases nothing uncounted and costs no round."""

from __future__ import annotations

import numpy as np
import pytest

from fedjob import FLModel, testing
from fedjob.api import Exchange
from fedjob.testing import Crash, Faults
from harness.noised import privacy, tapped
from harness.quadratics import workflow
from harness.sampling import rotate_steps

START = {"w": np.zeros((32, 32), "f4")}


@pytest.mark.parametrize(
    ("name", "params"),
    [
        pytest.param("FedAvg", "Int8Diff", marks=[pytest.mark.integration, pytest.mark.security]),
        *(pytest.param(name, "Diff", marks=pytest.mark.nightly) for name in ("FedBuff", "FedDyn", "Cyclic", "Swarm")),
    ],
)
def test_each_update_on_the_wire_is_counted_once(name, params):
    def train(got):
        got.correction.steps = 1
        assert name == "FedBuff" or (got.keep or {"rounds": 0})["rounds"] == got.current_round
        return FLModel(params=got.params, keep={"rounds": got.current_round + 1})

    def job(faults):
        sites, exchange = dict.fromkeys("ab", train), Exchange(params=params)
        with tapped() as wire:
            result = testing.run(workflow(name, 2), START, sites, privacy=privacy(), exchange=exchange, faults=faults)
        for site in sites:
            seen = set()
            for release in wire.of(site):
                seen.add(release.data)
                assert len(seen) == release.counted <= 2, faults
        assert name == "FedBuff" or result.history[-1].contributors == ("a", "b"), faults
        assert not [each for each in result.warnings if each.sites], faults
        return result.calls, len(wire.releases) - len({release.data for release in wire.releases})

    steps, site = range(job(Faults())[0]), Crash("a")
    if name == "Swarm":  # it has many more steps, and the last assertion needs none of them
        steps = rotate_steps(steps)
    alone = [each for k in steps for each in (Faults(kill_before={k}), Faults(crashes={k: site}))]
    together = [Faults(kill_before={k}, crashes={k: site}) for k in steps]
    assert sum(job(each)[1] for each in alone + together) or name == "Swarm"  # some update was sent twice
