"""Split learning with real processes: kills between batches change no byte, and no tensor passes the server."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest

if TYPE_CHECKING:
    from conftest import Job

BATCHES, VICTIMS = 40, (["b"], ["top", "server"], ["server"])

# Site b stops in the middle of a round for as long as the file hold-ROUND exists.
SCRIPT = f"""
import time
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({{"w": np.ones(3), "top.w": np.ones(3)}})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    [w] = model.params.values()
    np.save(site, w)
    with model.cut as cut:
        if cut.is_top:
            for batch in cut.batches():
                batch.reply(batch.value * w * w)
                w -= 0.001 * batch.value * batch.value * w
        else:
            for number, x in enumerate(np.random.default_rng(ord(site)).standard_normal(({BATCHES}, 3))):
                w -= 0.001 * x * cut.call(x * w)
                while (site, number) == ("b", 5) and Path(f"hold-{{model.current_round}}").exists():
                    Path(f"held-{{model.current_round}}").touch()
                    time.sleep(0.01)
        fedjob.send(fedjob.FLModel(params=model.params, metrics={{}}))
"""


@pytest.mark.nightly
def test_law_split_is_centralized_training_with_each_process_killed(
    new_job: Callable[..., Job], until: Callable[..., Any]
) -> None:
    workflow = {
        "type": "Split",
        "rounds": len(VICTIMS),
        "quorum": 3,
        "options": {"peers": "Direct", "publish": False, "evaluate": True},
    }
    policy = {"serverRestarts": 9, "siteRestarts": 9, "siteLostSeconds": 100}
    job = new_job(SCRIPT, ("a", "b", "top"), workflow=workflow, failurePolicy=policy)
    for t in range(len(VICTIMS) + 1):
        (job / f"hold-{t}").touch()
    run = job.start("--metrics")
    for t, victims in enumerate([*VICTIMS, []]):
        until((job / f"held-{t}").exists)
        assert run.server_metrics()["fedjob_server_bytes"] == 0
        run.kill(*victims)
        (job / f"hold-{t}").unlink()
    assert run.wait() == 0, run.story()

    bottom, top = np.ones(3), np.ones(3)
    for site in "ab" * len(VICTIMS):
        for x in np.random.default_rng(ord(site)).standard_normal((BATCHES, 3)):
            h = x * bottom
            bottom, top = bottom - 0.001 * x * (h * top * top), top - 0.001 * h * h * top
    assert [np.load(job / f"{site}.npy").tobytes() for site in ("a", "top")] == [bottom.tobytes(), top.tobytes()]
    for record in run.history:
        assert (record.bytes_in, record.bytes_out, {each.relayed for each in record.transfers}) == (0, 0, {False})
