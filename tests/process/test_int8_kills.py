"""`params: Int8Diff` with real processes: kills and aggregators change no byte of the final model."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import pytest

from fedjob.results.views.live import saving_text

if TYPE_CHECKING:
    from conftest import Job, Started

# Site b stops before or after an upload, with its new residual on disk, while the file before-ROUND or after-ROUND exists.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob
from fedjob.client.outbound import quantization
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

ServerConnection.submit = submit
quantization.applies = lambda task, config: config.int8_diff and (site, task.key.round) != ("b", 3)  # one round has both forms
fedjob.init({"w": np.zeros((1100, 1001), np.float32), "steps": np.int64(0)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    noise = np.random.default_rng([model.current_round, ord(site)]).random((1100, 1001), np.float32)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] / 2 + noise, "steps": model.params["steps"] + 1}))
"""
EXCHANGE = {"params": "Int8Diff", "losslessDeltas": "Never"}  # a test counts bytes
SPEC = {"workflow": {"rounds": 4, "quorum": 2}, "model": {"exchange": EXCHANGE}}


@pytest.fixture(scope="module")
def undisturbed(shared_job: Callable[..., Job]) -> Started:
    """A run through two aggregators, whose sum in order is that of a single server."""
    return shared_job(SCRIPT, "ab", server={"aggregators": 2, "summation": "InOrder"}, **SPEC).run()


@pytest.mark.nightly
def test_an_update_has_a_quarter_of_the_bytes(undisturbed: Started) -> None:
    last = undisturbed.history[-1]
    assert 0.25 < last.sites["a"].bytes_up / last.bytes_included < 0.26
    saved = saving_text(undisturbed.folder)
    assert "saved 25" in saved
    assert saved.endswith("by Int8Diff")
    assert "dtype" not in saved


@pytest.mark.nightly
def test_kills_around_an_upload_change_no_byte(
    new_job: Callable[..., Job], undisturbed: Started, until: Callable[..., Any]
) -> None:
    job, schedule = new_job(SCRIPT, "ab", **SPEC), {"before-1": ["b"], "after-2": ["server", "b"]}
    for moment in schedule:
        (job / moment).touch()
    run = job.start()
    for moment, victims in schedule.items():
        until((job / f"reached-{moment}").exists)
        run.kill(*victims)
        (job / moment).unlink()
    assert run.wait() == 0, run.story()
    assert run.site("b")["restarts"] == 2
    assert run.model == undisturbed.model
